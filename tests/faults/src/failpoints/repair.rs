//! A member whose state differs: a planted bug has it count one revision twice.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use quoin_proto::etcdserverpb::RangeRequest;
use quoin_tests::{binaries, cluster::is_quarantine, wait};
use tonic::Status;

use super::{
    deed::{Case, arm},
    lab::{Lab, Played, STRIKE_DEADLINE, never},
    stirs,
};
use crate::{Error, Result};

/// What makes the state of one member differ.
const PLANT: &str = "mvcc-revision-counted-twice";

/// Plays a case of a quarantine or of its end.
pub(super) async fn repair(lab: &mut Lab, case: &Case) -> Result<Played> {
    let member = lab.next_member();
    stirs::lead(lab, lab.other(member)).await?;
    let id = lab.cluster.member_id(lab.other(member), member).await?;
    let began = Instant::now();
    let is_of_begin = case.point.name == "agreement-quarantine-before-write";
    if is_of_begin {
        arm(&lab.cluster, member, case.point.name, case.deed.actions()).await?;
    }
    arm(&lab.cluster, member, PLANT, "1*on").await?;
    if !is_of_begin {
        wait_quarantined(lab, member).await?;
        arm(&lab.cluster, member, case.point.name, case.deed.actions()).await?;
    }
    while !lab.wait_struck(case, member, 0, LOOK).await? {
        if began.elapsed() > STRIKE_DEADLINE {
            return Err(never(case, began));
        }
        if !is_of_begin {
            // What comes of it is what the point decides.
            let _ = run_repair(lab, id).await;
        }
    }
    let struck_after = began.elapsed();
    if case.deed == super::deed::Deed::Kill {
        let process = lab.cluster.process(member)?;
        process.wait_ended(wait::DEADLINE).await?;
    }
    let healed = Instant::now();
    wait::until("a repaired member", REPAIR_DEADLINE, async || {
        lab.start_if_ended(member)
            .map_err(|error| error.to_string())?;
        match local_read(lab, member).await {
            Ok(()) => Ok(()),
            Err(status) if is_quarantine(&status) => {
                run_repair(lab, id).await.and(Err("repaired".to_owned()))
            }
            Err(status) => Err(status.to_string()),
        }
    })
    .await?;
    let recovery = healed.elapsed();
    // It may have been told of a difference that is only being found.
    lab.counters.wait_acknowledged(1).await?;
    settle(lab, member, id).await?;
    lab.check().await?;
    Ok(Played {
        struck_after,
        recovery,
    })
}

/// Until the member was compared with the others, and repaired if it still differs.
async fn settle(lab: &mut Lab, member: usize, id: u64) -> Result<()> {
    let began = Instant::now();
    while began.elapsed() < COMPARED_TWICE {
        let read = local_read(lab, member).await;
        if read.is_err_and(|status| is_quarantine(&status)) {
            run_repair(lab, id)
                .await
                .map_err(|text| Error::malformed("repair", text))?;
        }
        lab.counters.wait_acknowledged(1).await?;
    }
    lab.wait_serving().await
}

async fn wait_quarantined(lab: &Lab, member: usize) -> Result<()> {
    wait::until("a quarantine", wait::DEADLINE, async || {
        match local_read(lab, member).await {
            Err(status) if is_quarantine(&status) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

async fn local_read(lab: &Lab, member: usize) -> std::result::Result<(), Status> {
    let request = RangeRequest {
        key: "r".into(),
        serializable: true,
        ..RangeRequest::default()
    };
    let kv = lab.cluster.kv(member);
    let mut kv = kv.map_err(|error| Status::internal(error.to_string()))?;
    let reply = kv.range(request).await;
    reply.map(drop)
}

/// `quoinctl member repair`; what it complains of.
async fn run_repair(lab: &Lab, id: u64) -> std::result::Result<(), String> {
    let binary = binaries::quoinctl().map_err(|error| error.to_string())?;
    let mut command = tokio::process::Command::new(binary);
    let endpoints = format!("--endpoints={}", lab.cluster.urls().join(","));
    command.args([&endpoints, "member", "repair", &format!("{id:x}")]);
    let running = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(REPAIR_DEADLINE, running).await;
    let output = output.map_err(|_| "no end of repair".to_owned())?;
    let output = output.map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    output.status.success().then_some(()).ok_or(text)
}

/// Between two attempts to repair.
const LOOK: Duration = Duration::from_millis(200);
/// Until a repair must be through.
const REPAIR_DEADLINE: Duration = Duration::from_secs(30);
/// Digests are compared every half second.
const COMPARED_TWICE: Duration = Duration::from_millis(1500);
