//! Checks that surviving directories are of one history, as the argument of `verdict` assumes.
//!
//! The lineage decides. Where a state has none or cannot be read, the logs still show a breach of
//! Raft's log matching or leader completeness. Source: Raft paper, figure 3.

use bytes::Bytes;
use quoin_raft::{Applied, LogExamination, LogId, Payload, Quorums};
use quoin_store::mvcc::lineage::{Ancestry, Point};

use crate::survivor::{History, Survivor};
use crate::{Report, state::State};

/// Names two directories whose histories have forked. Uncommitted entries that a later leader has
/// replaced are no fork, if their member is still in `newest`, the last membership. A forced
/// cluster drops members without a quorum, so the last entries of those may have been acknowledged.
pub(crate) fn find(survivors: &[Survivor], newest: Option<&Quorums>) -> Option<String> {
    let is_former = |survivor: &Survivor| newest.is_some_and(|it| !is_in(it, survivor));
    let mut pairs = survivors
        .iter()
        .flat_map(|one| survivors.iter().map(move |other| (one, other)));
    let (fresher, older) = pairs.find(|(fresher, older)| {
        !std::ptr::eq(*fresher, *older)
            && fresher.report.last >= older.report.last
            && (lacks_committed(fresher, older)
                || fresher
                    .founding
                    .zip(older.founding)
                    .is_some_and(|(one, other)| one != other)
                || lacks_finalization(fresher, older)
                || lacks_finalization(older, fresher)
                || differ_within_a_term(fresher, older)
                || is_former(older) && has_all(fresher, older) == Some(false))
    })?;
    Some(format!(
        "the histories of {} and {} have forked, as after --force-new-cluster or the return of old \
         disks, and each may have acknowledged writes that the other lacks; recover each history \
         from its own directories, and compare the results",
        fresher.report.directory.display(),
        older.report.directory.display()
    ))
}

/// Why counting the voters of `newest`, the last membership of `freshest`, proves nothing.
pub(crate) fn doubt(
    survivors: &[Survivor],
    freshest: &Survivor,
    newest: &Quorums,
) -> Option<String> {
    survivors.iter().find_map(|survivor| {
        let path = survivor.report.directory.display();
        if survivor.was_halted() {
            return Some(format!(
                "{path} was halted, because its cluster has gone on without it; \
                 if its file HALTED says that it has replaced a lost directory, leave it out"
            ));
        }
        if !is_compared(freshest, survivor) {
            let advice = match survivor.log {
                None => {
                    "name its log as DIR=WAL_DIR, or an empty WAL_DIR if it is lost; leave it out \
                     if its member was only waiting to join"
                }
                Some(_) => {
                    "leave it out only if it was never forced and no volume is an older copy"
                }
            };
            return Some(format!(
                "{path} could not be compared, and may have gone on alone; {advice}"
            ));
        }
        if is_in(newest, survivor) {
            return survivor.knows_of_removal().then(|| {
                format!("{path} knows of a removal that no log here has, so its cluster went on")
            });
        }
        (has_all(freshest, survivor) != Some(true)).then(|| {
            format!(
                "{path} is of a former member, and may have entries that the freshest log lacks"
            )
        })
    })
}

/// Whether epochs or a whole log have placed `survivor` in the freshest history. Before the
/// finalization there are no epochs, and a state that can be read must do, unless it may be forced.
fn is_compared(freshest: &Survivor, survivor: &Survivor) -> bool {
    let (report, is_placed) = (&survivor.report, has_all(freshest, survivor).is_some());
    let may_be_forced =
        survivor.member_ids.len() == 1 || survivor.member_ids != freshest.member_ids;
    match survivor.history {
        Some(_) => is_placed,
        None => {
            report.is_usable && (is_placed || !may_be_forced) || report.is_log_sound && is_placed
        }
    }
}

fn is_in(membership: &Quorums, survivor: &Survivor) -> bool {
    membership
        .members
        .iter()
        .any(|it| it.id == survivor.report.member_id)
}

fn has_all(fresher: &Survivor, older: &Survivor) -> Option<bool> {
    let end = older.history.as_ref().map(|it| it.end);
    has(fresher, older, older.report.last.index, end)
}

fn lacks_committed(fresher: &Survivor, older: &Survivor) -> bool {
    let point = older.history.as_ref().and_then(|it| it.committed);
    let index = older.report.committed_index.min(older.report.last.index);
    has(fresher, older, index, point) == Some(false)
}

