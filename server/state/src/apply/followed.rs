//! Applies the data that the steps of a move bring from the source.

use quoin_base::{key_range::KeyRange, revision::Revision};
use quoin_proto::quoinpb::LeaseRecord;
use quoin_store::backend::Table;
use quoin_store::mvcc::change_set::{Change, Effect, Position, Row};
use quoin_store::mvcc::{Previous, RangeQuery, record::Record};

use super::foreign::{self, unfit};
use super::{State, applier::EntryContext, kv};
use crate::lease::LeaseRow;
use crate::moving::{Batch, Deletion, Rows};
use crate::proposal::ApplyError;

type Applied = Result<(), ApplyError>;

/// The backend does not open a state beyond twice this revision.
const SEEDED_REVISION_MAX: i64 = i64::MAX >> 2;

/// Appends a snapshot's records as they are. Watchers get no events.
pub(super) fn seed(state: &State, context: &mut EntryContext<'_>, batch: &Batch) -> Applied {
    continues(context, batch.after)?;
    if batch.through > SEEDED_REVISION_MAX {
        let end = Position::of_revision(batch.through);
        return Err(unfit(end, "the snapshot's revision is too large"));
    }
    let (mut records, mut last) = (Vec::new(), Revision::new(batch.after, i64::MAX));
    for Change { position, effect } in &batch.changes {
        let record = match effect {
            Some(Effect::Record(encoded)) => Record::decode(encoded.clone()).ok(),
            _ => None,
        };
        let malformed = || unfit(*position, "a record of the snapshot is malformed");
        let sub = u32::try_from(position.index).map_err(|_| malformed())?;
        let revision = Revision::new(position.revision, sub.into());
        let is_in_order = last < revision && revision.main <= batch.through;
        let record = record.filter(|it| is_in_order && it.mod_revision() == revision.main);
        records.push((revision, record.ok_or_else(malformed)?));
        last = revision;
    }
    for (revision, record) in records {
        let event = context.tx.restore(revision, &record).map_err(kv::refused)?;
        state.lessor.track(&[event]);
    }
    context.skip_to(batch.through);
    Ok(())
}

pub(super) fn changes(state: &State, context: &mut EntryContext<'_>, batch: &Batch) -> Applied {
    continues(context, batch.after)?;
    let is_new = |change: &Change| {
        let is_record = matches!(change.effect, Some(Effect::Record(_)));
        (batch.after + i64::from(is_record)..=batch.through).contains(&change.position.revision)
    };
    if !batch.changes.iter().all(is_new) || !batch.changes.is_sorted_by_key(|it| it.position) {
        return Err(unfit(
            Position::of_revision(batch.after),
            "the changes after it are out of order",
        ));
    }
    foreign::write(state, context, &batch.changes)
}

pub(super) fn delete(
    state: &State,
    context: &mut EntryContext<'_>,
    deletion: &Deletion,
) -> Applied {
    continues(context, deletion.revision.saturating_sub(1))?;
    let range = KeyRange::new(deletion.key.clone(), deletion.range_end.clone());
    let count = RangeQuery {
        count_only: true,
        counts: true,
        ..RangeQuery::new(range.clone())
    };
    if context.tx.range(&count).map_err(kv::refused)?.count != deletion.count {
        return Err(unfit(
            Position::of_revision(deletion.revision),
            "the deleted keys are no range",
        ));
    }
    context
        .tx
        .delete_range(&range, Previous::Skip)
        .map_err(kv::refused)?;
    context.end(&state.lessor);
    Ok(())
}

/// A poll can see that a lease is gone before the deletions of its keys arrive. The lease stays
/// until then, because permissions on it are checked against its keys.
pub(super) fn polled_rows(state: &State, context: &mut EntryContext<'_>, polled: &Rows) -> Applied {
    let orphans_keys = |row: &Row| {
        let id = row.key[..].try_into().map(i64::from_be_bytes);
        row.table() == Some(Table::Lease)
            && row.value.is_none()
            && id.is_ok_and(|id| state.lessor.keys_count(id) > 0)
    };
    let mut kept = polled.clone();
    kept.rows.retain(|row| !orphans_keys(row));
    rows(state, context, kept)
}

pub(super) fn rows(state: &State, context: &mut EntryContext<'_>, rows: Rows) -> Applied {
    let position = Position::of_revision(context.tx.current());
    let effects = rows
        .rows
        .into_iter()
        .map(Effect::Row)
        .chain(rows.compact_revision.map(Effect::Compaction));
    let changes: Vec<_> = effects
        .map(|effect| Change::new(position, effect))
        .collect();
    foreign::write(state, context, &changes)
}

/// Once a cut has begun, etcd's list decides which leases exist, and a late grant can only correct
/// the TTL of an id that was in use before.
pub(super) fn grant(
    state: &State,
    context: &mut EntryContext<'_>,
    lease: &LeaseRecord,
    may_add: bool,
) -> Applied {
    if !may_add {
        match state.lessor.ttl(lease.id) {
            None => return Err(ApplyError::LeaseNotFound),
            Some(ttl) if ttl >= lease.ttl => return Ok(()),
            Some(_) => {}
        }
    }
    let granted = Rows {
        rows: vec![LeaseRow::of(lease.id, lease.ttl, 0).into()],
        compact_revision: None,
    };
    rows(state, context, granted)
}

/// Gives every lease its whole TTL, because the renewals at the source are unknown here.
pub(super) fn refresh_leases(state: &State, context: &mut EntryContext<'_>) -> Applied {
    let damaged = |_| ApplyError::Store {
        reason: "a row of table Lease is damaged".to_owned(),
    };
    for (key, value) in context.tx.rows(Table::Lease) {
        let mut row = LeaseRow {
            key,
            value: Some(value),
        };
        if let (id, Some(lease)) = row.decode().map_err(damaged)?
            && lease.remaining_ttl != 0
        {
            row = LeaseRow::of(id, lease.ttl, 0);
            super::applier::write_lease_row(context, &row);
        }
        // The lessor also forgets that the lease ran out earlier in this term.
        state.lessor.follow(&row).map_err(damaged)?;
    }
    Ok(())
}

fn continues(context: &EntryContext<'_>, after: i64) -> Applied {
    match context.tx.current() {
        revision if revision == after => Ok(()),
        revision => Err(ApplyError::ForeignGap {
            reached: Position::of_revision(revision),
        }),
    }
}
