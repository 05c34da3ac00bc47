//! Members that come and go while a point waits for them.

use std::time::{Duration, Instant};

use quoin_proto::etcdserverpb::MemberRemoveRequest;
use quoin_tests::{cluster::refused, wait};

use super::{
    deed::{Case, arm, disarm},
    lab::{Lab, Played, STRIKE_DEADLINE, never},
};
use crate::{Error, Result};

/// Plays a case of a membership that changes.
pub(super) async fn membership(lab: &mut Lab, case: &Case) -> Result<Played> {
    let struck_after = match case.point.name {
        "raft-leave-before-stop" => leave(lab, case).await?,
        name => {
            let leader = lab.cluster.wait_leader().await?;
            let member = if name.starts_with("raft-membership-") {
                leader
            } else {
                lab.next_member()
            };
            change(lab, case, member).await?
        }
    };
    // Somebody else may lead now; whoever was struck is among those that are started.
    let members = lab.members();
    for member in members {
        lab.start_if_ended(member)?;
    }
    lab.wait_serving().await?;
    remove_others(lab).await?;
    let member = lab.members().first().copied().unwrap_or(0);
    let alive = Case {
        deed: super::deed::Deed::Delay,
        ..*case
    };
    let recovery = lab.recover(&alive, member).await?;
    Ok(Played {
        struck_after,
        recovery,
    })
}

/// Adds and removes members until the point of `member` has acted.
async fn change(lab: &mut Lab, case: &Case, member: usize) -> Result<Duration> {
    let seen = lab.proofs(case, member)?;
    let began = Instant::now();
    arm(&lab.cluster, member, case.point.name, case.deed.actions()).await?;
    let through = lab.other(member);
    while began.elapsed() < STRIKE_DEADLINE {
        // Refused or not: the next round looks at what there is.
        let changed = tokio::time::timeout(CHANGE_DEADLINE, add_and_remove(lab, through)).await;
        if lab.wait_struck(case, member, seen, Duration::ZERO).await? {
            disarm(&lab.cluster, member, case.point.name).await;
            return Ok(began.elapsed());
        }
        if let Ok(Err(error @ Error::Ended { .. })) = changed {
            return Err(error);
        }
    }
    Err(never(case, began))
}

async fn add_and_remove(lab: &mut Lab, through: usize) -> Result<()> {
    let expected = lab.cluster.members_count();
    // Not one that the checks are about, whatever becomes of it.
    lab.removed.insert(expected);
    let added = lab.cluster.add_member(through, true).await?;
    lab.cluster.remove_member(through, added).await?;
    Ok(())
}

/// A member with the point armed is removed, and acts as it leaves.
async fn leave(lab: &mut Lab, case: &Case) -> Result<Duration> {
    let through = lab.next_member();
    let began = Instant::now();
    lab.removed.insert(lab.cluster.members_count());
    let added = lab.cluster.add_member(through, false).await?;
    let armed = (quoin_failpoint::VARIABLE, case.variable());
    lab.cluster.start_member_with(added, &[armed])?;
    let index = lab.cluster.status(through).await?.raft_applied_index;
    lab.cluster.wait_applied(added, index).await?;
    lab.cluster.remove_member(through, added).await?;
    if !lab.wait_struck(case, added, 0, STRIKE_DEADLINE).await? {
        return Err(never(case, began));
    }
    let struck_after = began.elapsed();
    let process = lab.cluster.process(added)?;
    process.wait_ended(wait::DEADLINE).await?;
    // It does not come back.
    lab.cluster.kill(added)?;
    lab.cluster.start_member(added)?;
    let process = lab.cluster.process(added)?;
    let status = process.wait_ended(wait::DEADLINE).await?;
    let output = process.output();
    lab.cluster.kill(added)?;
    if status.success() && output.contains("permanently removed") {
        return Ok(struck_after);
    }
    Err(Error::malformed(
        "a removed member",
        format!("ended with {status}"),
    ))
}

/// Removes whoever is not one of the members that the checks are about.
async fn remove_others(lab: &mut Lab) -> Result<()> {
    let through = lab.members().first().copied().unwrap_or(0);
    let mut own = Vec::new();
    for member in lab.members() {
        own.push(lab.cluster.member(member)?.peer_url());
    }
    for member in lab.cluster.members(through).await? {
        if own.iter().any(|url| member.peer_urls.contains(url)) {
            continue;
        }
        let request = MemberRemoveRequest { id: member.id };
        let removed = wait::until("a member to be removed", wait::DEADLINE, async || {
            let mut client = lab
                .cluster
                .cluster(through)
                .map_err(|error| error.to_string())?;
            let reply = client
                .member_remove(request)
                .await
                .map_err(refused("remove"));
            reply.map(drop).map_err(|error| error.to_string())
        });
        removed.await?;
    }
    Ok(())
}

/// Longest change of a membership.
const CHANGE_DEADLINE: Duration = Duration::from_secs(15);
