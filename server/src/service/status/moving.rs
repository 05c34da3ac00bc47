//! The refusals of a cluster in a migration, and of a standby. Each has a [`Reason`].

use quoin_follow::Refusal;
use quoin_proto::quoinapipb::MovePhase;
use quoin_proto::reason::Reason;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use super::{auth, compacted, timed_out};

/// The phase of a move does not allow a call. At `Unavailable`, clients try another endpoint.
pub(crate) fn moving(refusal: Refusal) -> Status {
    let (reason, text) = match refusal {
        Refusal::Seeding => (Reason::Seeding, "this cluster is copying its source"),
        Refusal::Standby => (
            Reason::Standby,
            "this standby serves only watches and serializable reads (--consistency=s)",
        ),
        Refusal::Deposed => (Reason::Deposed, "this cluster's standby has taken over"),
        Refusal::Held => (Reason::Moving, "a move held the call for too long"),
        Refusal::Unreachable => (Reason::Moving, "the followed cluster took no call"),
        Refusal::StaleUsers => (Reason::Moving, "the copy of etcd's users is too old"),
        Refusal::ReplyTooLarge => {
            let text = "quoin: until the cut, a write can return 256 MiB at most; ask for less";
            return Status::resource_exhausted(text);
        }
        Refusal::Unknown => return timed_out(),
        Refusal::Auth(error) => return auth(&error),
        Refusal::Source(status) => {
            return with(Reason::of(&status), status.code(), status.message());
        }
        Refusal::Leader(reason, text) => {
            let text = format!("quoin: {text}");
            // An older leader names no reason.
            let reason = reason.or_else(|| Reason::of_text(&text));
            return with(reason, Code::FailedPrecondition, &text);
        }
    };
    let code = match reason {
        Reason::Standby => Code::FailedPrecondition,
        _ => Code::Unavailable,
    };
    let text = format!("quoin: {text}; see `quoinctl move status`");
    with(Some(reason), code, &text)
}

/// A write was applied while the cluster took none.
pub(super) fn moved() -> Status {
    Reason::Moving.attach(Status::failed_precondition(
        "quoin: make this change at the cluster that takes the writes; see `quoinctl move status`",
    ))
}

/// A standby's stream ends. At `OutOfRange`, the standby takes a snapshot.
pub(crate) fn feed(error: &quoin_follow::Error) -> Status {
    let code = match error {
        quoin_follow::Error::Compacted(_) => return compacted(),
        quoin_follow::Error::TooLarge(_) => Code::OutOfRange,
        _ => Code::Unavailable,
    };
    with(error.reason(), code, &format!("quoin: {error}"))
}

fn with(reason: Option<Reason>, code: Code, text: &str) -> Status {
    let status = Status::new(code, text);
    match reason {
        Some(reason) => reason.attach(status),
        None => status,
    }
}

/// Tells a client that probes this member that another cluster takes the writes, if one may.
pub(crate) fn probed<T>(moving: &quoin_state::moving::Moving, reply: T) -> tonic::Response<T> {
    let (mark, mut response) = (moving.mark(), tonic::Response::new(reply));
    let reason = match mark.phase() {
        MovePhase::Seeding => Reason::Seeding,
        MovePhase::Deposed => Reason::Deposed,
        // The other side may have opened, although a broken link keeps that from this one.
        MovePhase::Fenced => Reason::Moving,
        MovePhase::Following | MovePhase::Cutting if !mark.is_of_etcd() => Reason::Standby,
        _ => return response,
    };
    response
        .metadata_mut()
        .insert(Reason::KEY, MetadataValue::from_static(reason.name()));
    response
}

#[cfg(test)]
mod tests {
    use quoin_follow::Error;

    use super::*;

    fn of_leader(error: &Error) -> Status {
        moving(Refusal::Leader(error.reason(), error.to_string()))
    }

    /// Clients, quoinctl and standbys up to 0.8.1 know no reasons, and match these texts.
    #[test]
    fn the_texts_that_released_programs_match_stay() {
        let advice = "; see `quoinctl move status`";
        for (status, reason, text, end) in [
            (
                moving(Refusal::Standby),
                Reason::Standby,
                "this standby serves only watches and serializable reads (--consistency=s)",
                advice,
            ),
            (
                moving(Refusal::Seeding),
                Reason::Seeding,
                "this cluster is copying its source",
                advice,
            ),
            (
                moving(Refusal::Deposed),
                Reason::Deposed,
                "this cluster's standby has taken over",
                advice,
            ),
            (
                moving(Refusal::Held),
                Reason::Moving,
                "a move held the call",
                advice,
            ),
            (moving(Refusal::Unreachable), Reason::Moving, "", advice),
            (moved(), Reason::Moving, "", advice),
            (of_leader(&Error::Superseded), Reason::Moving, "", advice),
            (
                of_leader(&Error::Busy),
                Reason::MoveBusy,
                "another verb",
                "",
            ),
            (
                of_leader(&Error::Refounded),
                Reason::Refounded,
                "this cluster was restored or founded anew since the standby copied it; start the \
                 standby again from empty data directories, or promote it",
                "",
            ),
            (
                super::super::unmarked_time(None, false),
                Reason::NoTimeMark,
                "no time mark",
                "",
            ),
        ] {
            let sent = status.message();
            let is_released = sent.starts_with(&format!("quoin: {text}")) && sent.ends_with(end);
            let is_whole = sent == format!("quoin: {text}{end}");
            let is_matched_whole = matches!(reason, Reason::Standby | Reason::Refounded);
            assert!(is_released && (is_whole || !is_matched_whole), "{sent}");
            assert_eq!(status.metadata().get(Reason::KEY).unwrap(), reason.name());
            assert_eq!(Reason::of_text(sent), Some(reason));
        }
        assert_eq!(quoin_proto::reason::FELL_BACK, "fell back");
    }
}
