//! Three encrypted, managed members archive over HTTPS under load. They go through throttling, a
//! key rotation and a drill, lose all disks, and return unattended.

use std::time::{Duration, Instant, SystemTime};
use std::{fs, path::Path, process::Command};

use quoin_archive::{Object, Timeline};
use quoin_proto::etcdserverpb::{
    HashKvRequest, RangeRequest, maintenance_client::MaintenanceClient,
};
use quoin_tests::cluster::{Cluster, Options, refused};
use quoin_tests::{binaries, http, wait};

use super::seaweed::{SECRET, Seaweed, variables};
use super::{proxy::Proxy, writes::Writes};
use crate::programs::{STEP_DEADLINE, Tell, output, same};
use crate::{Error, Result};

const PLACE: &str = "backups/recovery";
const MEMBERS_COUNT: usize = 3;
const KEY_ID_OFFSET: u64 = 12;

/// A write may be lost if it is younger than the interval plus this.
const UPLOAD_TIME_MAX: Duration = Duration::from_secs(5);

const POLL_PAUSE: Duration = Duration::from_millis(200);

/// The sizes of a run.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Sizes {
    /// For `s3-recovery`: the size of the base, in MB.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(12..=1500))]
    base_mb: u64,
    /// For `s3-recovery`: the number of segments after that base.
    #[arg(long, default_value_t = 1001)]
    segments: u32,
    /// For `s3-recovery`: the members' --archive-interval, in milliseconds.
    #[arg(long, default_value_t = 250)]
    archive_interval_ms: u64,
}

struct Run<'a> {
    sizes: Sizes,
    tell: Tell<'a>,
    url: String,
    /// The flags and variables that production and the drill share.
    options: Options,
    cluster: Cluster,
    proxy: Proxy,
    server: Seaweed,
}

/// Runs the case, and tells the measured RPO and time to recover.
///
/// # Errors
/// SeaweedFS cannot be had, or a step fails.
pub async fn run(sizes: Sizes, tell: Tell<'_>) -> Result<()> {
    tell("starting SeaweedFS");
    let server = Seaweed::start().await?;
    let proxy = Proxy::start(server.tls()?, server.https_port.port()).await?;
    let url = format!("s3://{PLACE}?endpoint=https://127.0.0.1:{}", proxy.port);
    let mut options = Options::new(MEMBERS_COUNT).encrypted().flags([
        "--manage-membership",
        &format!("--archive={url}"),
        &format!("--archive-interval={}ms", sizes.archive_interval_ms),
        "--archive-retention=14d",
    ]);
    options.environment.extend(variables(SECRET));
    let options = options.variable("AWS_CA_BUNDLE", server.certificate().to_string_lossy());
    let cluster = Cluster::start(options.clone()).await?;
    let mut run = Run {
        sizes,
        tell,
        url,
        options,
        cluster,
        proxy,
        server,
    };
    let result = run.steps().await;
    if result.is_err()
        && let Some(folder) = run.cluster.keep()
    {
        tell(&format!(
            "the members' logs and data are in {}",
            folder.display()
        ));
    }
    result
}

