//! Applies another cluster's changes, with its revisions: all that are new, or none.
//!
//! A first pass checks every change against the state that the earlier ones would leave, and a
//! second makes them. A row keeps the source's position, because leases and users change between
//! revisions: the revision alone could not tell a repeated or a lost command from the next one.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use prost::Message;
use quoin_base::key_range::KeyRange;
use quoin_proto::etcdserverpb::PutRequest;
use quoin_store::backend::Table;
use quoin_store::mvcc::change_set::{Change, DATA_TABLES, Effect, Position, Row};
use quoin_store::mvcc::{Previous, WriteTransaction, record::Record};

use super::{State, applier::EntryContext, kv};
use crate::proposal::{ApplyError, ForeignChanges, Outcome, ReadList, Reply};
use crate::{auth, lease::LeaseRow};

/// Row of [`Table::Meta`]: the encoded position of the last foreign change.
const FOREIGN_ROW: &[u8] = b"quoinForeign";
/// Seconds to live of a lease that a put names before its row has arrived.
pub const PLACEHOLDER_TTL: i64 = 60;

/// The first pass.
struct Check<'a> {
    tx: &'a WriteTransaction,
    /// Create revision and version of the keys changed so far; `None` after a deletion.
    keys: HashMap<Bytes, Option<(i64, i64)>>,
    has_put: bool,
}

/// The second pass. The lessor and the auth state follow their rows only at its end, so that no
/// client sees the tables empty after a `ClearRows`.
struct Write<'a, 'b> {
    context: &'a mut EntryContext<'b>,
    /// The keys of the lease rows that were written.
    leases: BTreeSet<Bytes>,
    has_auth_rows: bool,
}

pub(super) fn apply(
    state: &State,
    context: &mut EntryContext<'_>,
    command: &ForeignChanges,
) -> Reply {
    let changes = new_changes(context.tx, command)?;
    let Some(last) = changes.last() else {
        return Ok(Outcome::Done);
    };
    write(state, context, changes)?;
    context
        .tx
        .put_row(Table::Meta, FOREIGN_ROW, &last.position.encode_to_vec());
    Ok(Outcome::Done)
}

/// Checks and makes `changes`, which are sorted and begin at the store's revision.
pub(super) fn write(
    state: &State,
    context: &mut EntryContext<'_>,
    changes: &[Change],
) -> Result<(), ApplyError> {
    if state.alarms.corrupt() {
        return Err(ApplyError::Corrupt);
    }
    if Check::run(context.tx, changes)?.has_put && state.alarms.no_space() {
        return Err(ApplyError::NoSpace);
    }
    let mut write = Write {
        context,
        leases: BTreeSet::new(),
        has_auth_rows: false,
    };
    for request in changes.chunk_by(|one, next| one.position == next.position) {
        for effect in request.iter().filter_map(|change| change.effect.as_ref()) {
            write.effect(effect)?;
        }
        write.context.end(&state.lessor);
    }
    write.finish(state)
}

/// The changes that no earlier command has brought.
fn new_changes<'a>(
    tx: &WriteTransaction,
    ForeignChanges { after, changes }: &'a ForeignChanges,
) -> Result<&'a [Change], ApplyError> {
    let begins_early = changes
        .first()
        .is_some_and(|first| first.position <= *after);
    if begins_early || !changes.is_sorted_by_key(|change| change.position) {
        return Err(unfit(*after, "the changes after it are out of order"));
    }
    let stored = tx
        .row(Table::Meta, FOREIGN_ROW)
        .and_then(|row| Position::decode(row).ok());
    let new = &changes[changes.partition_point(|change| Some(change.position) <= stored)..];
    let (reached, continues) = match stored.filter(|it| it.revision == tx.current()) {
        Some(stored) => (stored, *after <= stored),
        // A snapshot or a client made this revision, so the stored position does not apply.
        None => (
            Position::of_revision(tx.current()),
            after.revision == tx.current(),
        ),
    };
    match continues || new.is_empty() {
        true => Ok(new),
        false => Err(ApplyError::ForeignGap { reached }),
    }
}

impl<'a> Check<'a> {
    fn run(tx: &'a WriteTransaction, changes: &[Change]) -> Result<Self, ApplyError> {
        let mut check = Self {
            tx,
            keys: HashMap::new(),
            has_put: false,
        };
        let mut revision = tx.current();
        for &Change {
            position,
            ref effect,
        } in changes
        {
            let is_record = matches!(effect, Some(Effect::Record(_)));
            if position.revision > revision + i64::from(is_record) {
                return Err(unfit(position, "the records of a revision are missing"));
            }
            revision = position.revision;
            match effect {
                Some(Effect::Record(encoded)) => check.record(position, encoded)?,
                Some(Effect::Row(row)) if !is_valid(row) => {
                    return Err(unfit(position, "a lease, user or role is malformed"));
                }
                Some(Effect::Compaction(to)) if !(0..=revision).contains(to) => {
                    return Err(unfit(position, "a compaction is beyond the history"));
                }
                Some(_) => {}
                None => return Err(unfit(position, "a change is of an unknown kind")),
            }
        }
        Ok(check)
    }

