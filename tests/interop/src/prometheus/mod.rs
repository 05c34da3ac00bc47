//! A real Prometheus scrapes three members under load and evaluates `docs/alerts.yml`.
//!
//! No alert is active on the healthy cluster. Then the cluster goes through one trouble after
//! another; in each, the alerts that apply must fire, and those that would mislead must not.

pub mod dashboard;
mod load;
mod panels;
mod server;

use std::time::{Duration, Instant};

use quoin_proto::etcdserverpb::{
    MoveLeaderRequest, PutRequest, StatusRequest, StatusResponse, kv_client::KvClient,
    maintenance_client::MaintenanceClient,
};
use quoin_tests::{
    cluster::{Cluster, Options, refused},
    wait,
    wires::{Line, Trouble, between},
};
use tokio::task::JoinSet;
use tonic::{Response, transport::Channel};

use self::{
    load::send_load,
    server::{Alerts, Prometheus, static_job},
};
use super::programs::{Tell, same};
use crate::Result;

const MEMBERS_DOWN: &str = "etcdMembersDown";
const NO_QUORUM: &str = "etcdInsufficientMembers";
const NO_LEADER: &str = "etcdNoLeader";
const LEADER_CHANGES: &str = "etcdHighNumberOfLeaderChanges";
const FAILED_CALLS: &str = "etcdHighNumberOfFailedGRPCRequests";
const FAILED_PROPOSALS: &str = "etcdHighNumberOfFailedProposals";
const SLOW_CALLS: &str = "etcdGRPCRequestsSlow";
const SLOW_PEERS: &str = "etcdMemberCommunicationSlow";
const SLOW_SYNCS: &str = "etcdHighFsyncDurations";
const SLOW_COMMITS: &str = "etcdHighCommitDurations";
const LOW_SPACE: &str = "etcdDatabaseQuotaLowSpace";
const GROWTH: &str = "etcdExcessiveDatabaseGrowth";
const FRAGMENTED: &str = "etcdDatabaseHighFragmentationRatio";

/// Alerts that a busy machine does not cause. Each may fire only where a step expects it.
const EXACT: [&str; 6] = [
    MEMBERS_DOWN,
    NO_QUORUM,
    NO_LEADER,
    LOW_SPACE,
    GROWTH,
    FRAGMENTED,
];

/// Small enough to fill in seconds, far above what the load writes.
const QUOTA_BYTES: i64 = 32 << 20;

/// How long a healthy cluster must be without any active alert: a whole rate window.
const QUIET: Duration = Duration::from_secs(10);

/// Runs the case.
///
/// # Errors
/// Prometheus is missing, an alert does not fire, or one fires that should not.
pub async fn run(options: Options, tell: Tell<'_>) -> Result<()> {
    // Go makes its system calls without libc, so the disk of an etcd cannot be slowed.
    let is_quoin = options.binary.is_none();
    let quota = format!("--quota-backend-bytes={QUOTA_BYTES}");
    let mut options =
        options
            .wired()
            .flags(["--metrics=extensive", "--election-timeout=3000", &quota]);
    options.interposed = is_quoin;
    let cluster = Cluster::start(options).await?;
    let mut load = JoinSet::new();
    for position in cluster.running() {
        load.spawn(send_load(cluster.kv(position)?));
    }
    let mut case = Case {
        prometheus: Prometheus::start(&[static_job("etcd", &cluster)]).await?,
        cluster,
        tell,
    };
    case.fresh().await?;
    case.members_fail().await?;
    case.partition().await?;
    case.slow_network().await?;
    if is_quoin {
        case.slow_disk().await?;
    }
    case.leader_changes().await?;
    case.near_the_quota().await
}

struct Case<'a> {
    cluster: Cluster,
    prometheus: Prometheus,
    tell: Tell<'a>,
}

