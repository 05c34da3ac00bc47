//! A cluster under load in which points are armed one after the other, and the checks
//! after each: everybody runs and serves, nothing acknowledged is lost, all members
//! hold the same.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use quoin_proto::etcdserverpb::{
    HashKvRequest, RangeRequest, maintenance_client::MaintenanceClient,
};
use quoin_tests::{
    cluster::{Cluster, Options, refused},
    wait,
};

use super::{
    counters::Counters,
    deed::{Case, arm, disarm},
};
use crate::{Error, Result, logs::panics};

/// Bytes of a value: the log gets through its segments.
const VALUE_BYTES: usize = 6 << 10;

/// Small, so that segments are begun, purged and used again all the time.
const SEGMENT_BYTES: u64 = 2 << 20;

/// Checkpoints, purges and snapshots come often; digests are compared often; the
/// listener has a thread of its own, which goes on while a place waits.
pub(super) const FLAGS: [&str; 4] = [
    "--snapshot-count=60",
    "--snapshot-catchup-entries=20",
    "--state-digest-interval=500ms",
    "--rpc-threads=1",
];

/// Puts that must be acknowledged once everybody serves again.
const PUTS_AFTER: i64 = 12;

/// A cluster and its load.
#[derive(Debug)]
pub(super) struct Lab {
    pub(super) cluster: Cluster,
    pub(super) counters: Counters,
    /// Members that are gone for good.
    pub(super) removed: BTreeSet<usize>,
    /// Cases so far: whom the next one meets.
    pub(super) turn: usize,
    opened_at: Instant,
}

/// How a case went.
#[derive(Clone, Copy, Debug)]
pub struct Played {
    /// From arming to the line that says that the place acted.
    pub struck_after: Duration,
    /// From the end of the fault until everybody served.
    pub recovery: Duration,
}

impl Lab {
    /// The members of every lab.
    pub(super) fn options() -> Options {
        Options::new(3)
            .wired()
            .flags(FLAGS)
            .flags([format!("--wal-segment-bytes={SEGMENT_BYTES}")])
    }

    /// Starts members and load.
    pub(super) async fn open(options: Options) -> Result<Self> {
        let cluster = Cluster::start(options).await?;
        let counters = Counters::start(&cluster.urls(), VALUE_BYTES);
        counters.wait_acknowledged(PUTS_AFTER).await?;
        Ok(Self {
            cluster,
            counters,
            removed: BTreeSet::new(),
            turn: 0,
            opened_at: Instant::now(),
        })
    }

    /// Whether it may serve for another case. Its store grows with the load, until a
    /// snapshot of it takes longer than a case waits.
    pub(super) fn is_young(&self) -> bool {
        self.opened_at.elapsed() < AGE_MAX
    }

    /// Members that should run.
    pub(super) fn members(&self) -> Vec<usize> {
        let all = 0..self.cluster.members_count();
        all.filter(|member| !self.removed.contains(member))
            .collect()
    }

    /// The member whose turn it is.
    pub(super) fn next_member(&mut self) -> usize {
        let members = self.members();
        self.turn += 1;
        members
            .get(self.turn % members.len().max(1))
            .copied()
            .unwrap_or(0)
    }

    /// Another member than this one.
    pub(super) fn other(&self, member: usize) -> usize {
        let members = self.members();
        let other = members.iter().find(|other| **other != member);
        other.copied().unwrap_or(member)
    }

    /// Arms a place of a member, and keeps stirring until it has acted.
    pub(super) async fn strike(
        &mut self,
        case: &Case,
        member: usize,
        mut stir: impl AsyncFnMut(&mut Self, usize) -> Result<()>,
    ) -> Result<Duration> {
        let seen = self.proofs(case, member)?;
        arm(&self.cluster, member, case.point.name, case.deed.actions()).await?;
        let began = Instant::now();
        for step in 0_usize.. {
            if self.wait_struck(case, member, seen, STIR_PAUSE).await? {
                break;
            }
            if began.elapsed() > STRIKE_DEADLINE {
                return Err(never(case, began));
            }
            // What is asked of a cluster with a fault may be refused.
            let stirred = tokio::time::timeout(STIR_DEADLINE, stir(&mut *self, step)).await;
            if let Ok(Err(error @ Error::Ended { .. })) = stirred {
                return Err(error);
            }
        }
        let struck_after = began.elapsed();
        disarm(&self.cluster, member, case.point.name).await;
        Ok(struck_after)
    }

    /// Waits for the line that says that the place acted. False if it does not come.
    pub(super) async fn wait_struck(
        &mut self,
        case: &Case,
        member: usize,
        seen: usize,
        limit: Duration,
    ) -> Result<bool> {
        let began = Instant::now();
        while self.proofs(case, member)? <= seen {
            if began.elapsed() > limit {
                return Ok(false);
            }
            tokio::time::sleep(LOOK_PAUSE).await;
        }
        Ok(true)
    }