    fn record(&mut self, position: Position, encoded: &Bytes) -> Result<(), ApplyError> {
        let record = Record::decode(encoded.clone()).ok().filter(|record| {
            position == Position::of_revision(record.mod_revision())
                && !record.key_bytes().is_empty()
        });
        let record = record.ok_or(unfit(position, "a record is malformed"))?;
        let new = (!record.is_tombstone()).then(|| (record.create_revision(), record.version()));
        let old = match self.keys.insert(record.key(), new) {
            Some(old) => old,
            None => {
                let info = self.tx.key_info(record.key_bytes()).map_err(kv::refused)?;
                info.map(|info| (info.create_revision, info.version))
            }
        };
        self.has_put |= new.is_some();
        let (create_revision, version) = old.unwrap_or((position.revision, 0));
        match new {
            None if old.is_none() => Err(unfit(position, "a deleted key does not exist")),
            Some(new) if new != (create_revision, version + 1) => Err(unfit(
                position,
                "a put has another create revision or version",
            )),
            _ => Ok(()),
        }
    }
}

impl Write<'_, '_> {
    fn effect(&mut self, effect: &Effect) -> Result<(), ApplyError> {
        match effect {
            Effect::Record(encoded) => {
                self.record(&Record::decode(encoded.clone()).map_err(kv::refused)?)?;
            }
            Effect::Row(row) => {
                if let Some(table) = row.table() {
                    self.row(table, row.key.clone(), row.value.as_deref());
                }
            }
            Effect::ClearRows(()) => {
                for table in DATA_TABLES {
                    for (key, _) in self.context.tx.rows(table) {
                        self.row(table, key, None);
                    }
                }
            }
            Effect::Compaction(to) if *to > self.context.tx.compact_revision() => {
                self.context.tx.compact(*to).map_err(kv::refused)?;
            }
            Effect::Compaction(_) | Effect::Time(_) => {}
        }
        Ok(())
    }

    fn record(&mut self, record: &Record) -> Result<(), ApplyError> {
        let (tx, key, lease) = (&mut *self.context.tx, record.key(), record.lease());
        if record.is_tombstone() {
            self.context.tally.deletes += 1;
            let deleted = tx.delete_range(&KeyRange::One(key), Previous::Skip);
            return deleted.map(drop).map_err(kv::refused);
        }
        if lease != 0 && tx.row(Table::Lease, &lease.to_be_bytes()).is_none() {
            // In data of etcd a key may outlive its lease, and `ignore_lease` keeps that id.
            let old = tx.key_info(&key).map_err(kv::refused)?;
            if old.is_none_or(|old| old.lease != lease) {
                let row = LeaseRow::of(lease, PLACEHOLDER_TTL, 0);
                self.row(Table::Lease, row.key, row.value.as_deref());
            }
        }
        let put = PutRequest {
            key,
            value: record.value(),
            lease,
            ..PutRequest::default()
        };
        kv::put_one(self.context, &put, &mut ReadList::default()).map(drop)
    }

    fn row(&mut self, table: Table, key: Bytes, value: Option<&[u8]>) {
        match value {
            Some(value) => self.context.tx.put_row(table, &key, value),
            None => self.context.tx.delete_row(table, &key),
        }
        if table == Table::Lease {
            self.leases.insert(key);
        } else {
            self.has_auth_rows = true;
        }
    }

    /// An error here means that a stored row is damaged, since the new ones were checked.
    fn finish(self, state: &State) -> Result<(), ApplyError> {
        let damaged = |table| ApplyError::Store {
            reason: format!("a row of table {table:?} is damaged"),
        };
        let tx = &*self.context.tx;
        for key in self.leases {
            let value = tx.row(Table::Lease, &key);
            let followed = state.lessor.follow(&LeaseRow { key, value });
            followed.map_err(|_| damaged(Table::Lease))?;
        }
        if self.has_auth_rows {
            state.auth.follow(tx).map_err(|(table, _)| damaged(table))?;
        }
        Ok(())
    }
}

/// Whether a member could start with the row, and a snapshot file with it could be restored.
fn is_valid(row: &Row) -> bool {
    let (key, value) = (row.key.clone(), row.value.clone());
    match row.table().filter(|_| !key.is_empty()) {
        Some(Table::Lease) => LeaseRow { key, value }.decode().is_ok(),
        Some(table) => value.is_none_or(|value| auth::State::accepts_row(table, &key, value)),
        None => false,
    }
}

pub(super) fn unfit(Position { revision, .. }: Position, reason: &'static str) -> ApplyError {
    ApplyError::ForeignMismatch { revision, reason }
}
