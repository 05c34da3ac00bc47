//! Clusters with and without an archive, and the checks that an archive has kept up.

use std::time::Duration;

use quoin_tests::{
    cluster::{Cluster, Options},
    wait,
};
use tempfile::TempDir;

use crate::{
    Error, Result,
    compare::{costs::cpu_seconds, deployment::Deployment, security::Security, system::System},
    error::ensure,
    flags::ArchiveFlags,
    ready, scrape,
};

/// A cluster is at rest when it uses less than this share of a processor for this long.
const REST: (f64, Duration) = (0.1, Duration::from_millis(500));

/// Time between two scrapes, each of which costs the leader CPU.
const SCRAPE_PAUSE: Duration = Duration::from_secs(1);

/// The server and the flags of a run.
pub(super) struct Testbed<'a> {
    pub(super) flags: &'a ArchiveFlags,
    pub(super) system: System,
}

/// The place of one cluster's archive. It must outlive the cluster.
pub(super) struct Archive {
    pub(super) url: String,
    /// Holds the objects, unless `--url` is given.
    pub(super) folder: TempDir,
}

impl<'a> Testbed<'a> {
    pub(super) fn new(flags: &'a ArchiveFlags) -> Result<Self> {
        let system = System::quoin(flags.quoin.clone())?;
        Ok(Self { flags, system })
    }

    /// `count` times `--scale`.
    pub(super) fn scaled(&self, count: u64) -> u64 {
        (count as f64 * self.flags.scale).ceil() as u64
    }

    /// A new directory, or a new prefix below `--url`.
    pub(super) fn archive(&self) -> Result<Archive> {
        let folder = TempDir::with_prefix("quoin-bench-").map_err(Error::io("temporary folder"))?;
        let url = match self.flags.url.as_ref().map(ToString::to_string) {
            None => format!("file://{}", folder.path().display()),
            Some(url) => {
                let (path, options) = url.split_at(url.find('?').unwrap_or(url.len()));
                let name = folder.path().file_name().unwrap_or_default().display();
                format!("{}/{name}{options}", path.trim_end_matches('/'))
            }
        };
        Ok(Archive { url, folder })
    }

    /// Starts a cluster, and waits for its first base if it has an archive.
    pub(super) async fn start(
        &self,
        options: Options,
        archive: Option<&Archive>,
    ) -> Result<Deployment> {
        let flag = archive.map(|archive| format!("--archive={}", archive.url));
        let options = options.flags(flag).binary(Some(self.system.binary.clone()));
        let cluster = Deployment::of(Cluster::start(options).await?, Security::Plain).await?;
        if archive.is_some() {
            wait_archived(&cluster).await?;
        }
        Ok(cluster)
    }
}

/// Waits until the archive has every change. A gap or a failed upload is an error.
pub(super) async fn wait_archived(cluster: &Deployment) -> Result<()> {
    let leader = cluster.endpoints[0];
    let revision = ready::revision(leader).await? as f64;
    let caught_up = wait::until("the archive to catch up", wait::DEADLINE, async || {
        tokio::time::sleep(SCRAPE_PAUSE).await;
        let page = scrape::metrics(leader).await?;
        let found = ["revision", "lag_seconds", "gaps_total", "failures_total"]
            .map(|name| (name, scrape::value(&page, &format!("quoin_archive_{name}"))));
        let is_complete = found.map(|(_, value)| value) == [revision, 0.0, 0.0, 0.0].map(Some);
        ensure(is_complete, || {
            format!("at revision {revision}, the archive has {found:?}")
        })
    });
    Ok(caught_up.await?)
}

/// Waits until background work has ended, so that it does not disturb the next measurement.
pub(super) async fn wait_at_rest(clusters: &[Deployment]) -> Result<()> {
    let (share_max, time) = REST;
    let at_rest = wait::until("the members to rest", wait::DEADLINE, async || {
        let before = cpu_seconds(clusters)?;
        tokio::time::sleep(time).await;
        let mut pairs = cpu_seconds(clusters)?.into_iter().zip(before);
        let is_idle = pairs.all(|(after, before)| after - before < share_max * time.as_secs_f64());
        ensure(is_idle, || "they still use CPU".to_owned())
    });
    Ok(at_rest.await?)
}

/// The sum of the counter `quoin_archive_{name}_total` over the members.
pub(super) async fn total(cluster: &Deployment, name: &str) -> Result<f64> {
    let (name, mut sum) = (format!("quoin_archive_{name}_total"), 0.0);
    for member in &cluster.endpoints {
        let value = scrape::value(&scrape::metrics(*member).await?, &name);
        sum += value.ok_or_else(|| Error::Check(format!("{member} does not export {name}")))?;
    }
    Ok(sum)
}
