//! The refusals of a time that names no single revision.

use quoin_proto::reason::Reason;
use tonic::Status;

/// A time after `now`, this member's clock in milliseconds.
pub(crate) fn future_time(now: i64) -> Status {
    let now = utc(now);
    Status::out_of_range(format!(
        "quoin: that time is in the future; here it is {now}"
    ))
}

/// A time that is the present on this member's clock, but the past on the leader's.
pub(crate) fn clock_behind(now: i64) -> Status {
    let now = utc(now);
    Status::failed_precondition(format!(
        "quoin: here it is {now}, and the last write has a later time; correct the clocks, or give \
         a revision"
    ))
}

/// A time whose marks contradict each other.
pub(crate) fn ambiguous_time(revisions: quoin_base::wall_time::Ambiguous<i64>) -> Status {
    Status::failed_precondition(format!("quoin: {revisions}"))
}

/// A time whose marks were lost with the leader that held them back.
pub(crate) fn undated_time(revisions: quoin_base::wall_time::Ambiguous<i64>) -> Status {
    Status::failed_precondition(format!(
        "quoin: a leader was lost while the members' clocks differed, before it could date its \
         changes, so that time is a revision from {} to {}; give a revision",
        revisions.earlier, revisions.later
    ))
}

/// A time before the `oldest` time mark.
pub(crate) fn unmarked_time(oldest: Option<i64>, has_lost_first: bool) -> Status {
    let mut known = oldest.map_or("there is none yet".to_owned(), |it| {
        format!("the oldest is of {}", utc(it))
    });
    if has_lost_first {
        known = format!("{known}, and {}", quoin_proto::FIRST_MARKS_LOST);
    }
    Reason::NoTimeMark.attach(Status::out_of_range(format!(
        "quoin: no time mark is that old, {known}; give a revision"
    )))
}

fn utc(milliseconds: i64) -> String {
    let since = std::time::Duration::from_millis(milliseconds.unsigned_abs());
    quoin_base::telemetry::logs::utc(std::time::UNIX_EPOCH + since)
}
