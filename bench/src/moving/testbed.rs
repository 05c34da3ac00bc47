//! Clusters of etcd, and their followers.

use std::time::{Duration, Instant};

use quoin_tests::{cluster::Options, moving};

use crate::{
    Result,
    compare::{deployment::Deployment, security::Security, system::System},
    error::ensure,
    flags::MoveFlags,
    progress::Ticker,
};

const MEMBERS_COUNT: usize = 3;
const POLL_PAUSE: Duration = Duration::from_millis(10);

/// The servers and the flags of a run.
pub(super) struct Testbed<'a> {
    pub(super) flags: &'a MoveFlags,
    pub(super) etcd: System,
    pub(super) quoin: System,
}

impl<'a> Testbed<'a> {
    pub(super) fn new(flags: &'a MoveFlags) -> Result<Self> {
        let etcd = System::etcd(flags.etcd.clone())?;
        let quoin = System::quoin(flags.quoin.clone())?;
        Ok(Self { flags, etcd, quoin })
    }

    /// `count` times `--scale`.
    pub(super) fn scaled(&self, count: u64) -> u64 {
        (count as f64 * self.flags.scale).ceil() as u64
    }

    pub(super) async fn start_etcd(&self) -> Result<Deployment> {
        Deployment::start(&self.etcd, MEMBERS_COUNT, &[]).await
    }

    /// Returns once the follower has seeded itself.
    pub(super) async fn start_follower(&self, etcd: &Deployment) -> Result<Deployment> {
        let options = Options::new(MEMBERS_COUNT).binary(Some(self.quoin.binary.clone()));
        let cluster = moving::start_follower(options, &etcd.cluster.urls()).await?;
        Deployment::of(cluster, Security::Plain).await
    }
}

/// The revision that the first member has applied. A read would wait for the source instead.
pub(super) async fn revision(of: &Deployment) -> Result<i64> {
    Ok(of
        .cluster
        .status(0)
        .await?
        .header
        .unwrap_or_default()
        .revision)
}

/// Waits until the first member has applied `target`, for as long as it advances.
pub(super) async fn wait_revision(of: &Deployment, target: i64) -> Result<()> {
    let (mut reached, mut advanced) = (revision(of).await?, Instant::now());
    let mut ticker = Ticker::new(None, reached.cast_unsigned());
    while reached < target {
        tokio::time::sleep(POLL_PAUSE).await;
        let now = revision(of).await?;
        if now > reached {
            (reached, advanced) = (now, Instant::now());
        }
        ticker.tick(reached.cast_unsigned());
        ensure(advanced.elapsed() < moving::DEADLINE, || {
            format!("the receiving cluster stays at revision {reached} of {target}")
        })?;
    }
    Ok(())
}
