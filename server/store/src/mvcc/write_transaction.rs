//! The writer of one Raft entry.
//!
//! An entry holds several requests. Each runs between `begin` and `end`; if it
//! changed anything it takes the next main revision, and its changes are
//! numbered from 0. Reads through the writer see its own changes. Nothing is
//! visible to others before `commit`, which publishes everything of the entry
//! together with the entry's log position: after a crash either all of the entry
//! is there or none, and the log says from where to replay.
//!
//! Changes go into the index at once, where readers skip them because of their
//! revision. Dropping the writer without `commit` takes them back.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quoin_base::{key_range::KeyRange, revision::Revision};
use quoin_failpoint::planted;

use super::{
    Commit, Error, Event, EventKind, HistoryPin, KeyInfo, REVISION_EVENTS_MAX, Scan,
    change_set::{self, DATA_TABLES, Effect, Position, Row},
    compaction,
    generation::Change,
    hold::{HOLD_ROW, held_revision},
    lineage::{self, Lineage},
    range::{self, RangeQuery, RangeResult, RecordSource},
    record::{self, Fields, Record},
    store::Shared,
    tree_index::{CHUNK_KEYS, for_each_alive},
    undo::Undo,
};
use crate::backend::packed_keys::KeyPacker;
use crate::backend::{Applied, BatchTransaction, Digest, LINEAGE_ROW, RecordInfo, Table};

/// Whether a write should return what it replaces. Reading it may cost a look
/// into cold storage.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Previous {
    /// Return the encoded pairs that are replaced.
    Return,
    /// Do not read them.
    Skip,
    /// Nor look up which leases they had: the events name none.
    SkipLease,
}

/// What a deletion removed.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Deleted {
    /// Keys removed.
    pub count: i64,
    /// Their encoded pairs in key order, if asked for.
    pub previous: Vec<Bytes>,
}

/// The one writer, for one Raft entry.
#[derive(Debug)]
pub struct WriteTransaction {
    shared: Arc<Shared>,
    /// Before `batch`: taken back before the next writer can open.
    undo: Undo,
    batch: BatchTransaction,
    /// Newest revision, of the requests of this entry that have ended.
    revision: i64,
    compact_revision: i64,
    /// Changes of the request under way; see [`Self::delete_range`] for those that are left out.
    events: Vec<Event>,
    /// How many changes that request has made.
    changes_count: i64,
    /// Changes for the journal: the revision, whether the same request made it, and the effect.
    journaled: Vec<(i64, bool, Effect)>,
    has_moved_hold: bool,
}