/// Whether `survivor` has the entry `index` of `other`, whose state there has `point`; `None` if
/// that is unknown.
fn has(survivor: &Survivor, other: &Survivor, index: u64, point: Option<Point>) -> Option<bool> {
    if index == 0 || index > survivor.report.last.index {
        return Some(index == 0);
    }
    let term = |it: &Survivor| match it.report.last {
        last if last.index == index => Some(last.term),
        // After an interrupted snapshot install, the log holds entries that the state replaced.
        last if it.term_at(last.index) != Some(last.term) => None,
        _ => it.term_at(index),
    };
    by_lineage(survivor, point).or_else(|| Some(term(survivor)? == term(other)?))
}

fn by_lineage(survivor: &Survivor, point: Option<Point>) -> Option<bool> {
    let (history, mut point) = (survivor.history.as_ref()?, point?);
    // A corrupt state may have counted other revisions for the same entries.
    point.position.revision = 0;
    match history.lineage.ancestry(history.end.position, point) {
        Ancestry::Ancestor => Some(true),
        Ancestry::Ahead | Ancestry::Forked { .. } => Some(false),
        Ancestry::Unknown => None,
    }
}

/// Whether each history has elected its own leader for one term.
fn differ_within_a_term(one: &Survivor, other: &Survivor) -> bool {
    if let (Some(one), Some(other)) = (&one.history, &other.history)
        && one.end.epoch.term == other.end.epoch.term
    {
        return one.end.epoch != other.end.epoch;
    }
    let index = one.report.last.index.min(other.report.last.index);
    let entries = content(one, index).zip(content(other, index));
    one.term_at(index) == other.term_at(index) && entries.is_some_and(|(one, other)| one != other)
}

fn content(survivor: &Survivor, index: u64) -> Option<Bytes> {
    let index = index.checked_sub(1)?;
    let term = survivor.term_at(index).unwrap_or(0);
    let before = Applied {
        log_id: Some(LogId { term, index }),
        membership: None,
    };
    let mut entries = survivor.log.as_ref()?.entries_after(&before).ok()?;
    Some(match entries.next()?.ok()?.payload {
        Payload::Blank => Bytes::new(),
        Payload::Normal(encoded) | Payload::Membership { encoded, .. } => encoded,
    })
}

/// Whether `one` has no epochs at an entry at which `other` had them. Its volumes were empty, or
/// copies from before the finalization.
fn lacks_finalization(one: &Survivor, other: &Survivor) -> bool {
    let (
        None,
        Some(History {
            lineage,
            committed: Some(point),
            ..
        }),
    ) = (&one.history, &other.history)
    else {
        return false;
    };
    let report = &one.report;
    let committed_term = one.term_at(report.committed_index);
    let has_passed = committed_term.is_some_and(|term| lineage.began_before(term))
        || report.last >= other.report.last
            && (1..=report.last.index).contains(&point.position.index);
    report.is_usable && report.damage.is_empty() && has_passed
}

/// A log that ends before its state proves nothing, unless a leader's snapshot can explain that.
pub(crate) fn doubt_short_log(report: &mut Report, state: &State, log: &LogExamination) {
    let newest = state.memberships.newest.as_ref();
    let is_alone = newest.is_some_and(|it| it.members.len() == 1);
    let is_committed = log
        .committed()
        .is_some_and(|it| it.index >= state.checkpoint.index);
    if is_alone
        || is_committed && state.is_log_overruled
        || report.vote_term < state.checkpoint.term
    {
        report.is_log_sound = false;
        let text = "its log does not lead up to its state, as with an older copy or an \
            interrupted bump of the revision";
        report.damage.push(text.to_owned());
    }
}

/// A member that starts on a new volume has its old id, and none of the entries that it has
/// acknowledged. It shows in a state in which that member has never served.
pub(crate) fn doubt_new_volumes(survivors: &mut [Survivor]) {
    let served = survivors.iter().filter(|it| !it.report.name.is_empty());
    let end = served.map(|it| it.report.last).max();
    // A script may have restored each of them again.
    let are_all_new = end.is_none() && survivors.len() > 1;
    for Survivor { report, .. } in survivors {
        // A bootstrap writes one entry by itself.
        let is_behind =
            Some(report.last) < end || report.last.index <= 1 && report.applied_index == 0;
        if report.is_usable && report.name.is_empty() && (is_behind || are_all_new) {
            report.is_log_sound = false;
            let text = "its member has never served from it, so it may stand in for a lost volume";
            report.damage.push(text.to_owned());
        }
    }
}
