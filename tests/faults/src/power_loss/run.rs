//! One recorded run of real members: load, compactions, moves of the state, kills at
//! exact calls, restarts, followers that are away until they need a snapshot.

use std::{path::Path, time::Duration};

use quoin_proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, maintenance_client::MaintenanceClient,
};
use quoin_tests::{
    cluster::{Cluster, Options},
    interpose::trace::{Record, Records},
    wait,
};

use super::{load::Load, truth::Truth};
use crate::{Error, Result, simulation::random::Random};

/// What is run.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) engine: String,
    pub(super) members_count: usize,
    /// Members run with a key file.
    pub(super) encrypted: bool,
    /// Further flags.
    pub(super) flags: Vec<String>,
    /// Things that happen beside the load.
    pub(super) steps_count: u64,
}

/// What came of it. The members have ended.
#[derive(Debug)]
pub(super) struct Run {
    /// Holds the folder, and starts members again.
    pub(super) cluster: Cluster,
    pub(super) records: Vec<Record>,
    pub(super) truth: Truth,
}

impl Run {
    /// Carries out a plan below `place`, a directory in memory.
    ///
    /// # Errors
    /// Members do not do what they must; the run is of no use then.
    pub(super) async fn record(plan: &Plan, place: &Path) -> Result<Self> {
        let mut random = Random::new(plan.seed);
        let options = Options {
            encrypted: plan.encrypted,
            ..Options::new(plan.members_count)
        };
        let options = options
            .recorded()
            .place(place)
            .flags(FLAGS)
            .flags([format!("--backend-engine={}", plan.engine)])
            .flags(&plan.flags)
            // sled runs `sync`, which would hide what it forgets to sync itself.
            .variable("PATH", "/nonexistent");
        let mut cluster = Cluster::start(options).await?;
        let load = Load::start(&cluster, &mut random)?;
        for _ in 0..plan.steps_count {
            let count = usize::try_from(random.between(10, 50)).unwrap_or(10);
            load.wait_acknowledged(count).await?;
            step(&mut cluster, &load, &mut random).await?;
        }
        load.wait_acknowledged(10).await?;
        let truth = load.stop().await?;
        for position in 0..plan.members_count {
            cluster.terminate(position).await?;
        }
        let trace = cluster
            .recorder()
            .map(|recorder| recorder.path().to_owned());
        let trace = trace.ok_or_else(|| Error::malformed("cluster", "is not recorded"))?;
        let records = Records::open(&trace)?.collect::<Result<_>>()?;
        cluster.stop_recording();
        Ok(Self {
            cluster,
            records,
            truth,
        })
    }
}

async fn step(cluster: &mut Cluster, load: &Load, random: &mut Random) -> Result<()> {
    let members_count = cluster.members_count();
    let member = usize::try_from(random.below(members_count as u64)).unwrap_or(0);
    match random.below(8) {
        0 | 1 => compact(cluster, load, random).await,
        2 => {
            let mut client = MaintenanceClient::new(cluster.channel(member)?);
            // Another member may be on its way; it is tried again often enough.
            let _moved = client.defragment(DefragmentRequest {}).await;
        }
        3..6 => {
            let calls_count = random.between(1, 60);
            cluster.control(member)?.kill_after(calls_count)?;
            let process = cluster.process(member)?;
            let ended = process.wait_ended(KILL_WAIT).await;
            if process.has_panicked() {
                return Err(process.ended_error());
            }
            cluster.control(member)?.kill_after(0)?;
            if ended.is_err() {
                // Nothing more was written than that.
                cluster.terminate(member).await?;
            }
            cluster.kill(member)?;
            if members_count > 1 {
                load.wait_acknowledged(80).await?;
                compact(cluster, load, random).await;
            }
            cluster.start_member(member)?;
            cluster.wait_ready().await?;
        }
        6 => {
            cluster.terminate(member).await?;
            cluster.start_member(member)?;
            cluster.wait_ready().await?;
        }
        _ => {
            let delay = Duration::from_millis(random.below(4));
            cluster.control(member)?.delay_syncs(delay)?;
        }
    }
    Ok(())
}

async fn compact(cluster: &Cluster, load: &Load, random: &mut Random) {
    let revision = load.watched() - i64::try_from(random.below(30)).unwrap_or(0);
    let request = CompactionRequest {
        revision,
        physical: false,
    };
    for position in 0..cluster.members_count() {
        let Ok(mut client) = cluster.kv(position) else {
            continue;
        };
        let compacted = client.compact(request);
        if let Ok(Ok(_)) = tokio::time::timeout(wait::DEADLINE, compacted).await {
            return;
        }
    }
}

/// Everything small, so that much happens in little time.
const FLAGS: [&str; 6] = [
    "--snapshot-count=40",
    "--snapshot-catchup-entries=10",
    "--wal-segment-bytes=65536",
    "--backend-hot-bytes=60000",
    "--backend-cache-bytes=1000000",
    "--state-digest-interval=1s",
];
/// How long a member may take to come to the call behind which it is killed.
const KILL_WAIT: Duration = Duration::from_secs(5);
