//! Where each point is met: what has to happen for a process to come to it.

use std::time::{Duration, Instant};

use quoin_tests::wait;

use super::{
    alone::OwnCluster,
    deed::{Case, Deed},
    lab::{Lab, Played, STRIKE_DEADLINE, never},
    stirs,
};
use crate::Result;

/// A situation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scene {
    /// Three members under load, with compactions, leases, elections, defragmentation.
    Steady,
    /// One of three is started.
    Start,
    /// One of three is asked to end.
    Stop,
    /// One of three was away for so long that it needs a snapshot; met on who sends it.
    Sender,
    /// The same, met on who receives it.
    Receiver,
    /// A member is added and removed again.
    Membership,
    /// A member starts for the first time.
    Founding,
    /// A member of three goes on alone.
    Force,
    /// A directory is made from a snapshot file.
    Offline,
    /// A member whose state differs is found and repaired.
    Repair,
    /// A member starts on the directory of a killed etcd.
    Adoption,
    /// A member with plain data starts with a key for the first time.
    Encryption,
    /// The leader of three uploads to an archive and expires its objects.
    Archive,
    /// A live move, which needs two clusters and is left to `faults move`.
    Move,
}

/// The points that are not met in [`Scene::Steady`], by the beginning of their names.
const SCENES: [(&str, Scene); 31] = [
    ("move-", Scene::Move),
    ("archive-", Scene::Archive),
    ("wal-open-", Scene::Start),
    ("wal-close-", Scene::Stop),
    ("wal-extend-", Scene::Founding),
    ("raft-agree-", Scene::Start),
    ("raft-read-", Scene::Start),
    ("raft-force-", Scene::Force),
    ("raft-behind-", Scene::Offline),
    ("raft-snapshot-before-install", Scene::Receiver),
    ("raft-snapshot-after-install", Scene::Receiver),
    ("raft-snapshot-", Scene::Sender),
    ("raft-receive-", Scene::Receiver),
    ("raft-repair-", Scene::Repair),
    ("raft-membership-", Scene::Membership),
    ("raft-leave-", Scene::Membership),
    ("backend-engine-before-open", Scene::Start),
    ("backend-open-", Scene::Start),
    ("backend-export-", Scene::Sender),
    ("backend-stage-", Scene::Receiver),
    ("backend-install-", Scene::Receiver),
    ("apply-membership-", Scene::Membership),
    ("apply-removal-", Scene::Membership),
    ("apply-install-", Scene::Receiver),
    ("bootstrap-identity-", Scene::Founding),
    ("base-file-", Scene::Founding),
    ("agreement-quarantine-", Scene::Repair),
    ("bootstrap-encrypt-", Scene::Encryption),
    ("raft-rewrite-", Scene::Encryption),
    ("offline-adopt-", Scene::Adoption),
    ("offline-", Scene::Offline),
];

/// Where a point is met.
#[must_use]
pub fn scene_of(name: &str) -> Scene {
    let found = SCENES.iter().find(|(start, _)| name.starts_with(start));
    found.map_or(Scene::Steady, |(_, scene)| *scene)
}

/// Points that a member comes to at its start only after a crash at another one.
const PRELUDES: [(&str, &str); 2] = [
    ("wal-open-before-remove", "wal-prepare-before-rename"),
    ("raft-agree-before-purge", "raft-snapshot-after-install"),
];

/// Plays a case whose scene makes a cluster of its own, which it leaves in `own`; `None` if the
/// scene needs the lab.
pub(super) async fn play_alone(own: &mut OwnCluster, case: &Case) -> Option<Result<Played>> {
    Some(match scene_of(case.point.name) {
        Scene::Founding => super::alone::founding(own, case).await,
        Scene::Force => super::alone::force(own, case).await,
        Scene::Offline => super::alone::offline(own, case).await,
        Scene::Adoption => super::conversion::adoption(own, case).await,
        Scene::Encryption => super::conversion::encryption(own, case).await,
        Scene::Archive => super::archiving::archive(own, case).await,
        _ => return None,
    })
}

/// Plays a case on the three members of the lab.
pub(super) async fn play(lab: &mut Lab, case: &Case) -> Result<Played> {
    match scene_of(case.point.name) {
        Scene::Steady => steady(lab, case).await,
        Scene::Start => start(lab, case).await,
        Scene::Stop => stop(lab, case).await,
        Scene::Sender => sender(lab, case).await,
        Scene::Receiver => receiver(lab, case).await,
        Scene::Membership => super::churn::membership(lab, case).await,
        Scene::Repair => super::repair::repair(lab, case).await,
        scene => unreachable!("{scene:?} is played without the lab"),
    }
}

async fn steady(lab: &mut Lab, case: &Case) -> Result<Played> {
    let member = lab.next_member();
    let struck_after = strike_steadily(lab, case, member).await?;
    let recovery = lab.recover(case, member).await?;
    Ok(Played {
        struck_after,
        recovery,
    })
}