    /// How often the place of a member has acted since it was started.
    pub(super) fn proofs(&mut self, case: &Case, member: usize) -> Result<usize> {
        let output = self.cluster.process(member)?.output();
        Ok(output.matches(&case.proof()).count())
    }

    /// Starts whoever has ended, waits until everybody serves, and checks.
    pub(super) async fn recover(&mut self, case: &Case, member: usize) -> Result<Duration> {
        if case.ends_process() {
            let process = self.cluster.process(member)?;
            process.wait_ended(wait::DEADLINE).await?;
        }
        self.cluster.wires()?.mend();
        let began = Instant::now();
        self.wait_serving().await?;
        let recovery = began.elapsed();
        self.counters.wait_acknowledged(PUTS_AFTER).await?;
        self.check().await?;
        Ok(recovery)
    }

    /// Waits until every member serves; one that ended is started again.
    pub(super) async fn wait_serving(&mut self) -> Result<()> {
        for member in self.members() {
            let mut starts = 0;
            loop {
                self.start_if_ended(member)?;
                match self.cluster.wait_member_ready(member).await {
                    Err(Error::Ended { .. }) if starts < STARTS_MAX => starts += 1,
                    ready => break ready?,
                }
            }
        }
        Ok(())
    }

    /// Starts a member that has ended.
    pub(super) fn start_if_ended(&mut self, member: usize) -> Result<()> {
        let has_ended = match self.cluster.process(member) {
            Ok(process) => process.ended().is_some(),
            Err(_) => true,
        };
        if has_ended {
            self.cluster.kill(member)?;
            self.cluster.start_member(member)?;
        }
        Ok(())
    }

    /// Counters and hashes of all members.
    pub(super) async fn check(&mut self) -> Result<()> {
        let mut broken = Vec::new();
        for member in self.members() {
            broken.extend(self.counters.broken_promises(&self.cluster, member).await?);
        }
        let revision = self.revision().await?;
        let mut hashes = Vec::new();
        for member in self.members() {
            hashes.push((member, self.hash(member, revision).await?));
        }
        if hashes
            .windows(2)
            .any(|pair| matches!(pair, [one, other] if one.1 != other.1))
        {
            broken.push(format!(
                "members differ at revision {revision}: {hashes:x?}"
            ));
        }
        broken.extend(panics(&self.cluster.logs()));
        if broken.is_empty() {
            return Ok(());
        }
        Err(Error::malformed("members after a fault", broken.join("\n")))
    }

    /// The newest revision, by a linearizable read.
    pub(super) async fn revision(&self) -> Result<i64> {
        let member = self.members().first().copied().unwrap_or(0);
        wait::until("a revision", wait::DEADLINE, async || {
            let mut kv = self.cluster.kv(member).map_err(|error| error.to_string())?;
            let range = RangeRequest {
                key: "r".into(),
                ..RangeRequest::default()
            };
            let reply = kv.range(range).await.map_err(|status| status.to_string())?;
            let header = reply.into_inner().header.ok_or("no header")?;
            Ok::<i64, String>(header.revision)
        })
        .await
    }

    async fn hash(&self, member: usize, revision: i64) -> Result<u32> {
        wait::until("a hash", wait::DEADLINE, async || {
            let channel = self
                .cluster
                .channel(member)
                .map_err(|error| error.to_string())?;
            // It may have to apply what was read of another one.
            let mut client = MaintenanceClient::new(channel);
            // By number, the revision of a compaction has a hash that a restart forgets.
            for asked in [0, revision] {
                let hash = client.hash_kv(HashKvRequest { revision: asked }).await;
                let hash = hash.map_err(|status| refused("HashKV")(status).to_string())?;
                if hash.get_ref().hash_revision == revision {
                    return Ok(hash.get_ref().hash);
                }
            }
            Err("the hash is of another revision".to_owned())
        })
        .await
    }
}

/// The error for a place that nobody came to.
pub(super) fn never(case: &Case, began: Instant) -> Error {
    let waited = began.elapsed();
    Error::Timeout {
        what: format!("somebody to come to {}", case.point.name),
        waited,
        seen: "nobody".to_owned(),
    }
}

/// No case begins in a cluster that is older.
const AGE_MAX: Duration = Duration::from_secs(15);
/// Until a place must have been reached.
pub(super) const STRIKE_DEADLINE: Duration = Duration::from_secs(45);
/// Between two steps that stir.
const STIR_PAUSE: Duration = Duration::from_millis(250);
/// One step that stirs takes no longer.
const STIR_DEADLINE: Duration = Duration::from_secs(8);
/// Between two looks into a log.
const LOOK_PAUSE: Duration = Duration::from_millis(10);
/// An error may end a member again while it starts.
const STARTS_MAX: usize = 2;
