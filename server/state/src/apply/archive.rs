//! Applies the archive's commands to its mark and to the history hold.

use prost::Message;
use quoin_store::backend::{ARCHIVE_ROW, Table};
use quoin_store::mvcc::WriteTransaction;

use crate::cluster::{ArchiveCommand, ArchiveMark, ArchiveStep};
use crate::proposal::{ApplyError, Outcome, Reply};

pub(super) fn apply(
    tx: &mut WriteTransaction,
    cluster_id: u64,
    term: u64,
    command: &ArchiveCommand,
) -> Reply {
    let mut mark = ArchiveMark::of_row(tx.row(Table::Meta, ARCHIVE_ROW), cluster_id);
    if command.term != term || command.timeline != mark.timeline {
        return Err(ApplyError::Superseded);
    }
    let before = mark.clone();
    match command.step.as_ref().ok_or(ApplyError::Unknown)? {
        ArchiveStep::Begin(timeline) => {
            mark = ended(&mark);
            (mark.timeline, mark.first_revision) = (timeline.clone(), tx.current());
            tx.hold_history(None);
        }
        ArchiveStep::Intend(position) => {
            mark.intended = mark.intended.max(Some(*position));
            mark.writers.retain(|id| *id != command.member_id);
            mark.writers.insert(0, command.member_id);
            mark.writers.truncate(ArchiveMark::WRITERS_MAX);
        }
        ArchiveStep::Archived(position) => {
            mark.archived = mark.archived.max(Some(*position));
            if position.revision >= tx.history_floor() {
                mark.is_in_gap = false;
                tx.hold_history(Some(position.revision));
            }
        }
        ArchiveStep::Rebase(()) => {
            open_gap(&mut mark);
            tx.hold_history(Some(tx.current()));
        }
        ArchiveStep::Hold(revision) => tx.hold_history(Some(*revision)),
        ArchiveStep::Flush(()) => mark.flushes_count += 1,
        // The archive may have caught up since the member proposed this.
        ArchiveStep::Release(()) if tx.history_floor() == tx.compact_revision() => {}
        ArchiveStep::Release(()) => {
            open_gap(&mut mark);
            tx.hold_history(None);
        }
    }
    mark.check_invariants(&before);
    tx.put_row(Table::Meta, ARCHIVE_ROW, &mark.encode_to_vec());
    Ok(Outcome::Done)
}

/// Ends the timeline if a member that has diverged wrote to it, since its objects may be wrong.
pub(super) fn distrust(tx: &mut WriteTransaction, cluster_id: u64, member_id: u64) {
    let mark = ArchiveMark::of_row(tx.row(Table::Meta, ARCHIVE_ROW), cluster_id);
    if mark.writers.contains(&member_id) {
        let next = ArchiveMark {
            distrusted: mark.timeline.clone(),
            ..ended(&mark)
        };
        tx.put_row(Table::Meta, ARCHIVE_ROW, &next.encode_to_vec());
    }
}

fn ended(mark: &ArchiveMark) -> ArchiveMark {
    ArchiveMark {
        cluster_id: mark.cluster_id,
        gaps_count: mark.gaps_count,
        distrusted: mark.distrusted.clone(),
        ..ArchiveMark::default()
    }
}

fn open_gap(mark: &mut ArchiveMark) {
    if mark.archived.is_some() && !mark.is_in_gap {
        (mark.is_in_gap, mark.gaps_count) = (true, mark.gaps_count + 1);
    }
}