impl Case<'_> {
    async fn fresh(&mut self) -> Result<()> {
        let (mut since, mut wrong) = (Instant::now(), Vec::new());
        let quiet = |alerts: &Alerts| {
            wrong.extend(misleading(alerts, &[]));
            if !alerts.active.is_empty() {
                since = Instant::now();
            }
            since.elapsed() >= QUIET
        };
        self.prometheus.wait_alerts("no alert", quiet).await?;
        same("alerts of a fresh cluster", Vec::new(), wrong)?;
        // The silence means something only if the load arrives and the series exist.
        for query in [
            r#"count(rate(grpc_server_handled_total{grpc_method="Put",grpc_code="OK"}[10s]) > 5)
                == 3"#,
            "count(etcd_mvcc_db_total_size_in_use_in_bytes / etcd_mvcc_db_total_size_in_bytes \
             <= 1) == 3",
        ] {
            self.prometheus.wait_series(query, |_| true).await?;
        }
        (self.tell)("healthy and under load: no alert");
        Ok(())
    }

    async fn members_fail(&mut self) -> Result<()> {
        let leader = self.cluster.wait_leader().await?;
        self.cluster.kill((leader + 1) % 3)?;
        self.expect("a member down", &[MEMBERS_DOWN]).await?;
        self.cluster.kill((leader + 2) % 3)?;
        let expected = [
            MEMBERS_DOWN,
            NO_QUORUM,
            NO_LEADER,
            FAILED_CALLS,
            FAILED_PROPOSALS,
            SLOW_CALLS,
        ];
        self.expect("no quorum", &expected).await?;
        self.cluster.start_all()?;
        self.recover().await
    }

    /// Prometheus reaches every member, so only the members' own metrics can tell.
    async fn partition(&mut self) -> Result<()> {
        let follower = (self.cluster.wait_leader().await? + 1) % 3;
        self.cluster.wires()?.isolate(follower, 0..3);
        let expected = [MEMBERS_DOWN, NO_LEADER, FAILED_CALLS, FAILED_PROPOSALS];
        self.expect("a member cut off", &expected).await?;
        self.cluster.wires()?.mend();
        self.recover().await
    }

    async fn slow_network(&mut self) -> Result<()> {
        let line = Line {
            delay: Duration::from_millis(200),
            jitter: Duration::ZERO,
            loss_percent: 0,
            rate: None,
        };
        self.cluster
            .wires()?
            .trouble(between(0, [1, 2]), Trouble::Line(line));
        self.expect("a slow network", &[SLOW_PEERS, SLOW_CALLS])
            .await?;
        self.cluster.wires()?.mend();
        self.recover().await
    }

    async fn slow_disk(&mut self) -> Result<()> {
        let follower = (self.cluster.wait_leader().await? + 1) % 3;
        self.cluster
            .control(follower)?
            .delay_syncs(Duration::from_millis(1200))?;
        self.expect("a slow disk", &[SLOW_SYNCS, SLOW_COMMITS])
            .await?;
        self.cluster.control(follower)?.heal()?;
        self.recover().await
    }

    async fn leader_changes(&mut self) -> Result<()> {
        for _ in 0..5 {
            let moved = wait::until("another leader", wait::DEADLINE, async || {
                let leader = self.cluster.wait_leader().await?;
                let next = self.cluster.status((leader + 1) % 3).await?;
                let target_id = next.header.unwrap_or_default().member_id;
                let mut maintenance = MaintenanceClient::new(self.cluster.channel(leader)?);
                let reply = maintenance
                    .move_leader(MoveLeaderRequest { target_id })
                    .await;
                reply.map_err(refused("move leader"))
            });
            moved.await?;
        }
        self.expect("five leaders in a row", &[LEADER_CHANGES])
            .await
    }

    async fn near_the_quota(&mut self) -> Result<()> {
        let mut filling = JoinSet::new();
        filling.spawn(fill(self.cluster.channel(0)?));
        self.expect("near the quota", &[LOW_SPACE, GROWTH]).await
    }

    /// Waits until all `expected` alerts fire at once.
    async fn expect(&mut self, what: &str, expected: &[&str]) -> Result<()> {
        let mut wrong = Vec::new();
        let all_fire = |alerts: &Alerts| {
            wrong.extend(misleading(alerts, expected));
            expected.iter().all(|name| alerts.firing.contains(*name))
        };
        let alerts = self.prometheus.wait_alerts(what, all_fire).await?;
        same(&format!("{what}: other alerts"), Vec::new(), wrong)?;
        (self.tell)(&format!(
            "{what}: {}",
            Vec::from_iter(alerts.firing).join(", ")
        ));
        Ok(())
    }

    /// Waits until every alert has cleared, so that the next step has to raise its own.
    async fn recover(&mut self) -> Result<()> {
        self.cluster.wait_ready().await?;
        let cleared = |alerts: &Alerts| alerts.active.is_empty();
        let waited = self.prometheus.wait_alerts("alerts to clear", cleared);
        waited.await.map(drop)
    }
}

fn misleading(alerts: &Alerts, expected: &[&str]) -> Vec<&'static str> {
    let is_wrong = |name: &&str| alerts.firing.contains(*name) && !expected.contains(name);
    EXACT.into_iter().filter(is_wrong).collect()
}

/// As the alerts count it: Quoin's quota ignores the unused space in its files.
fn used_bytes(status: &Response<StatusResponse>) -> i64 {
    let space = status.metadata().get(quoin_proto::SPACE_KEY);
    let used = space.and_then(|it| it.to_str().ok()).and_then(|text| {
        (text.split(' ')).find_map(|it| it.strip_prefix("quoin_quota_used_bytes=")?.parse().ok())
    });
    used.unwrap_or(status.get_ref().db_size)
}

/// Writes up to 3 MiB a second while the member reports less than 96 % of its quota.
async fn fill(member: Channel) {
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    let mut maintenance = MaintenanceClient::new(member.clone());
    let mut kv = KvClient::new(member);
    loop {
        ticks.tick().await;
        let status = maintenance.status(StatusRequest {}).await;
        if status.is_ok_and(|status| used_bytes(&status) < QUOTA_BYTES / 100 * 96) {
            let mut value = vec![0; 64 << 10];
            rand::fill(value.as_mut_slice());
            let put = PutRequest {
                key: "fill".into(),
                value: value.into(),
                ..PutRequest::default()
            };
            // A refusal at the quota is as good: the alerts decide.
            let _ = kv.put(put).await;
        }
    }
}
