//! A migration with default flags meets the accidents that only a real etcd can show.
//!
//! The preflight check must find a diverged member and keys of the v2 API. A rollback must outlast
//! expiring leases and a frozen leader. After the second cutover, forgotten clients write to etcd
//! until `move finish`, while both leaders are killed.

use std::sync::{Arc, atomic::AtomicUsize, atomic::Ordering};
use std::{fs, path::Path, time::Duration};

use quoin_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quoin_proto::etcdserverpb::{HashKvRequest, LeaseGrantRequest};
use quoin_tests::cluster::{Cluster, Options, refused};
use quoin_tests::{binaries, http, moving, wait};
use tokio::{task::JoinSet, time::sleep};

use super::operator::{Operator, in_folder};
use super::{client::FENCE, load::MEMBERS_COUNT, mixed, past_reads, restored};
use crate::etcd_files::fill;
use crate::etcd_files::releases::{self, Release, Releases};
use crate::programs::{STEP_DEADLINE, Tell, same};
use crate::{Error, Result};

/// bbolt has no checksums, so a member does not notice that one has replaced the other.
const VALUES: [&[u8]; 2] = [b"the value as written", b"the value as damaged"];
const WRITER_PAUSE: Duration = Duration::from_millis(10);
/// The forgotten writes that meet the fence between two steps: those of about two seconds.
const REFUSALS_COUNT: usize = 300;

/// Runs the case on each release.
///
/// # Errors
/// A release is not found, a step fails, or etcd has taken a forgotten client's write.
pub async fn run(wanted: Releases<'_>, tell: Tell<'_>) -> Result<()> {
    let case = async |release: &Release| {
        in_folder(async |folder| {
            // The etcdctl of 3.4.16 cannot bump a revision.
            if release.version.as_str() >= "3.5" {
                restored::run(release, folder).await?;
            }
            if let Some(previous) = &release.previous {
                mixed::run(release, previous, folder).await?;
            }
            past_reads::run(release, folder).await?;
            let mut case = Case::start(release, folder).await?;
            case.leave_v2_key().await?;
            case.diverge().await?;
            case.roll_back().await?;
            case.forget_writers().await
        })
        .await
    };
    releases::for_each(wanted, tell, case).await
}

struct Case {
    etcd: Cluster,
    quoin: Cluster,
    operator: Operator,
    has_v2: bool,
}

impl Case {
    async fn start(release: &Release, folder: &Path) -> Result<Self> {
        let has_v2 = release.version.as_str() < "3.6";
        let options = release.options(MEMBERS_COUNT).place(folder);
        let mut etcd = Cluster::start(options.flags(has_v2.then_some("--enable-v2"))).await?;
        etcd.keep();
        write(&etcd, 1, 0).await?;
        let options = Options::new(MEMBERS_COUNT).place(folder);
        let mut quoin = moving::start_follower(options, &etcd.urls()).await?;
        quoin.keep();
        let operator = Operator {
            quoinctl: binaries::quoinctl()?,
            flags: vec![format!("--endpoints={}", quoin.urls().join(","))],
        };
        Ok(Self {
            etcd,
            quoin,
            operator,
            has_v2,
        })
    }

    async fn leave_v2_key(&self) -> Result<()> {
        if self.has_v2 {
            let port = self.etcd.member(0)?.client_port;
            http::send(port, "PUT", "/v2/keys/old?value=1", "").await?;
            self.expect_refusal("keys of the v2 API").await?;
            http::send(port, "DELETE", "/v2/keys/old", "").await?;
        }
        Ok(())
    }

    async fn diverge(&mut self) -> Result<()> {
        let member = rand::random_range(0..MEMBERS_COUNT);
        self.replace_value(member, VALUES[0], VALUES[1]).await?;
        let sign = format!("at {}; compare the members", self.etcd.url(member));
        self.expect_refusal(&sign).await?;
        self.replace_value(member, VALUES[1], VALUES[0]).await?;
        let is_used = moving::wait_status(&self.quoin, "the repair", |it| {
            !it.problem.contains("no calls")
        });
        is_used.await.map(drop)
    }

    async fn replace_value(&mut self, member: usize, old: &[u8], new: &[u8]) -> Result<()> {
        self.etcd.kill(member)?;
        let path = self.etcd.member(member)?.data.join("member/snap/db");
        let mut bytes = fs::read(&path).map_err(Error::io("etcd's file"))?;
        while let Some(at) = bytes.windows(old.len()).position(|it| it == old) {
            bytes[at..][..old.len()].copy_from_slice(new);
        }
        fs::write(&path, bytes).map_err(Error::io("etcd's file"))?;
        self.etcd.start_all()?;
        self.etcd.wait_ready().await
    }

    async fn expect_refusal(&self, sign: &str) -> Result<()> {
        let is_refused = async || match self.operator.run("move rehearse") {
            Err(error) if error.to_string().contains(sign) => Ok(()),
            other => Err(format!("{other:?}")),
        };
        wait::until(sign, STEP_DEADLINE, is_refused).await
    }

