//! Cuts the source's changes into commands, and commits them.

use prost::Message;
use quoin_failpoint::failpoint;
use quoin_state::moving::{Batch, Deletion, MoveStep, Rows};
use quoin_state::proposal::{ApplyError, CHANGES_MESSAGE_BYTES_MAX, ProposalError};
use quoin_store::mvcc::change_set::{Change, Effect, Position, Row};

use crate::error::{Error, Result};
use crate::{member::step, session::Session, tail::deleted_range};

/// Leaves room for the fields around a batch.
const BATCH_BYTES_MAX: usize = CHANGES_MESSAGE_BYTES_MAX - 1024;
/// Rows in one command.
const ROWS_MAX: usize = 20_000;

/// Commits those of `changes` that the store lacks. Rows from before its revision are applied
/// again, in their order, which leaves the newest.
pub(super) async fn commit_changes(session: &Session, mut changes: Vec<Change>) -> Result<()> {
    let reached = Position::of_revision(session.revision());
    changes.retain(|it| it.position > reached || !matches!(it.effect, Some(Effect::Record(_))));
    changes
        .iter_mut()
        .for_each(|it| it.position = it.position.max(reached));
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
    loop {
        let step = match is_large {
            true => {
                let (key, range_end) = deleted_range(changes).ok_or(Error::TooLarge(through))?;
                MoveStep::Delete(Deletion {
                    revision: through,
                    key,
                    range_end,
                    count: changes.len() as i64,
                })
            }
            false => kind(Batch {
                after,
                through,
                changes: changes.to_vec(),
            }),
        };
        return match session.try_commit(step).await {
            // A slow disk must not cost the stream or the snapshot.
            Err(ProposalError::TimedOut { .. }) if through > after => continue,
            Err(ProposalError::Apply(ApplyError::ForeignGap { reached }))
                if reached.revision == through =>
            {
                Ok(())
            }
            Err(ProposalError::Apply(
                ApplyError::ForeignGap { .. } | ApplyError::ForeignMismatch { .. },
            )) if is_large => Err(Error::TooLarge(through)),
            Err(ProposalError::Apply(error @ ApplyError::ForeignMismatch { .. })) => {
                Err(Error::Diverged(error.to_string()))
            }
            committed => Ok(committed?),
        };
    }
}
