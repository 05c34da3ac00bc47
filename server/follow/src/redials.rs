//! Each member makes sure that it could connect to the source and log in, if it had to.
//!
//! The leader's open stream outlives a firewall rule and a certificate's expiry, and other members
//! of a standby never use their passwords. Such a fault would show first at the next election.

use std::time::Duration;

use futures_util::future::join_all;
use quoin_base::error_chain::error_chain;
use quoin_state::moving::MoveMark;
use tokio::time::{Instant, sleep};

use crate::error::{Error, STRANGER_ADVICE};
use crate::likeness;
use crate::member::{Local, TICK};

const INTERVAL: Duration = Duration::from_secs(10);
/// Long enough for the leader's next figures to arrive.
const RETRY_PAUSE: Duration = TICK.saturating_mul(3);

/// Keeps `Local::redial_failure` current, until dropped.
pub(crate) async fn run(local: &Local) {
    let Some(link) = &local.link else { return };
    let mut failed_at: Option<Instant> = None;
    if local.mark().is_of_etcd() && local.mark().awaits_switchover() {
        // This member reports etcd's problems until a standby has answered in its place.
        link.is_answered().await;
    }
    loop {
        let is_well = failed_at.is_none() && local.own_redial_problem().is_none();
        sleep(if is_well { INTERVAL } else { RETRY_PAUSE }).await;
        let (mark, current_at) = (local.mark(), local.figures.borrow().current_at);
        let is_needed = local.needs_source() || mark.awaits_switchover();
        let (members, mut errors) = match is_needed || local.closed_phase().is_none() {
            true => link.redial(local.needs_source()).await,
            false => Default::default(),
        };
        let is_stranger = |it: &Error| matches!(it, Error::OtherCluster { .. });
        if errors.iter().any(is_stranger) && !is_current(local, &mark).await {
            continue;
        }
        link.outliers.note_running(&members);
        // A member that fails now is asked again in the next round.
        join_all(members.iter().map(|it| likeness::check(local, it))).await;
        let is_split = |it: &Error| matches!(it, Error::SplitSource(_));
        // The operator is meant to stop a former source. One that refuses still runs, unwatched.
        // So may a silent etcd, whose fence any client can lift.
        errors.retain(|it| {
            is_needed
                || is_split(it)
                || it.is_refusal()
                || mark.is_of_etcd() && it.is_inconclusive()
        });
        let advice = if local.needs_source() {
            "correct that first"
        } else if is_needed && mark.is_of_etcd() {
            "correct that, or name the standby there if it still names a stopped etcd"
        } else {
            "correct that, or remove the flag if that cluster is stopped for good"
        };
        // A follower's leader reports a source that is lost for all.
        let is_unreported = !mark.follows() || current_at > failed_at;
        let lasting = errors
            .first()
            .filter(|it| is_split(it) || is_unreported && failed_at.is_some());
        let problem = lasting.map(|error| match error {
            Error::SplitSource(_) => error.to_string(),
            Error::OtherCluster { .. } => {
                format!(
                    "as member {:x} sees it, {error}; {STRANGER_ADVICE}",
                    local.member_id
                )
            }
            _ => format!(
                "member {:x} cannot make a new connection to most of --follow, which an \
                 election, a switchover or etcd's fence needs, so {advice}: {}",
                local.member_id,
                error_chain(error)
            ),
        });
        let mut reported = local.redial_failure.lock();
        if let (None, Some(problem)) = (&*reported, &problem) {
            tracing::warn!(
                problem,
                "the move has a problem; see `quoinctl move status`"
            );
        }
        *reported = problem;
        failed_at = (!errors.is_empty()).then(Instant::now);
    }
}

/// A member that replays its log passes through the marks of earlier sources.
async fn is_current(local: &Local, mark: &MoveMark) -> bool {
    local.confirm().await.is_ok() && local.mark().source == mark.source
}