impl Run<'_> {
    async fn steps(&mut self) -> Result<()> {
        let writes = Writes::default();
        let load = writes.start_load(&self.cluster)?;
        let revision = writes
            .fill(&self.cluster, self.sizes.base_mb * 1_000_000)
            .await?;
        self.wait_gauge(&self.cluster, "revision", |it| it >= revision as f64)
            .await?;
        let timelines = Timeline::all(&self.server.storage(PLACE)?).map_err(failed)?;
        same("timelines", 1, timelines.len())?;
        (self.tell)(&format!(
            "{} MB are written and archived",
            self.sizes.base_mb
        ));

        self.proxy.faults.lock().is_on = true;
        self.rotate_key(&timelines[0]).await?;
        let segments_before = self.segments_count().await?;
        self.drill().await?;
        self.end_throttling()?;

        // The leader needs a few intervals to see that the drill has ended.
        let wanted = segments_before + f64::from(self.sizes.segments);
        let wanted = wanted.max(self.segments_count().await? + 20.0);
        self.wait("segments", async || {
            let count = self.segments_count().await?;
            same(&format!("{count} of {wanted}"), true, count >= wanted)
        })
        .await?;
        self.wait_green().await?;
        let count = self.segments_count().await? - segments_before;
        (self.tell)(&format!(
            "{count} more segments are archived, and the metrics are green"
        ));

        // The disaster strikes at any moment between two uploads.
        tokio::time::sleep(self.interval().mul_f64(rand::random())).await;
        self.cluster.kill_all()?;
        let destroyed = Instant::now();
        drop(load);
        self.recover(&writes, destroyed).await
    }

    /// Removes the old key as soon as a base has the new one, and waits for a check without it.
    async fn rotate_key(&self, timeline: &Timeline) -> Result<()> {
        let path = key_file(&self.cluster)?;
        let read = || fs::read_to_string(path).map_err(Error::io("the key file"));
        let (old, began) = (read()?, Instant::now());
        output(self.quoinctl()?.args(["encryption", "rotate"]).arg(path))?;
        let keys = read()?;
        let id = keys.lines().find_map(|line| line.strip_prefix("# key "));
        let id = id.ok_or_else(|| Error::malformed(path, "it names no key"))?;
        let bytes = self.wait("a base with the new key", async || {
            let base = timeline.bases().map_err(failed)?.pop();
            let base = base.ok_or_else(|| Error::malformed("the archive", "it has no base"))?;
            same("its key", id, &key_id(timeline, &base)?).map(|()| base.bytes)
        });
        let megabytes = bytes.await? / 1_000_000;
        same("the base is whole", true, megabytes >= self.sizes.base_mb)?;
        let took = began.elapsed();
        (self.tell)(&format!(
            "a base of {megabytes} MB followed the rotation in {took:.1?}"
        ));
        self.wait("every member to use the new key", async || {
            let endpoint = format!("--endpoints={}", self.cluster.url(0));
            let status = output(self.quoinctl()?.args(["encryption", "status", &endpoint]))?;
            same(&status, MEMBERS_COUNT, status.matches(id).count())
        })
        .await?;

        let (kept, next) = (keys.replace(old.trim(), ""), path.with_extension("next"));
        same("keys", 1, kept.matches("quoin-key-1:").count())?;
        // The copy has the file's mode.
        fs::copy(path, &next)
            .and_then(|_| fs::write(&next, kept))
            .and_then(|()| fs::rename(&next, path))
            .map_err(Error::io("the key file"))?;
        let removed = SystemTime::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .as_secs() as f64;
        let checked = "check_last_success_timestamp_seconds";
        self.wait_gauge(&self.cluster, checked, |it| it >= removed)
            .await?;
        (self.tell)("the old key is removed, and the leader has read the archive back");
        Ok(())
    }

    /// Restores a copy by hand, lets it write to production's archive, and throws it away.
    async fn drill(&self) -> Result<()> {
        let mut copy = Cluster::prepare(Options {
            members_count: 1,
            ..self.options.clone()
        })?;
        let (key, began) = (key_file(&copy)?, Instant::now());
        fs::copy(key_file(&self.cluster)?, key).map_err(Error::io("the key file"))?;
        let mut restore = self.quoinctl()?;
        restore
            .args(["snapshot", "restore", &self.url, "--encryption-key-file"])
            .arg(key);
        output(restore.args(copy.founding_flags(0)?))?;
        let took = began.elapsed();
        copy.start_all()?;
        let revision = Writes::default().fill(&copy, 1).await?;
        self.wait_gauge(&copy, "revision", |it| it >= revision as f64)
            .await?;
        // The copy's check fails once it knows that another cluster owns the archive.
        self.wait_gauge(&copy, "check_failing", |it| it == 1.0)
            .await?;
        same(
            "the drill owns the archive",
            0.0,
            metric(&copy, 0, "owner").await?,
        )?;
        self.wait_gauge(&self.cluster, "owner", |it| it == 1.0)
            .await?;
        (self.tell)(&format!(
            "a drill restored in {took:.1?}, archived a write, and is gone"
        ));
        Ok(())
    }

    fn end_throttling(&self) -> Result<()> {
        let faults = std::mem::take(&mut *self.proxy.faults.lock());
        let (refused, cuts) = (faults.refused_count, faults.cuts_count);
        (self.tell)(&format!(
            "the proxy refused {refused} requests and cut {cuts} downloads"
        ));
        same("both happened", true, refused > 0 && cuts > 0)?;
        same("bases that were given up", 0, faults.aborts_count)
    }

    async fn recover(&mut self, writes: &Writes, destroyed: Instant) -> Result<()> {
        for member in 0..MEMBERS_COUNT {
            fs::remove_dir_all(&self.cluster.member(member)?.data).map_err(Error::io("a disk"))?;
        }
        (self.tell)("all disks are lost");
        let began = Instant::now();
        self.cluster.start_all()?;
        self.wait("the first member", async || self.serves(0).await)
            .await?;
        let serving = began.elapsed();
        for member in 1..MEMBERS_COUNT {
            self.wait("the other members", async || self.serves(member).await)
                .await?;
        }
        self.wait("three voters", async || {
            let members = self.cluster.members(0).await?;
            same(
                "voters",
                MEMBERS_COUNT,
                members.iter().filter(|it| !it.is_learner).count(),
            )
        })
        .await?;
        let whole = began.elapsed();

        let (survived, hash) = (
            writes.compare(self.cluster.kv(0)?).await?,
            self.hash(0).await?,
        );
        for member in 1..MEMBERS_COUNT {
            same(
                "the data",
                &survived,
                &writes.compare(self.cluster.kv(member)?).await?,
            )?;
            same("HashKV", hash, self.hash(member).await?)?;
        }
        let (keys, lost, interval) = (survived.keys_count, survived.lost_count, self.interval());
        let loss = survived
            .first_lost_at
            .map_or(Duration::ZERO, |at| destroyed - at);
        (self.tell)(&format!(
            "all members have the {keys} keys as they were written, and the hash {hash}\n\
             RPO: {loss:.2?} ({lost} acknowledged writes) at an interval of {interval:?}\n\
             time to recover: {serving:.1?} until a member serves, {whole:.1?} until three vote"
        ));
        same("the RPO is kept", true, loss <= interval + UPLOAD_TIME_MAX)?;

        let revision = writes.fill(&self.cluster, 1).await?;
        self.wait_gauge(&self.cluster, "revision", |it| it >= revision as f64)
            .await?;
        self.wait_green().await?;
        (self.tell)("the restored cluster owns the archive, and writes to it");
        Ok(())
    }

    async fn serves(&self, member: usize) -> Result<()> {
        let request = RangeRequest {
            key: "any".into(),
            ..RangeRequest::default()
        };
        self.cluster
            .kv(member)?
            .range(request)
            .await
            .map(drop)
            .map_err(refused("a read"))
    }

    async fn hash(&self, member: usize) -> Result<u32> {
        let mut client = MaintenanceClient::new(self.cluster.channel(member)?);
        let reply = client.hash_kv(HashKvRequest::default()).await;
        Ok(reply.map_err(refused("HashKV"))?.into_inner().hash)
    }

    /// Each member counts the segments that it uploaded as the leader.
    async fn segments_count(&self) -> Result<f64> {
        let mut count = 0.0;
        for member in 0..MEMBERS_COUNT {
            count += metric(&self.cluster, member, "segments_total").await?;
        }
        Ok(count)
    }

    async fn wait_green(&self) -> Result<()> {
        self.wait_gauge(&self.cluster, "owner", |it| it == 1.0)
            .await?;
        self.wait_gauge(&self.cluster, "check_failing", |it| it == 0.0)
            .await
    }

    async fn wait_gauge(
        &self,
        cluster: &Cluster,
        name: &str,
        is_met: impl Fn(f64) -> bool,
    ) -> Result<()> {
        self.wait(&format!("the archive's {name}"), async || {
            let value = metric(cluster, 0, name).await?;
            same(&format!("the value {value} suffices"), true, is_met(value))
        })
        .await
    }

    /// The deadline allows for 1 MB a second, and for all segments at a quarter of their rate.
    async fn wait<T>(&self, what: &str, condition: impl AsyncFn() -> Result<T>) -> Result<T> {
        let deadline = STEP_DEADLINE
            + Duration::from_secs(self.sizes.base_mb)
            + self.interval() * self.sizes.segments * 4;
        wait::until(what, deadline, async || {
            let seen = condition().await;
            if seen.is_err() {
                tokio::time::sleep(POLL_PAUSE).await;
            }
            seen
        })
        .await
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.sizes.archive_interval_ms)
    }

    fn quoinctl(&self) -> Result<Command> {
        let mut command = Command::new(binaries::quoinctl()?);
        command.envs(self.options.environment.clone());
        Ok(command)
    }
}

async fn metric(cluster: &Cluster, member: usize, name: &str) -> Result<f64> {
    http::metric(
        cluster.member(member)?.client_port,
        &format!("quoin_archive_{name}"),
    )
    .await
}

fn key_file(cluster: &Cluster) -> Result<&Path> {
    cluster
        .key_file()
        .ok_or_else(|| Error::malformed("the cluster", "it has no key file"))
}

/// From the object's header (docs/formats/encryption.md).
fn key_id(timeline: &Timeline, object: &Object) -> Result<String> {
    let (name, mut id) = (timeline.name_of(object), [0; 8]);
    let header = timeline.storage().open(&name, KEY_ID_OFFSET);
    header
        .and_then(|mut it| it.read_exact(&mut id))
        .map_err(Error::io(name))?;
    Ok(format!("{:016x}", u64::from_le_bytes(id)))
}

fn failed(error: quoin_archive::Error) -> Error {
    Error::malformed("the archive", format!("{error:?}"))
}