impl WriteTransaction {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let batch = shared.backend.batch();
        let published = shared.published.load_full();
        let (revision, compact_revision) = (published.revision, published.compact_revision);
        let undo = Undo::new(Arc::clone(&published.index));
        Self {
            shared,
            undo,
            batch,
            revision,
            compact_revision,
            events: Vec::new(),
            changes_count: 0,
            journaled: Vec::new(),
            has_moved_hold: false,
        }
    }

    /// Begins a request.
    pub fn begin(&mut self) {
        debug_assert!(self.events.is_empty(), "the request before has ended");
    }

    /// Ends a request and answers what it changed.
    pub fn end(&mut self) -> Commit {
        self.end_into(|revision, events| Commit {
            revision,
            events: std::mem::take(events),
        })
    }

    /// Ends a request: `take` is given its revision and may keep of its changes
    /// what it wants.
    pub fn end_into<T>(&mut self, take: impl FnOnce(i64, &mut Vec<Event>) -> T) -> T {
        self.revision = self.current() + i64::from(planted!("mvcc-revision-counted-twice"));
        let taken = take(self.revision, &mut self.events);
        self.events.clear();
        self.changes_count = 0;
        taken
    }

    /// Writes a key; lease 0 is none. Answers the pair replaced, if wanted.
    ///
    /// # Errors
    /// The backend failed; the writer must then be dropped.
    pub fn put(
        &mut self,
        key: Bytes,
        value: &[u8],
        lease: i64,
        previous: Previous,
    ) -> Result<Option<Bytes>, Error> {
        let revision = self.next_change();
        let (change, replaced) = self.undo.index.write().put(&key, revision, lease != 0);
        self.undo.note(&key);
        self.changes_count += 1;
        let replaced = self.replaced(replaced, previous)?;
        let fields = Fields {
            key: &key,
            create_revision: change.create_revision(),
            mod_revision: revision.main,
            version: change.version(),
            value,
            lease,
        };
        let info = RecordInfo {
            revision,
            key: key.clone(),
            create_revision: fields.create_revision,
            version: fields.version,
            lease,
            tombstone: false,
        };
        let record = self
            .batch
            .append_with(&info, fields.encoded_len(), |out| fields.encode(out));
        self.events.push(Event {
            kind: EventKind::Put,
            key: record::shared_key_of(&record),
            record,
            revision,
            create_revision: info.create_revision,
            version: info.version,
            lease,
            previous_lease: replaced.lease,
        });
        Ok(replaced.record)
    }

    /// Appends a record of another store's history, in which compaction may have left holes.
    /// Revisions must ascend from above [`Self::current`], and [`Self::skip_to`] must follow.
    ///
    /// # Errors
    /// The backend failed; the writer must then be dropped.
    #[doc(hidden)]
    pub fn restore(&mut self, revision: Revision, record: &Record) -> Result<Event, Error> {
        let info = RecordInfo {
            revision,
            key: record.key(),
            create_revision: record.create_revision(),
            version: record.version(),
            lease: record.lease(),
            tombstone: record.is_tombstone(),
        };
        let replaced = self.undo.index.read().alive_at(&info.key, revision.main);
        let previous_lease = self.replaced(replaced, Previous::Skip)?.lease;
        self.undo
            .index
            .write()
            .restore(&info.key, Change::of(&info));
        self.undo.note(&info.key);
        Ok(Event {
            kind: if info.tombstone {
                EventKind::Delete
            } else {
                EventKind::Put
            },
            record: self.batch.append(&info, record.encoded()),
            key: info.key,
            revision,
            create_revision: info.create_revision,
            version: info.version,
            lease: info.lease,
            previous_lease,
        })
    }

    /// Raises the main revision between two requests.
    #[doc(hidden)]
    pub fn skip_to(&mut self, revision: i64) {
        self.revision = self.revision.max(revision);
    }

    /// Deletes the keys of `range` that are alive, in key order.
    ///
    /// Beyond [`REVISION_EVENTS_MAX`] keys, only the events of keys with a lease and that of the
    /// last key are kept. Watchers read such a revision from the store, and need its bounds alone.
    ///
    /// # Errors
    /// The backend failed; the writer must then be dropped.
    pub fn delete_range(&mut self, range: &KeyRange, previous: Previous) -> Result<Deleted, Error> {
        let mut deleted = Deleted::default();
        if let KeyRange::One(key) = range {
            self.delete(key.clone(), previous, &mut deleted)?;
            return Ok(deleted);
        }
        let mut rest = Some(range.clone());
        while let Some(from) = rest {
            if deleted.count > REVISION_EVENTS_MAX as i64 {
                rest = self.delete_packed(&from, previous, &mut deleted)?;
                continue;
            }
            let mut keys = Vec::new();
            for_each_alive(&self.undo.index, &from, self.current(), |key, _| {
                keys.push(Bytes::copy_from_slice(key));
                match keys.len() < CHUNK_KEYS {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                }
            });
            rest = keys.get(CHUNK_KEYS - 1).map(|last| range.after(last));
            for key in keys {
                let is_beyond = deleted.count > REVISION_EVENTS_MAX as i64;
                self.events
                    .pop_if(|last| is_beyond && last.previous_lease == 0);
                self.delete(key, previous, &mut deleted)?;
            }
        }
        Ok(deleted)
    }

    /// Deletes the next keys of a large deletion with one search of the index, and keeps their
    /// tombstones packed. Returns what is left of `range`.
    fn delete_packed(
        &mut self,
        range: &KeyRange,
        previous: Previous,
        deleted: &mut Deleted,
    ) -> Result<Option<KeyRange>, Error> {
        let first = self.next_change();
        // The keys whose replaced record or event may be needed, and the last one if it is another.
        let (mut packer, mut needed, mut last) = (KeyPacker::default(), Vec::new(), None);
        let note = |key: &[u8], revision, ended: Change| {
            packer.push(key);
            deleted.count += 1;
            self.changes_count += 1;
            let is_needed = ended.is_leased() || previous == Previous::Return;
            last = (!is_needed).then_some((revision, ended));
            if is_needed {
                needed.push((key.to_vec(), revision, ended));
            }
        };
        let rest = self.undo.index.write().delete_chunk(range, first, note);
        needed.extend(last.map(|(revision, ended)| (packer.last().to_vec(), revision, ended)));
        if needed.is_empty() {
            return Ok(rest);
        }
        let keys = packer.pack();
        self.undo.note_packed(keys.clone());
        let encode = |key: &[u8], main, out: &mut Vec<u8>| Fields::tombstone(key, main).encode(out);
        self.batch.append_tombstones(first, keys, encode);
        for (key, revision, ended) in needed {
            let replaced = self.replaced(Some(ended), previous)?;
            let mut record = Vec::with_capacity(Fields::tombstone(&key, first.main).encoded_len());
            encode(&key, first.main, &mut record);
            self.events.pop_if(|last| last.previous_lease == 0);
            self.events
                .push(Event::deletion(revision, record.into(), replaced.lease));
            deleted.previous.extend(replaced.record);
        }
        Ok(rest)
    }

    /// Deletes one key if it is alive.
    fn delete(
        &mut self,
        key: Bytes,
        previous: Previous,
        deleted: &mut Deleted,
    ) -> Result<(), Error> {
        let revision = self.next_change();
        let Some(ended) = self.undo.index.write().delete(&key, revision) else {
            return Ok(());
        };
        self.undo.note(&key);
        self.changes_count += 1;
        let replaced = self.replaced(Some(ended), previous)?;
        let fields = Fields::tombstone(&key, revision.main);
        let info = RecordInfo::of_tombstone(revision, key.clone());
        let record = self
            .batch
            .append_with(&info, fields.encoded_len(), |out| fields.encode(out));
        self.events
            .push(Event::deletion(revision, record, replaced.lease));
        deleted.count += 1;
        deleted.previous.extend(replaced.record);
        Ok(())
    }

    /// Runs a range query that sees this writer's own changes.
    ///
    /// # Errors
    /// The revision asked for is compacted or in the future, or the backend
    /// failed.
    pub fn range(&self, query: &RangeQuery) -> Result<RangeResult, Error> {
        let scan = self.scan(query.clone())?;
        range::read_whole(scan, &self.undo.index, self, self.current())
    }

    /// Keeps this writer's scans readable after its commit, even if the entry compacts them.
    pub fn pin(&self) -> HistoryPin {
        HistoryPin::of(&self.shared.published.load())
    }

    /// A range query that sees this writer's changes so far, to be read after the commit.
    ///
    /// # Errors
    /// The revision asked for is compacted or in the future.
    pub fn scan(&self, query: RangeQuery) -> Result<Scan, Error> {
        let current = self.current();
        if query.revision > current {
            return Err(Error::FutureRevision {
                requested: query.revision,
                current,
            });
        }
        let main = if query.revision <= 0 {
            current
        } else {
            query.revision
        };
        if main < self.compact_revision {
            return Err(Error::Compacted {
                requested: main,
                compact_revision: self.compact_revision,
            });
        }
        let before = self.next_change().min(Revision::new(main + 1, 0));
        Ok(Scan::new(query, before))
    }

    /// The encoded pair of one key, own changes included.
    ///
    /// # Errors
    /// The backend failed.
    pub fn key_value(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let change = self.undo.index.read().alive_at(key, self.current());
        change
            .map(|change| self.record(change.revision()))
            .transpose()
    }

    /// Revisions, version and lease of one key, own changes included. Reads the
    /// record only if the key has a lease.
    ///
    /// # Errors
    /// The backend failed.
    pub fn key_info(&self, key: &[u8]) -> Result<Option<KeyInfo>, Error> {
        let at = if planted!("mvcc-compared-before-entry") {
            self.shared.published.load().revision
        } else {
            self.current()
        };
        let change = self.undo.index.read().alive_at(key, at);
        change.map(|change| KeyInfo::of(change, self)).transpose()
    }

    /// The revision of the last put or deletion of `key`, own changes included. Below the compact
    /// revision it may be 0, as for a key that never existed.
    pub fn last_change(&self, key: &[u8]) -> i64 {
        let change = self.undo.index.read().change_at(key, self.current());
        change.map_or(0, Change::main)
    }

    /// Newest revision: one above that of the request before as soon as the
    /// request under way has changed anything.
    pub fn current(&self) -> i64 {
        if self.events.is_empty() {
            self.revision
        } else {
            self.revision + 1
        }
    }

    /// Lowest readable revision, compactions of this entry included.
    pub fn compact_revision(&self) -> i64 {
        self.compact_revision
    }

    /// Moves the compact revision. History below it is unreadable from the
    /// commit on and is removed by later steps.
    ///
    /// # Errors
    /// `Compacted` at or below the present compact revision, `FutureRevision`
    /// above the newest revision.
    pub fn compact(&mut self, revision: i64) -> Result<(), Error> {
        let (compact_revision, current) = (self.compact_revision, self.current());
        if revision <= compact_revision {
            return Err(Error::Compacted {
                requested: revision,
                compact_revision,
            });
        }
        if revision > current {
            return Err(Error::FutureRevision {
                requested: revision,
                current,
            });
        }
        self.compact_revision = revision;
        self.journal(|| Effect::Compaction(revision));
        let value = compaction::row_value(revision);
        self.batch
            .put_row(Table::Meta, compaction::SCHEDULED_ROW, &value);
        Ok(())
    }

    /// The revision after which no member has removed a record. It never goes down.
    #[doc(hidden)]
    pub fn history_floor(&self) -> i64 {
        held_revision(self.row(Table::Meta, HOLD_ROW)).min(self.compact_revision)
    }

    /// Keeps compaction from removing the records after `revision`, as far as they are above the
    /// floor. `None` ends the hold.
    #[doc(hidden)]
    pub fn hold_history(&mut self, revision: Option<i64>) {
        self.has_moved_hold = true;
        match revision.map(|revision| revision.max(self.history_floor())) {
            Some(held) => self.put_row(Table::Meta, HOLD_ROW, &held.to_be_bytes()),
            None => self.delete_row(Table::Meta, HOLD_ROW),
        }
    }

    /// Sets a row of a small table.
    pub fn put_row(&mut self, table: Table, key: &[u8], value: &[u8]) {
        self.journal_row(table, key, Some(value));
        self.batch.put_row(table, key, value);
    }

    /// Removes a row of a small table; absent is fine.
    pub fn delete_row(&mut self, table: Table, key: &[u8]) {
        self.journal_row(table, key, None);
        self.batch.delete_row(table, key);
    }

    /// A row of a small table, own changes included.
    pub fn row(&self, table: Table, key: &[u8]) -> Option<Bytes> {
        self.batch.row(table, key)
    }

    /// All rows of a small table in key order, own changes included.
    pub fn rows(&self, table: Table) -> Vec<(Bytes, Bytes)> {
        self.batch.rows(table)
    }

    /// The last epochs of this history, own changes included.
    pub fn lineage(&self) -> Lineage {
        Lineage::of_row(self.row(Table::Meta, LINEAGE_ROW))
    }

    /// Replaces the list of epochs.
    pub fn set_lineage(&mut self, lineage: &Lineage) {
        self.put_row(
            Table::Meta,
            LINEAGE_ROW,
            &prost::Message::encode_to_vec(lineage),
        );
    }

    /// The revision and the log index of the entry before this one.
    pub fn position_before(&self) -> Position {
        lineage::reached(self.batch.base())
    }

    /// Records the Raft membership that this entry establishes, opaque.
    pub fn set_membership(&mut self, membership: Bytes) {
        self.batch.set_membership(membership);
    }

    /// Begins the digest of everything applied anew behind this entry.
    pub fn begin_digest(&mut self) {
        self.batch.begin_digest();
    }

    /// Publishes everything of the entry in one step, with its log position;
    /// answers the digest that goes with it.
    pub fn commit(mut self, applied: impl Into<Applied>) -> Digest {
        debug_assert!(self.events.is_empty(), "every request has ended");
        let revision = self.current();
        self.undo.forget();
        let applied: Applied = applied.into();
        if let Some(journal) = self.shared.journal.get() {
            for (revision, is_of_revision, effect) in self.journaled {
                let index = if is_of_revision { 0 } else { applied.index };
                journal.append(change_set::Change::new(
                    Position { revision, index },
                    effect,
                ));
            }
        }
        let digest = self.batch.commit(applied, revision);
        self.shared.publish(revision, self.compact_revision);
        if self.has_moved_hold {
            self.shared.epochs.wake();
        }
        digest
    }

    fn journal_row(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) {
        if DATA_TABLES.contains(&table) {
            let copy = Bytes::copy_from_slice;
            self.journal(|| Effect::Row(Row::new(table, copy(key), value.map(copy))));
        }
    }

    fn journal(&mut self, effect: impl FnOnce() -> Effect) {
        if self.shared.journal.get().is_some() {
            self.journaled
                .push((self.current(), !self.events.is_empty(), effect()));
        }
    }

    /// Names the next change of the request under way.
    fn next_change(&self) -> Revision {
        Revision {
            main: self.revision + 1,
            sub: self.changes_count,
        }
    }

    /// Looks at the put that a change replaces, as far as somebody needs it.
    fn replaced(&self, put: Option<Change>, previous: Previous) -> Result<Replaced, Error> {
        let Some(put) = put.filter(|_| previous != Previous::SkipLease) else {
            return Ok(Replaced::default());
        };
        let record = (previous == Previous::Return).then(|| self.record(put.revision()));
        Ok(Replaced {
            lease: self.lease(put)?,
            record: record.transpose()?,
        })
    }
}

impl RecordSource for WriteTransaction {
    fn record(&self, revision: Revision) -> Result<Bytes, Error> {
        self.batch
            .record(revision)?
            .ok_or(Error::MissingRecord(revision))
    }

    fn cold_info(&self, revision: Revision) -> Result<Option<RecordInfo>, Error> {
        Ok(self.batch.base().cold_info(revision)?)
    }
}

/// The pair a change replaced.
#[derive(Default)]
struct Replaced {
    lease: i64,
    /// Only if it was asked for.
    record: Option<Bytes>,
}
