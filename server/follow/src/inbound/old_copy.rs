//! Brings back the copy that an unfinished seed has begun to replace.
//!
//! A seed only adds records, and compacts at its very end. So the store still has the old copy at
//! its old revision. Records cannot be taken back, so the keys that the seed has changed are
//! written again, at revisions that the source never reached.

use std::ops::ControlFlow;

use quoin_base::{blocking, key_range::KeyRange};
use quoin_proto::quoinapipb::MovePhase;
use quoin_state::moving::{Batch, MoveStep};
use quoin_store::mvcc::change_set::{Change, Effect, Position};
use quoin_store::mvcc::{ReadTransaction, record::Fields};

use crate::error::{Error, Result};
use crate::{member::Local, notes::Note};

const BATCH_BYTES: usize = 512 << 10;

/// The last revision at which the store had all of the source's keys, if it can still be read.
pub(crate) fn whole_revision(local: &Local) -> Option<i64> {
    if local.phase() != MovePhase::Seeding {
        return Some(local.revision());
    }
    let noted = Note::WholeCopy.number(local)?;
    let readable = local.store.compact_revision()..=local.revision();
    readable.contains(&noted).then_some(noted)
}

/// Stops following for good, and leaves `Seeding` with the keys of [`whole_revision`]. It skips
/// `bump` revisions before it writes. After a failure it can be repeated.
pub(crate) async fn restore(local: &Local, bump: u32) -> Result<()> {
    let activity = local.begin("returning to the last whole copy");
    let reason = "a promotion has begun, so this cluster no longer follows";
    local.commit(MoveStep::Halt(reason.to_owned())).await?;
    // This voids the steps of the session that seeds, and later sessions find the cluster halted.
    local.commit(MoveStep::Attach(())).await?;
    if local.phase() != MovePhase::Seeding {
        return Ok(());
    }
    let whole = whole_revision(local).ok_or(Error::NoCopy)?;
    if !Note::KeptRevision.is_set(local) {
        Note::KeptRevision.write(local, &whole.to_string()).await?;
    }
    let view = local.store.read();
    let (mut after, mut through) = (view.revision(), view.revision() + i64::from(bump));
    let (mut rest, mut keys_count) = ((whole < after).then(KeyRange::all), 0);
    while let Some(range) = rest {
        let (view, changes) = (view.clone(), Vec::new());
        let mut batch = Batch {
            after,
            through,
            changes,
        };
        let read = move || fill(&mut batch, &view, whole, &range).map(|rest| (batch, rest));
        (batch, rest) = blocking::spawn(read).await??;
        keys_count += batch.changes.len();
        local.commit(MoveStep::Seed(batch)).await?;
        activity.set(format!(
            "returning to the last whole copy: {keys_count} keys"
        ));
        (after, through) = (through, through + 1);
    }
    Note::WholeCopy.write(local, &after.to_string()).await?;
    // The revisions in between have holes, and were never states of the source.
    local.commit(MoveStep::Compacted(after)).await?;
    Ok(local.commit(MoveStep::Seeded(())).await?)
}

/// Adds the records that return the first keys of `range` to the revision `whole`. Returns what is
/// left of the range. Blocks on disk reads.
fn fill(
    batch: &mut Batch,
    view: &ReadTransaction,
    whole: i64,
    range: &KeyRange,
) -> Result<Option<KeyRange>> {
    let (mut rest, mut bytes) = (None, 0);
    view.diff(range, (whole, view.revision()), &mut |found| {
        let mut fields = Fields {
            key: &found.key,
            mod_revision: batch.through,
            ..Fields::default()
        };
        if let Some(old) = &found.before {
            (fields.create_revision, fields.version) = (old.create_revision(), old.version());
            (fields.value, fields.lease) = (old.value_bytes(), old.lease());
        }
        let mut encoded = Vec::new();
        fields.encode(&mut encoded);
        bytes += encoded.len();
        let position = Position {
            revision: batch.through,
            index: batch.changes.len() as u64,
        };
        let change = Change::new(position, Effect::Record(encoded.into()));
        batch.changes.push(change);
        if bytes < BATCH_BYTES {
            return ControlFlow::Continue(());
        }
        rest = Some(range.after(&found.key));
        ControlFlow::Break(())
    })?;
    Ok(rest)
}
