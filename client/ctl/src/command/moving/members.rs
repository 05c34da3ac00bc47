//! Finds the members that could not take the writes after a cutover or a promotion.
//!
//! The leader checks only its own quota. Any member's NOSPACE stops all writes, and a member whose
//! volume is full or hangs soon leaves the quorum.

use std::{collections::BTreeSet, time::Duration};

use quoin_client::Client;
use quoin_client::proto::AUTH_PENDING;
use quoin_client::proto::quoinapipb::{Finding, MovePhase, MoveStatusResponse, finding::Kind};

use crate::failure::describe;
use crate::usage::Usage;

/// As in the leader's check of itself.
const QUOTA_PERCENT_MAX: i64 = 90;
/// A member that is down must not hold up a cutover or a rollback for longer.
pub(super) const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
const RECHECK_PAUSE: Duration = Duration::from_secs(1);

/// The checks of one command, which gives each warning once.
pub(super) struct Members<'a> {
    client: &'a Client,
    warnings: BTreeSet<String>,
}

impl<'a> Members<'a> {
    pub(super) fn of(client: &'a Client) -> Self {
        let warnings = BTreeSet::new();
        Self { client, warnings }
    }

    /// Warns of the members that it cannot check.
    pub(super) async fn obstacles(&mut self) -> Vec<Finding> {
        let mut warn = |text: &str| {
            if self.warnings.insert(text.to_owned()) {
                crate::complain(text);
            }
        };
        let members = Usage::of_all(self.client, MEMBER_TIMEOUT, &mut warn).await;
        if let Err(error) = &members {
            let reason = describe(error);
            warn(&format!(
                "The members' quotas and volumes are unchecked: {reason}"
            ));
        }
        members.iter().flatten().filter_map(finding).collect()
    }

    /// Waits for obstacles. The leader's checks can take minutes, in which a volume may fill.
    pub(super) async fn next_obstacles(&mut self) -> Vec<Finding> {
        loop {
            tokio::time::sleep(RECHECK_PAUSE).await;
            let found = self.obstacles().await;
            if !found.is_empty() {
                return found;
            }
        }
    }

    /// Makes a member's obstacle the problem of a standby that reports none itself.
    pub(super) async fn add_problem(&mut self, status: &mut MoveStatusResponse) {
        if status.phase() == MovePhase::Following && status.problem.is_empty() {
            let first = self.obstacles().await.into_iter().next();
            status.problem = first.map(|it| it.text).unwrap_or_default();
        }
    }
}

fn finding(member: &Usage) -> Option<Finding> {
    Some(Finding {
        kind: Kind::Obstacle.into(),
        text: format!("member {:x} {}", member.member_id(), obstacle(member)?),
    })
}

fn obstacle(member: &Usage) -> Option<String> {
    if member.metrics.has_room() == Some(false) {
        return Some("has a volume with under 128 MiB, or no inodes, free; make room".to_owned());
    }
    if member.metrics.has_stalled_backend() {
        return Some("has a data volume that does not answer; see `quoinctl status`".to_owned());
    }
    let is_follower = member.status.leader != member.member_id();
    if is_follower && member.metrics.is_set(AUTH_PENDING) {
        let text = "has --root-password-file, which would lock the clients out; enable \
                    authentication at the source, or drop the flag";
        return Some(text.to_owned());
    }
    let percent = (member.quota_percent()).filter(|it| is_follower && *it >= QUOTA_PERCENT_MAX)?;
    Some(format!(
        "uses {percent} % of its quota; raise --quota-backend-bytes, on volumes of three times \
         that size"
    ))
}
