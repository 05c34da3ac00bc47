//! Finds the members that could not take the writes after a cutover.
//!
//! The leader checks only its own quota. Any member's NOSPACE stops all writes, and a member whose
//! volume is full or hangs soon leaves the quorum.

use std::time::Duration;

use quoin_client::Client;
use quoin_client::proto::quoinapipb::{Finding, finding::Kind};

use crate::failure::describe;
use crate::usage::Usage;

/// As in the leader's check of itself.
const QUOTA_PERCENT_MAX: i64 = 90;
/// A member that is down must not hold up a cutover or a rollback for longer.
pub(super) const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
const RECHECK_PAUSE: Duration = Duration::from_secs(1);

/// Warns if no member is checked.
pub(super) async fn obstacles(client: &Client) -> Vec<Finding> {
    let members = Usage::of_all(client, MEMBER_TIMEOUT).await;
    if let Err(error) = &members {
        let reason = describe(error);
        crate::complain(&format!(
            "The members' quotas and volumes are unchecked: {reason}"
        ));
    }
    findings(&members.unwrap_or_default())
}

/// Repeats [`obstacles`] without its warnings.
pub(super) async fn recheck(client: &Client) -> Vec<Finding> {
    let members = Usage::survey(client, MEMBER_TIMEOUT).await;
    findings(&members.unwrap_or_default().0)
}

/// Waits for obstacles. The leader's checks can take minutes, in which a volume may fill.
pub(super) async fn next_obstacles(client: &Client) -> Vec<Finding> {
    loop {
        tokio::time::sleep(RECHECK_PAUSE).await;
        let found = recheck(client).await;
        if !found.is_empty() {
            return found;
        }
    }
}

fn findings(members: &[Usage]) -> Vec<Finding> {
    Vec::from_iter(members.iter().filter_map(|member| {
        Some(Finding {
            kind: Kind::Obstacle.into(),
            text: format!("member {:x} {}", member.member_id(), obstacle(member)?),
        })
    }))
}

fn obstacle(member: &Usage) -> Option<String> {
    if member.metrics.has_room() == Some(false) {
        return Some("has a volume with under 128 MiB, or no inodes, free; make room".to_owned());
    }
    if member.metrics.has_stalled_backend() {
        return Some("has a data volume that does not answer; see `quoinctl status`".to_owned());
    }
    let is_follower = member.status.leader != member.member_id();
    let percent = (member.quota_percent()).filter(|it| is_follower && *it >= QUOTA_PERCENT_MAX)?;
    Some(format!(
        "uses {percent} % of its quota; raise --quota-backend-bytes, on volumes of three times \
         that size"
    ))
}
