//! An older release leaves a migration or a standby in each phase, and this build goes on with it.
//!
//! The older server needs failpoints, which hold it in the phases that last only a moment.

use std::path::Path;

use quoin_proto::etcdserverpb::{CompactionRequest, PutRequest, RangeRequest};
use quoin_proto::quoinapipb::MovePhase::{
    self, Cutting, Deposed, Following, Open, Returning, Seeding,
};
use quoin_proto::quoinapipb::{MoveRequest, move_request::Verb};

use crate::cluster::{Cluster, Options, refused};
use crate::{Error, Result, binaries, moving, wait};

/// Where the older release leaves the pair.
#[derive(Clone, Copy, Debug)]
pub struct Stop {
    is_from_etcd: bool,
    phase: MovePhase,
    /// The failpoint that holds the follower there.
    point: Option<&'static str>,
}

/// Every phase. At a standby's `Cutting` its primary is fenced; `Deposed` is the primary's phase.
pub fn stops() -> impl Iterator<Item = Stop> {
    let shared = [
        (Seeding, Some("move-before-seeded")),
        (Following, None),
        (Cutting, Some("move-before-open")),
        (Open, None),
    ];
    let of_etcd = shared.into_iter().chain([
        // The older release has lifted the fence here.
        (Open, Some("move-back-before-revision")),
        (Returning, Some("move-back-before-return")),
    ]);
    let of_quoin = shared.into_iter().chain([(Deposed, None)]);
    let stop = |is_from_etcd| {
        move |(phase, point)| Stop {
            is_from_etcd,
            phase,
            point,
        }
    };
    of_etcd.map(stop(true)).chain(of_quoin.map(stop(false)))
}

struct Pair {
    source: Cluster,
    follower: Cluster,
    keys_count: i64,
}

/// Upgrades at `stop`, and then cuts over and back.
///
/// # Errors
/// A step fails, or a key is missing in the end.
pub async fn upgrade_at(stop: Stop, older: &Path, etcd: &Path) -> Result<()> {
    let mut pair = Pair::prepare(if stop.is_from_etcd { etcd } else { older }, older, 3).await?;
    let played = async {
        pair.reach(stop).await?;
        pair.upgrade(stop).await?;
        pair.go_on(stop).await
    };
    let played = Box::pin(played).await;
    played.inspect_err(|_| pair.follower.report())
}

/// A standby follows through its primary's election on the older release, between two runs of this
/// build. It must not take its own outdated note of the primary's epoch for lost writes.
///
/// # Errors
/// The standby halts.
pub async fn roll_standby_back(older: &Path) -> Result<()> {
    let newer = &*binaries::quoin()?;
    let mut pair = Pair::prepare(newer, older, 1).await?;
    for (binary, compacts) in [
        (older, false),
        (newer, false),
        (older, false),
        (newer, true),
    ] {
        pair.follower.kill_all()?;
        pair.source.kill_all()?;
        pair.source.start_all()?;
        pair.source.wait_ready().await?;
        pair.put(false).await?;
        if compacts {
            let request = CompactionRequest {
                revision: pair.keys_count + 1,
                physical: true,
            };
            let compacted = pair.source.kv(0)?.compact(request).await;
            compacted.map_err(refused("a compaction"))?;
        }
        pair.follower.set_binary(binary.to_owned());
        pair.follower.start_all()?;
        pair.check_keys(&pair.follower).await?;
    }
    Ok(())
}

impl Pair {
    async fn prepare(source: &Path, follower: &Path, followers_count: usize) -> Result<Self> {
        let source = Cluster::start(Options::new(1).binary(Some(source.to_owned()))).await?;
        let options = Options::new(followers_count).binary(Some(follower.to_owned()));
        let follower = Cluster::prepare(moving::following(options, &source.urls()))?;
        Ok(Self {
            source,
            follower,
            keys_count: 0,
        })
    }

