//! Why an archive cannot give a state.

use chrono::{DateTime, SecondsFormat};
use quoin_store::{encryption, etcd_file::ExportError};

use crate::OfflineError;

/// A failure to read an archive. The archive is never changed.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The storage failed, or the format is a later one.
    #[error(transparent)]
    Archive(#[from] quoin_archive::Error),
    /// The working directory failed.
    #[error(transparent)]
    Work(#[from] OfflineError),
    /// An object is sealed, and no key was given.
    #[error(transparent)]
    Key(encryption::Error),
    /// The snapshot file cannot be written.
    #[error(transparent)]
    Export(#[from] ExportError),
    /// One object cannot be used.
    #[error(transparent)]
    Object(#[from] Fault),
    /// The pairs of a range, or the versions of a key, exceed their limit in memory.
    #[error("the pairs take more than 1 GiB; choose a longer prefix, or a lower --limit")]
    TooLarge,
    /// No timeline has an object.
    #[error(
        "there is no archive at this URL; give the one of the members' --archive, and wait for \
         their first base"
    )]
    Empty,
    /// The timeline that was asked for is not there.
    #[error("the archive has no timeline {0:?}; `quoinctl archive list` shows them")]
    NoTimeline(String),
    /// Several histories could be meant.
    #[error(
        "the archive has histories that do not continue each other; compare them with `quoinctl \
         archive list`, and choose with --timeline: {}", .0.join(", ")
    )]
    Ambiguous(Vec<String>),
    /// The target lies in a timeline that is not known to be the present cluster's past.
    #[error(
        "the present cluster may not descend from that point, which could be a drill's or an \
         unrelated cluster's; compare the timelines with `quoinctl archive list`, and choose with \
         --timeline: {}", .0.join(", ")
    )]
    Disputed(Vec<String>),
    /// The target is a time that a standby's timeline lacks. These are its sources.
    #[error(
        "a standby may have been promoted by that time, but its timeline lacks it, because that \
         part has expired, is a gap or is under another URL; if its source still served then, \
         choose that with --timeline: {}", .0.join(", ")
    )]
    Undated(Vec<String>),
    /// The target lies in the branch that the cluster has left.
    #[error(
        "the history forks after revision {revision}, so timeline {timeline} may go on with the \
         writes of a clone, or writes that were rolled back; ask for that revision, or for those \
         writes with --timeline={timeline}"
    )]
    OtherBranch {
        /// The timeline that has the target.
        timeline: String,
        /// The last revision that both branches are known to share.
        revision: i64,
    },
    /// A time could mean either of two revisions.
    #[error("{0}")]
    Clock(quoin_base::wall_time::Ambiguous<i64>),
    /// A time could also mean a state of an earlier timeline.
    #[error(
        "a leader's clock went back when this timeline began, so that time may be in an earlier \
         one; give a revision, or the right one's id from `quoinctl archive list` as --timeline"
    )]
    Overtaken,
    /// The objects do not lead to the target.
    #[error("{}; {}", join(faults), advice(*reachable))]
    Unreachable {
        /// The causes.
        faults: Vec<Fault>,
        /// The last revision before the target whose objects were read and found whole.
        reachable: Option<i64>,
    },
}

/// A reason why a timeline lacks some positions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// An object cannot be read.
    #[error(transparent)]
    Damaged(quoin_archive::Unusable),
    /// Objects that are whole contradict each other.
    #[error(
        "the changes after the base at revision {from} lead to other {part} than the base at \
         revision {to} has"
    )]
    Mismatch {
        /// The revision of the base that was replayed.
        from: i64,
        /// The revision of the next base.
        to: i64,
        /// The part of the state that differs.
        part: &'static str,
    },
    /// Objects that were uploaded are not there.
    #[error("objects are missing {}", stretch(*.0, *.1))]
    Missing(i64, i64),
    /// The oldest base that has not expired is not there.
    #[error("the base at revision {0} is missing")]
    MissingBase(i64),
    /// The cluster could not archive these changes, and needed a new base.
    #[error("the cluster left a gap between revisions {0} and {1}")]
    Gap(i64, i64),
    /// Without the head, or the record of a later epoch, missing objects would go unnoticed.
    #[error("{0} is missing or damaged, so it is unknown where the archive ends")]
    NoHead(String),
    /// The target is before the oldest base.
    #[error("the archive begins at revision {revision}, at {}", time_text(*time))]
    Begins {
        /// The base's revision.
        revision: i64,
        /// The base's time.
        time: i64,
    },
    /// The target is after the last object.
    #[error("the archive ends at revision {0}")]
    Ends(i64),
}

fn join(faults: &[Fault]) -> String {
    Vec::from_iter(faults.iter().map(Fault::to_string)).join("; ")
}

fn advice(reachable: Option<i64>) -> String {
    match reachable {
        Some(revision) => format!("the last revision that can be reached is {revision}"),
        None => "no revision up to the target can be reached".to_owned(),
    }
}

fn time_text(time: i64) -> String {
    let time = DateTime::from_timestamp_millis(time).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// Changes of users and leases have positions, but no revisions of their own.
fn stretch(from: i64, to: i64) -> String {
    match from == to {
        true => format!("within revision {from}, where only users or leases changed"),
        false => format!("between revisions {from} and {to}"),
    }
}