    async fn roll_back(&mut self) -> Result<()> {
        // One runs out in each second before, during and after the cutover.
        for id in 2..30 {
            let request = LeaseGrantRequest { id, ttl: id };
            let granted = self.quoin.lease(0)?.lease_grant(request).await;
            granted.map_err(refused("a grant"))?;
            write(&self.quoin, 1, id).await?;
        }
        self.operator.run("move cut --yes")?;
        write(&self.quoin, 1500, 0).await?;
        let leader = self.etcd.wait_leader().await?;
        let fenced_at = revision(&self.etcd, leader).await?;
        let operator = self.operator.clone();
        let back = tokio::task::spawn_blocking(move || operator.run("move back --yes"));
        let has_begun = async || {
            same(
                "a replay",
                true,
                revision(&self.etcd, leader).await? > fenced_at,
            )
        };
        wait::until("the replay", STEP_DEADLINE, has_begun).await?;
        self.etcd.process(leader)?.pause()?;
        sleep(Duration::from_secs(4)).await;
        self.etcd.process(leader)?.resume()?;
        // The comparison refuses to go on while a member does not answer.
        if !matches!(back.await, Ok(Ok(_))) {
            self.operator.run("move back --yes")?;
        }
        common_revision(&[&self.etcd, &self.quoin]).await.map(drop)
    }

    async fn forget_writers(&mut self) -> Result<String> {
        self.operator.run("move cut --yes")?;
        let (mut writers, refusals) = (JoinSet::new(), Arc::new(AtomicUsize::new(0)));
        for member in 0..MEMBERS_COUNT {
            let (mut kv, refusals) = (self.etcd.kv(member)?, Arc::clone(&refusals));
            writers.spawn(async move {
                while let Err(status) = kv.put(fill::put("lost".to_owned(), Vec::new(), 0)).await {
                    refusals.fetch_add((status.message() == FENCE).into(), Ordering::Relaxed);
                    sleep(WRITER_PAUSE).await;
                }
            });
        }
        let count = || refusals.load(Ordering::Relaxed);
        let mut work = async |quoin: &Cluster| {
            let wanted = count() + REFUSALS_COUNT;
            wait::until("writes", STEP_DEADLINE, async || write(quoin, 20, 0).await).await?;
            let waited = wait::until_true("refusals", STEP_DEADLINE, || count() > wanted).await;
            same(
                "an acknowledged write",
                false,
                writers.try_join_next().is_some(),
            )
            .and(waited)
        };
        for kills in [[true, false], [false, true], [true, true]] {
            for (cluster, is_hit) in [&mut self.etcd, &mut self.quoin].into_iter().zip(kills) {
                if is_hit {
                    cluster.kill(cluster.wait_leader().await?)?;
                }
            }
            work(&self.quoin).await?;
            self.etcd.start_all()?;
            self.quoin.start_all()?;
            self.quoin.wait_ready().await?;
            work(&self.quoin).await?;
        }
        let reported = moving::wait_status(&self.quoin, "the clients", |it| {
            it.problem.contains("other clients") && it.way_back_until != 0
        });
        let cut_revision = reported.await?.cut_revision;
        self.operator.run("move finish --yes")?;
        work(&self.quoin).await?;
        same(
            "etcd's revision",
            cut_revision,
            common_revision(&[&self.etcd]).await?,
        )?;
        Ok(format!(
            "{} writes met the fence, none passed, and the hashes are equal",
            count()
        ))
    }
}

async fn write(cluster: &Cluster, count: usize, lease: i64) -> Result<()> {
    let mut kv = cluster.kv(cluster.running()[0])?;
    for number in 0..count {
        let put = fill::put(
            format!("{lease}/{}", number % 50),
            VALUES[0].to_vec(),
            lease,
        );
        kv.put(put).await.map_err(refused("a put"))?;
    }
    Ok(())
}

/// From the metrics, because a call would count as another client's.
async fn revision(etcd: &Cluster, member: usize) -> Result<f64> {
    http::metric(
        etcd.member(member)?.client_port,
        "etcd_debugging_mvcc_current_revision",
    )
    .await
}

/// Waits until all members have one revision and one hash.
async fn common_revision(clusters: &[&Cluster]) -> Result<i64> {
    let compare = async || {
        let mut found = Vec::new();
        for cluster in clusters {
            for member in 0..MEMBERS_COUNT {
                let mut client = MaintenanceClient::new(cluster.channel(member)?);
                let reply = client.hash_kv(HashKvRequest::default()).await;
                let reply = reply.map_err(refused("HashKV"))?.into_inner();
                found.push((reply.header.unwrap_or_default().revision, reply.hash));
            }
        }
        found.dedup();
        same(&format!("the count of {found:?}"), 1, found.len()).map(|()| found[0].0)
    };
    wait::until("equal hashes", STEP_DEADLINE, compare).await
}
