//! Cuts the source's changes into commands, and commits them.

use prost::Message;
use quoin_failpoint::failpoint;
use quoin_state::cluster::Feature;
use quoin_state::moving::{Batch, Deletion, MoveStep, Part, Rows};
use quoin_state::proposal::{ApplyError, CHANGES_MESSAGE_BYTES_MAX, ProposalError};
use quoin_store::mvcc::change_set::{Change, Effect, Position, Row};
use quoin_store::mvcc::record;

use crate::error::{Error, Result};
use crate::{member::step, session::Session, tail::range_around};

/// Leaves room for the fields around a batch.
const BATCH_BYTES_MAX: usize = CHANGES_MESSAGE_BYTES_MAX - 1024;
/// Rows in one command.
const ROWS_MAX: usize = 20_000;

/// Commits those of `changes` that the store lacks. Rows from between its revision and the next are
/// applied again, in their order, which leaves the newest.
pub(super) async fn commit_changes(session: &Session, mut changes: Vec<Change>) -> Result<()> {
    let reached = Position::of_revision(session.revision());
    changes.retain(|it| match it.effect {
        Some(Effect::Record(_)) => it.position > reached,
        _ => it.position >= reached,
    });
    for batch in split(&changes, session.link()?.source.batch_bytes, |it| {
        it.position
    }) {
        step(|| {
            failpoint!("move-before-changes");
        })
        .await;
        commit(session, MoveStep::Changes, batch).await?;
    }
    Ok(())
}

/// Commits whole revisions of a snapshot.
pub(super) async fn commit_seed(session: &Session, records: &[Change]) -> Result<()> {
    let revision = |it: &Change| Position::of_revision(it.position.revision);
    for batch in split(records, session.link()?.source.batch_bytes, revision) {
        step(|| {
            failpoint!("move-before-seed-batch");
        })
        .await;
        commit(session, MoveStep::Seed, batch).await?;
    }
    Ok(())
}

pub(super) async fn commit_rows(
    session: &Session,
    Rows {
        mut rows,
        compact_revision,
    }: Rows,
) -> Result<()> {
    while rows.len() > ROWS_MAX {
        let rows: Vec<Row> = rows.split_off(rows.len() - ROWS_MAX);
        session
            .commit(MoveStep::Rows(Rows {
                rows,
                compact_revision: None,
            }))
            .await?;
    }
    if rows.is_empty() && compact_revision.is_none() {
        return Ok(());
    }
    session
        .commit(MoveStep::Rows(Rows {
            rows,
            compact_revision,
        }))
        .await
}

/// Never splits changes of one `group`. A group above `bytes_max` gets a batch of its own.
fn split(
    mut changes: &[Change],
    bytes_max: usize,
    group: fn(&Change) -> Position,
) -> Vec<&[Change]> {
    let (mut batches, mut count, mut bytes) = (Vec::new(), 0, 0);
    for whole in changes.chunk_by(|one, next| group(one) == group(next)) {
        let whole_bytes: usize = whole.iter().map(Message::encoded_len).sum();
        if count > 0 && bytes + whole_bytes > bytes_max {
            batches.extend(changes.split_off(..count));
            (count, bytes) = (0, 0);
        }
        (count, bytes) = (count + whole.len(), bytes + whole_bytes);
    }
    batches.extend(Some(changes).filter(|rest| !rest.is_empty()));
    batches
}

async fn commit(session: &Session, kind: fn(Batch) -> MoveStep, changes: &[Change]) -> Result<()> {
    let after = session.revision();
    let through = changes.last().map_or(after, |last| last.position.revision);
    let is_large = prost::encoding::message::encoded_len_repeated(3, changes) > BATCH_BYTES_MAX;
    let deleted = changes.iter().map(|change| match &change.effect {
        Some(Effect::Record(it)) if record::is_tombstone(it) => Some(record::key_of(it)),
        _ => None,
    });
    let mut range = is_large.then(|| range_around(deleted)).flatten();
    let batch = || {
        kind(Batch {
            after,
            through,
            changes: changes.to_vec(),
        })
    };
    loop {
        let step = match range.clone() {
            Some((key, range_end)) => MoveStep::Delete(Deletion {
                revision: through,
                key,
                range_end,
                count: changes.len() as i64,
            }),
            None if is_large => stage(session, &batch(), through).await?,
            None => batch(),
        };
        // A part names no revision, so only the end of the session voids it.
        let may_repeat = through > after && !matches!(step, MoveStep::Part(_));
        return match session.try_commit(step).await {
            // A slow disk must not cost the stream or the snapshot.
            Err(ProposalError::TimedOut { .. }) if may_repeat => continue,
            Err(ProposalError::Apply(ApplyError::ForeignGap { reached }))
                if reached.revision == through =>
            {
                Ok(())
            }
            // The range has other keys too.
            Err(ProposalError::Apply(
                ApplyError::ForeignGap { .. } | ApplyError::ForeignMismatch { .. },
            )) if range.take().is_some() => continue,
            Err(ProposalError::Apply(error @ ApplyError::ForeignMismatch { .. })) => {
                Err(Error::Diverged(error.to_string()))
            }
            committed => Ok(committed?),
        };
    }
}

/// Commits a step that is too large for an entry in parts. Returns the part that applies it.
async fn stage(session: &Session, step: &MoveStep, revision: i64) -> Result<MoveStep> {
    if step.encoded_len() > Part::STEP_BYTES_MAX {
        return Err(Error::TooLarge(revision));
    }
    if let Err(outdated) = session.require(Feature::MoveParts) {
        return Err(Error::NeedsParts {
            revision,
            member_id: outdated[0].id,
        });
    }
    let _activity = session.begin("committing a large revision");
    let (parts, last) = Part::split(step);
    for part in parts {
        session.commit(MoveStep::Part(part)).await?;
    }
    Ok(MoveStep::Part(last))
}