    async fn reach(&mut self, stop: Stop) -> Result<()> {
        self.put(false).await?;
        let armed = stop
            .point
            .map(|it| ("QUOIN_FAILPOINTS", format!("{it}=pause")));
        for member in 0..self.follower.members_count() {
            self.follower.start_member_with(member, armed.as_slice())?;
        }
        if stop.phase != Seeding {
            moving::wait_phase(&self.follower, Following).await?;
        }
        if matches!(stop.phase, Open | Returning) {
            complete(&self.follower, Verb::Cut).await?;
            self.put(true).await?;
        }
        if stop.phase == Deposed {
            self.source.kill_all()?;
            let request = MoveRequest {
                force: true,
                ..moving::request(Verb::Promote)
            };
            moving::complete(&self.follower, 0, request).await?;
            self.source.start_all()?;
            moving::wait_phase(&self.source, Deposed).await?;
        }
        let Some(point) = stop.point else {
            return Ok(());
        };
        let line = format!("failpoint {point}: ");
        let is_held = || self.follower.logs().iter().any(|it| it.1.contains(&line));
        let act = |verb| complete(&self.follower, verb);
        tokio::select! {
            held = wait::until_true(point, moving::DEADLINE, is_held) => held,
            Err(error) = act(Verb::Cut), if stop.phase == Cutting => Err(error),
            Err(error) = act(Verb::Back), if stop.phase == Returning => Err(error),
        }
    }

    async fn upgrade(&mut self, stop: Stop) -> Result<()> {
        // Member by member, an older leader would end a held phase itself.
        if stop.point.is_some() {
            self.follower.kill_all()?;
        }
        if !stop.is_from_etcd {
            self.source.kill_all()?;
            self.source.set_binary(binaries::quoin()?);
            self.source
                .set_flags(0, &[&format!("--follow={}", self.follower.url(0))])?;
            self.source.start_all()?;
        }
        self.follower.set_binary(binaries::quoin()?);
        for member in self.follower.running() {
            self.follower.terminate(member).await?;
            self.follower.start_member(member)?;
            self.put(stop.phase != Following).await?;
            self.check_keys(&self.follower).await?;
        }
        self.follower.start_all()
    }

    async fn go_on(&mut self, stop: Stop) -> Result<()> {
        if matches!(stop.phase, Seeding | Following | Cutting) {
            self.put(false).await?;
            complete(&self.follower, Verb::Cut).await?;
        }
        self.put(true).await?;
        let is_closed = async || match stop.is_from_etcd {
            true => Ok::<_, Error>(!self.source.status(0).await?.errors.is_empty()),
            false => Ok(moving::status(&self.source, 0).await?.phase() != Open),
        };
        let closed = async || {
            matches!(is_closed().await, Ok(true))
                .then_some(())
                .ok_or("open")
        };
        wait::until("the source to take no writes", moving::DEADLINE, closed).await?;
        if stop.phase != Deposed {
            match stop.is_from_etcd {
                true => complete(&self.follower, Verb::Back).await?,
                false => complete(&self.source, Verb::Cut).await?,
            }
            self.put(false).await?;
            self.check_keys(&self.source).await?;
        }
        self.check_keys(&self.follower).await
    }

    /// Writes a new key.
    async fn put(&mut self, is_at_follower: bool) -> Result<()> {
        self.keys_count += 1;
        let cluster = if is_at_follower {
            &self.follower
        } else {
            &self.source
        };
        let request = PutRequest {
            key: format!("k{}", self.keys_count).into(),
            ..PutRequest::default()
        };
        let mut kv = cluster.kv(0)?;
        let put = async || kv.put(request.clone()).await.map(drop);
        wait::until("a put", moving::DEADLINE, put).await
    }

    async fn check_keys(&self, cluster: &Cluster) -> Result<()> {
        let request = RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            serializable: true,
            ..RangeRequest::default()
        };
        for member in cluster.running() {
            let mut kv = cluster.kv(member)?;
            let has_all = async || match kv.range(request.clone()).await {
                Ok(reply) if reply.get_ref().count == self.keys_count => Ok(()),
                other => Err(format!("{other:?}")),
            };
            wait::until("all keys", moving::DEADLINE, has_all).await?;
        }
        Ok(())
    }
}

/// Repeats the verb, because members may still be starting.
async fn complete(cluster: &Cluster, verb: Verb) -> Result<()> {
    let act = async || {
        moving::complete(cluster, 0, moving::request(verb))
            .await
            .map(drop)
    };
    wait::until(verb.as_str_name(), moving::DEADLINE, act).await
}
