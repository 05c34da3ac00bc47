//! Kills leaders under load, destroys all members and their disks, restores, and compares.

use std::time::{Duration, Instant};

use quoin_proto::etcdserverpb::{
    AuthUserListRequest, HashKvRequest, LeaseTimeToLiveRequest, auth_client::AuthClient,
    maintenance_client::MaintenanceClient,
};
use rand::seq::IndexedRandom;
use serde_json::Value;

use super::load::{LEASE_TTL, Load, Step};
use crate::clients::http;
use crate::cluster::{Cluster, Options, refused};
use crate::error::{Error, Result};
use crate::system::{binaries, wait};

/// Every write that was acknowledged this long before the disaster must come back.
const LOSS_MAX: Duration = Duration::from_secs(15);

/// Revisions compared in the restored cluster, and again in extracts from before compactions.
const HASHES_COUNT: usize = 20;

/// The settings of one run.
#[derive(Clone, Debug)]
pub struct Disaster {
    /// The archive, which must be empty.
    pub url: String,
    /// The members, without `--archive`. `quoinctl` gets their variables and their key.
    pub options: Options,
}

impl Disaster {
    /// Runs the scenario, and returns a line of figures. `midway` is awaited under load.
    ///
    /// # Errors
    /// A step failed, or the restored cluster differs from the lost one.
    pub async fn run(&self, midway: impl Future<Output = Result<()>>) -> Result<String> {
        let options = self
            .options
            .clone()
            .flags([format!("--archive={}", self.url)]);
        let mut cluster = Cluster::start(options).await?;
        // Revisions from before the first base cannot be extracted.
        let port = cluster.member(0)?.client_port;
        wait::until(
            "the first base",
            wait::DEADLINE,
            async || match http::metric(port, "quoin_archive_revision").await {
                Ok(revision) if revision > 0.0 => Ok(()),
                other => Err(format!("{other:?}")),
            },
        )
        .await?;
        let members = (0..cluster.members_count()).map(|member| cluster.channel(member));
        let (members, load) = (members.collect::<Result<_>>()?, Load::default());
        let destroyed = tokio::select! {
            () = load.run(members) => return Err(differs("the load has no member")),
            destroyed = destroy(&mut cluster, &load, midway) => destroyed?,
        };
        let steps = load.steps.into_inner();
        let owed = &steps[..steps.partition_point(|it| it.acknowledged + LOSS_MAX < destroyed)];

        self.quoinctl(&cluster, &["archive", "verify", &self.url])
            .await?;
        self.check_extracts(&cluster, owed).await?;
        for member in 0..cluster.members_count() {
            let flags = cluster.founding_flags(member)?;
            let mut arguments = vec!["snapshot", "restore", &self.url];
            arguments.extend(flags.iter().map(String::as_str));
            self.quoinctl(&cluster, &arguments).await?;
        }
        cluster.start_all()?;
        cluster.wait_ready().await?;
        check_writes(&cluster, owed).await?;
        check_hashes(&cluster, owed).await?;

        let revision = cluster.status(0).await?.header.unwrap_or_default().revision;
        let lost = steps.iter().find(|step| step.hash.hash_revision > revision);
        let loss = lost.map_or(Duration::ZERO, |step| destroyed - step.acknowledged);
        Ok(format!(
            "restored revision {revision}; the oldest lost write was {loss:.1?} old"
        ))
    }

    /// Compares HashKV at revisions that the cluster has mostly compacted since.
    async fn check_extracts(&self, cluster: &Cluster, owed: &[Step]) -> Result<()> {
        let folder = tempfile::tempdir().map_err(Error::io("temporary folder"))?;
        let mut compared_count = 0;
        for step in random(owed)? {
            let file = format!("{}/{}.db", folder.path().display(), step.name);
            let to = format!("--to={}", step.hash.hash_revision);
            let extract = ["archive", "extract", &self.url, &file, &to, "-w=json"];
            let point = self.quoinctl(cluster, &extract).await?;
            let point: Value = serde_json::from_str(&point).unwrap_or_default();
            let output = self
                .quoinctl(cluster, &["hashkv", &file, "-w=json"])
                .await?;
            let found: Value = serde_json::from_str(&output).unwrap_or_default();
            // A leader that was elected during an outage of the storage does not know when earlier
            // compactions were made, and the extract says so. The hash depends on them.
            let compacted = found["compactRevision"].as_i64();
            if point["rows_revision"].is_i64() && compacted < Some(step.hash.compact_revision) {
                continue;
            }
            if found["hash"] != step.hash.hash {
                return Err(differs(format!("{point} has {output}, not {step:?}")));
            }
            compared_count += 1;
        }
        match compared_count {
            0 => Err(differs("no extract has the cluster's compactions")),
            _ => Ok(()),
        }
    }