async fn strike_steadily(lab: &mut Lab, case: &Case, member: usize) -> Result<Duration> {
    let stir = async |lab: &mut Lab, number| stirs::step(lab, member, number).await;
    lab.strike(case, member, stir).await
}

async fn start(lab: &mut Lab, case: &Case) -> Result<Played> {
    let member = lab.next_member();
    // A start has a state to open only after the first checkpoint.
    let current = lab
        .cluster
        .member(member)?
        .data
        .join("member/backend/CURRENT");
    wait::until_true("a checkpoint", wait::DEADLINE, || current.exists()).await?;
    let prelude = PRELUDES.iter().find(|(point, _)| *point == case.point.name);
    if let Some((point, _)) = prelude.and_then(|(_, before)| quoin_failpoint::find(before)) {
        let before = Case {
            point,
            deed: Deed::Kill,
        };
        if scene_of(point.name) == Scene::Receiver {
            strike_receiver(lab, &before, member).await?;
        } else {
            strike_steadily(lab, &before, member).await?;
        }
        let process = lab.cluster.process(member)?;
        process.wait_ended(wait::DEADLINE).await?;
    }
    lab.cluster.kill(member)?;
    let began = Instant::now();
    start_armed(lab, case, member)?;
    if !lab.wait_struck(case, member, 0, STRIKE_DEADLINE).await? {
        return Err(never(case, began));
    }
    let struck_after = began.elapsed();
    let recovery = lab.recover(case, member).await?;
    Ok(Played {
        struck_after,
        recovery,
    })
}

async fn stop(lab: &mut Lab, case: &Case) -> Result<Played> {
    let member = lab.next_member();
    let began = Instant::now();
    super::deed::arm(&lab.cluster, member, case.point.name, case.deed.actions()).await?;
    lab.cluster.process(member)?.terminate()?;
    if !lab.wait_struck(case, member, 0, STRIKE_DEADLINE).await? {
        return Err(never(case, began));
    }
    let struck_after = began.elapsed();
    let process = lab.cluster.process(member)?;
    process.wait_ended(wait::DEADLINE).await?;
    let recovery = lab.recover(case, member).await?;
    Ok(Played {
        struck_after,
        recovery,
    })
}

/// Starts a member with the point armed from the beginning.
fn start_armed(lab: &mut Lab, case: &Case, member: usize) -> Result<()> {
    let armed = (quoin_failpoint::VARIABLE, case.variable());
    lab.cluster.start_member_with(member, &[armed])
}

async fn sender(lab: &mut Lab, case: &Case) -> Result<Played> {
    let away = lab.next_member();
    let began = Instant::now();
    for _ in 0..ATTEMPTS {
        fall_behind(lab, away).await?;
        let leader = lab.cluster.wait_leader().await?;
        let seen = lab.proofs(case, leader)?;
        super::deed::arm(&lab.cluster, leader, case.point.name, case.deed.actions()).await?;
        lab.cluster.start_member(away)?;
        if lab
            .wait_struck(case, leader, seen, TRANSFER_DEADLINE)
            .await?
        {
            super::deed::disarm(&lab.cluster, leader, case.point.name).await;
            let struck_after = began.elapsed();
            let recovery = lab.recover(case, leader).await?;
            return Ok(Played {
                struck_after,
                recovery,
            });
        }
        super::deed::disarm(&lab.cluster, leader, case.point.name).await;
        lab.wait_serving().await?;
    }
    Err(never(case, began))
}

async fn receiver(lab: &mut Lab, case: &Case) -> Result<Played> {
    let away = lab.next_member();
    let struck_after = strike_receiver(lab, case, away).await?;
    let recovery = lab.recover(case, away).await?;
    Ok(Played {
        struck_after,
        recovery,
    })
}

async fn strike_receiver(lab: &mut Lab, case: &Case, away: usize) -> Result<Duration> {
    let began = Instant::now();
    for _ in 0..ATTEMPTS {
        fall_behind(lab, away).await?;
        start_armed(lab, case, away)?;
        if lab.wait_struck(case, away, 0, TRANSFER_DEADLINE).await? {
            return Ok(began.elapsed());
        }
    }
    Err(never(case, began))
}

/// Kills a member and waits until the others have purged what it lacks.
async fn fall_behind(lab: &mut Lab, away: usize) -> Result<()> {
    lab.cluster.kill(away)?;
    let leader = lab.cluster.wait_leader().await?;
    let from = lab.cluster.status(leader).await?.raft_applied_index;
    lab.cluster.wait_applied(leader, from + ENTRIES_AWAY).await
}

/// Entries after which no log leads on from where a member was: several checkpoints.
const ENTRIES_AWAY: u64 = 250;
/// A snapshot may not be needed at once.
const ATTEMPTS: usize = 3;
/// From its start until a member needs a snapshot and somebody sends it.
const TRANSFER_DEADLINE: Duration = Duration::from_secs(30);
