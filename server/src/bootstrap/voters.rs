//! Compares the cluster's voters with this member's readiness and with its `--initial-cluster`.

use std::time::Duration;

use quoin_base::config::{ClusterState, InitialMember, ServerConfig};
use quoin_base::task_set::TaskSet;
use quoin_proto::etcdserverpb::Member;
use quoin_raft::Quorums;

use crate::service::Context;

/// The leader promotes a member within a heartbeat interval of its catching up.
const VOTE_CHECK_INTERVAL: Duration = Duration::from_millis(10);
const LIST_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const EQUAL_CHECKS_COUNT: u64 = 2;

/// Whether this member is no learner, and yet does not count for the quorum.
pub(super) fn lacks_vote(context: &Context) -> bool {
    let applied = context.backend.read().membership();
    let quorums = applied.and_then(|encoded| Quorums::decode(&encoded).ok());
    let votes = |it: Quorums| counts(context.header.member_id, &it.voters);
    !context.node.is_learner() && !quorums.is_some_and(votes)
}

/// A joint configuration needs a majority of the old voters too, where a new member is no help.
fn counts(member_id: u64, configuration: &[Vec<u64>]) -> bool {
    configuration
        .iter()
        .all(|voters| voters.contains(&member_id))
}

/// Holds a new member back, because a rollout stops the next member once this one serves.
pub(super) async fn wait_for_vote(context: &Context) {
    if lacks_vote(context) {
        tracing::info!("caught up; clients wait until the leader has made this member a voter");
    }
    while lacks_vote(context) {
        tokio::time::sleep(VOTE_CHECK_INTERVAL).await;
    }
}

/// Warns whenever the flags would bootstrap a second cluster after the loss of this member's disk.
pub(super) fn spawn_list_check(config: &ServerConfig, context: &Context, tasks: &TaskSet) {
    // An unmanaged member asks any other listed member whether it has run before.
    let is_alone = config.initial_cluster.len() == 1 && !config.discovers();
    let may_found = config.initial_cluster_state == ClusterState::New;
    let is_managed = config.extended().manages_membership;
    if is_managed || is_alone && may_found {
        let check = check_list(config.initial_cluster.clone(), is_managed, context.clone());
        tasks.spawn_until_stopped("member list check", check);
    }
}

async fn check_list(listed: Vec<InitialMember>, is_managed: bool, context: Context) {
    let is_listed = |member: &Member| {
        let mut urls = listed.iter().flat_map(InitialMember::peer_url_texts);
        member.id == context.header.member_id
            || listed.iter().any(|it| it.name == member.name)
            || urls.any(|url| member.peer_urls.contains(&url))
    };
    let (mut reported, mut last_former, mut equal_count) = (String::new(), String::new(), 0);
    loop {
        tokio::time::sleep(LIST_CHECK_INTERVAL).await;
        let membership = context.node.membership();
        let former = strangers(if is_managed { &listed } else { &[] }, &membership);
        let former = Vec::from_iter(former.iter().map(|it| it.name.as_str())).join(",");
        let mut members = context.cluster.members(membership);
        // A member that is being replaced is missing for a moment.
        equal_count = if former == last_former {
            equal_count + 1
        } else {
            0
        };
        if !former.is_empty() && equal_count == EQUAL_CHECKS_COUNT {
            tracing::warn!(
                former,
                "--initial-cluster names hosts that are no members; unless they are to join, \
                 correct all lists, or after the loss of all disks the others wait for them"
            );
        }
        last_former = former;
        members.retain(|it| !it.is_learner && !it.name.is_empty() && !is_listed(it));
        let entries = members
            .iter()
            .flat_map(|it| it.peer_urls.iter().map(|url| format!("{}={url}", it.name)));
        let missing = Vec::from_iter(entries).join(",");
        if !missing.is_empty() && missing != reported {
            tracing::warn!(
                missing,
                "--initial-cluster lacks voters; add them before the next start, or after the loss \
                 of its disk this member cannot rejoin them, and may bootstrap a second cluster"
            );
        }
        reported = missing;
    }
}

/// The hosts in `listed` whose URLs none of `members` has.
pub(super) fn strangers<'a>(
    listed: &'a [InitialMember],
    members: &[quoin_raft::Member],
) -> Vec<&'a InitialMember> {
    let is_stranger = |host: &&InitialMember| {
        let urls = host.peer_url_texts();
        let mut known = members.iter().flat_map(|it| &it.peer_urls);
        !known.any(|url| urls.contains(url))
    };
    listed.iter().filter(is_stranger).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_new_voter_counts_only_after_the_joint_configuration() {
        let joint = [vec![1, 2], vec![1, 2, 3]];
        assert!(super::counts(2, &joint) && !super::counts(3, &joint));
        assert!(super::counts(3, &joint[1..]));
    }
}