    async fn quoinctl(&self, cluster: &Cluster, arguments: &[&str]) -> Result<String> {
        let key = cluster
            .key_file()
            .map(|path| format!("--encryption-key-file={}", path.display()));
        let mut command = tokio::process::Command::new(binaries::quoinctl()?);
        command
            .args(arguments)
            .args(key)
            .envs(self.options.environment.clone());
        let output = command.output().await.map_err(Error::io("quoinctl"))?;
        let [out, err] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        match output.status.success() {
            true => Ok(out.into_owned()),
            false => Err(differs(format!(
                "quoinctl {arguments:?} failed: {out}{err}"
            ))),
        }
    }
}

/// Returns the moment of the disaster.
async fn destroy(
    cluster: &mut Cluster,
    load: &Load,
    midway: impl Future<Output = Result<()>>,
) -> Result<Instant> {
    wait_for_steps(load).await?;
    restart_leader(cluster).await?;
    tokio::try_join!(midway, async {
        wait_for_steps(load).await?;
        restart_leader(cluster).await
    })?;
    // The restored cluster can hash only revisions after the last compaction.
    load.stops_compacting.set(true);
    wait_for_steps(load).await?;
    tokio::time::sleep(LOSS_MAX / 2).await;
    restart_leader(cluster).await?;
    tokio::time::sleep(LOSS_MAX / 2).await;

    let destroyed = Instant::now();
    cluster.kill_all()?;
    for member in 0..cluster.members_count() {
        std::fs::remove_dir_all(&cluster.member(member)?.data).map_err(Error::io("a disk"))?;
    }
    Ok(destroyed)
}

async fn wait_for_steps(load: &Load) -> Result<()> {
    let wanted = load.steps.borrow().len() + 2 * HASHES_COUNT;
    wait::until_true("writes", 3 * wait::DEADLINE, || {
        load.steps.borrow().len() >= wanted
    })
    .await
}

async fn restart_leader(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    cluster.kill(leader)?;
    cluster.wait_leader().await?;
    cluster.start_member(leader)?;
    cluster.wait_member_ready(leader).await
}

async fn check_writes(cluster: &Cluster, owed: &[Step]) -> Result<()> {
    let users = AuthClient::new(cluster.channel(0)?)
        .user_list(AuthUserListRequest {})
        .await;
    let users = users.map_err(refused("users"))?.into_inner().users;
    let mut leases = cluster.lease(0)?;
    let mut lease = async |id| {
        let reply = leases
            .lease_time_to_live(LeaseTimeToLiveRequest { id, keys: true })
            .await;
        reply
            .map(tonic::Response::into_inner)
            .map_err(refused("a lease"))
    };
    for step in owed {
        let (kept, revoked) = (lease(step.lease).await?, lease(-step.lease).await?);
        let is_whole = users.contains(&step.name)
            && (kept.granted_ttl, revoked.ttl) == (LEASE_TTL, -1)
            && kept.keys == [step.name.as_bytes()];
        if !is_whole {
            return Err(differs(format!(
                "{step:?} is not whole: {kept:?}, {revoked:?}"
            )));
        }
    }
    Ok(())
}

async fn check_hashes(cluster: &Cluster, owed: &[Step]) -> Result<()> {
    let mut epochs =
        owed.chunk_by(|one, next| one.hash.compact_revision == next.hash.compact_revision);
    let steps = random(epochs.next_back().unwrap_or_default())?;
    let members = (0..cluster.members_count()).cycle();
    for (step, member) in steps.into_iter().chain(owed.last()).zip(members) {
        let request = HashKvRequest {
            revision: step.hash.hash_revision,
        };
        let found = MaintenanceClient::new(cluster.channel(member)?)
            .hash_kv(request)
            .await;
        let found = found.map_err(refused("HashKV"))?.into_inner();
        if (found.hash, found.compact_revision) != (step.hash.hash, step.hash.compact_revision) {
            return Err(differs(format!(
                "the restored cluster has {found:?}, not {step:?}"
            )));
        }
    }
    Ok(())
}

fn random(steps: &[Step]) -> Result<Vec<&Step>> {
    let chosen: Vec<_> = steps.sample(&mut rand::rng(), HASHES_COUNT).collect();
    (chosen.len() == HASHES_COUNT)
        .then_some(chosen)
        .ok_or_else(|| differs("too few writes"))
}

fn differs(problem: impl Into<String>) -> Error {
    Error::malformed("archive", problem)
}
