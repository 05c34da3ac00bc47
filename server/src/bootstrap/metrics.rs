//! Connects the member's own counters to the exported metrics.
//!
//! Gauges are set when a scrape comes; counters that other crates keep as
//! plain atomics are read then. Nothing here is on a hot path.

use std::{collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec};
use quoin_base::{
    telemetry::metrics::{HistogramReading, Metrics, SourceKind},
    version,
};
use quoin_proto::etcdserverpb::AlarmType;
use quoin_raft::{Counter, Histogram, Metrics as RaftMetrics, Node};
use quoin_state::{
    proposal::{Registry, stages::StageMetrics},
    watch::Hub,
};

use crate::service::Context;

/// Keeps a member's series in the metrics. An embedding program may reuse the metrics for its
/// next member, so dropping this removes the series.
pub(super) struct Registration(Arc<Scraped>);

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.context.metrics.unregister_all();
    }
}

/// The parts of a member that a scrape reads. They hold the metrics, so the server owns this and
/// the metrics refer to it weakly.
struct Scraped {
    context: Context,
    registry: Registry,
    hub: Hub,
}

impl Scraped {
    /// Calls `hook` before each scrape, until the member is dropped.
    fn on_scrape(self: &Arc<Self>, hook: impl Fn(&Metrics, &Self) + Send + Sync + 'static) {
        let member = Arc::downgrade(self);
        self.context.metrics.on_scrape(move |metrics| {
            if let Some(member) = member.upgrade() {
                hook(metrics, &member);
            }
        });
    }
}

/// Registers everything a running member can tell about itself.
pub(super) fn connect(
    metrics: &Metrics,
    context: &Context,
    registry: &Registry,
    hub: &Hub,
) -> Registration {
    let member = Arc::new(Scraped {
        context: context.clone(),
        registry: registry.clone(),
        hub: hub.clone(),
    });
    let member_id = context.header.member_id;
    metrics.server.set_identity(member_id, version::ETCD);
    raft_gauges(metrics, &member);
    member.on_scrape(store_gauges);
    let delays = hub.dispatch_delays();
    metrics.add_histogram_source(
        "quoin_watch_dispatch_delay_seconds",
        "Time from the apply of a batch of events until its synced watchers have it queued.",
        &[],
        move || reading(&delays),
    );
    wal_sources(&member);
    raft_sources(&member);
    snapshot_sources(&member);
    stage_sources(metrics, &context.node, registry);
    member.on_scrape(digest_gauges);
    alarm_gauges(&member);
    state_gauges(&member);
    peer_counters(metrics, context);
    Registration(member)
}

/// Raises an exported counter to the total that its owner keeps. Scrape hooks run one at a time.
fn advance(exported: &IntCounter, total: u64) {
    exported.inc_by(total.saturating_sub(exported.get()));
}

fn state_gauges(member: &Arc<Scraped>) {
    let add = |name, help, read: fn(&Context) -> f64| {
        let weak = Arc::downgrade(member);
        let value = move || weak.upgrade().map_or(0.0, |it| read(&it.context));
        let metrics = &member.context.metrics;
        metrics.add_source(SourceKind::Gauge, name, help, &[], value);
    };
    add(
        "quoin_upgrade_finalized",
        "1 if the cluster uses the formats of this release, 0 while an upgrade waits for that.",
        |it| it.backend.read().is_finalized().into(),
    );
    add(
        "quoin_quota_used_bytes",
        "What counts against the quota: the data, or the files if their volume is short of room.",
        |it| it.backend.charged_bytes() as f64,
    );
    add(
        "quoin_backend_damaged",
        "1 if the member has found stored data that it cannot read.",
        |it| (it.backend.damage().is_some() || it.quarantine.remembers_damage()).into(),
    );
    add(
        "quoin_alarm_refuses_writes",
        "1 while the alarm NOSPACE or CORRUPT makes the whole cluster refuse writes.",
        |it| (it.alarms.no_space() || it.alarms.corrupt()).into(),
    );
    add(
        "quoin_clock_offset_seconds",
        "How far this member's clock is ahead of its peers'; 0 while most agree with it.",
        |it| it.clock.offset() as f64 / 1000.0,
    );
    add(
        "quoin_forked_peers",
        "Peers that have another history.",
        |it| it.node.forked_peers().len() as f64,
    );
}

/// An alarm that was disarmed stays as a series of 0. Source: etcd 3.7.
fn alarm_gauges(member: &Arc<Scraped>) {
    let shown = Mutex::new(BTreeSet::new());
    member.on_scrape(move |metrics, Scraped { context, .. }| {
        let active = context.alarms.list(AlarmType::None as i32).into_iter();
        let active: BTreeSet<_> = active.map(|one| (one.member_id, one.alarm())).collect();
        let mut shown = shown.lock();
        shown.extend(active.iter().copied());
        for alarm @ (member_id, kind) in shown.iter() {
            let labels = [&*format!("{member_id:x}"), kind.as_str_name()];
            let gauge = metrics.server.alarms.with_label_values(&labels);
            gauge.set(i64::from(active.contains(alarm)));
        }
    });
}

/// Every series of a peer exists from the start, so that `rate` sees its first failure.
fn peer_counters(metrics: &Metrics, context: &Context) {
    let raft = Arc::clone(context.node.metrics());
    let local = format!("{:x}", context.header.member_id);
    metrics.on_scrape(move |metrics| {
        let network = &metrics.network;
        network.active_peers.reset();
        for (id, peer) in raft.peers() {
            let remote = format!("{id:x}");
            let pair = [&local, &remote];
            let active = network.active_peers.with_label_values(&pair);
            active.set(signed(peer.active.value()));
            let disconnects = network.disconnected_peers_total.with_label_values(&pair);
            advance(&disconnects, peer.disconnects.value());
            let copy = |family: &IntCounterVec, counter: &Counter| {
                advance(&family.with_label_values(&[&remote]), counter.value());
            };
            copy(&network.peer_sent_bytes_total, &peer.sent_bytes);
            copy(&network.peer_received_bytes_total, &peer.received_bytes);
            copy(&network.peer_sent_failures_total, &peer.send_failures);
            copy(
                &network.peer_received_failures_total,
                &peer.receive_failures,
            );
            copy(&network.snapshot_send_success, &peer.snapshots_sent);
            copy(&network.snapshot_send_failures, &peer.snapshots_send_failed);
            copy(&network.snapshot_receive_success, &peer.snapshots_received);
            copy(
                &network.snapshot_receive_failures,
                &peer.snapshots_receive_failed,
            );
            let round_trips = &network.peer_round_trip_time_seconds;
            let round_trips = round_trips.with_label_values(&[&remote]);
            for took in peer.take_round_trips() {
                round_trips.observe(took.as_secs_f64());
            }
        }
    });
}

fn digest_gauges(metrics: &Metrics, Scraped { context, .. }: &Scraped) {
    let (agreement, quarantine) = (&context.agreement, &context.quarantine);
    let (digest, tally) = (&metrics.digest, agreement.tally());
    digest.equal_index.set(signed(tally.equal_index));
    advance(&digest.differences_total, tally.differences_count);
    digest.quarantined.set(i64::from(quarantine.is_active()));
}

fn raft_gauges(metrics: &Metrics, member: &Arc<Scraped>) {
    // As etcd shows one that is off: dashboards divide by it, and 0 sets off their alarms.
    let quota_bytes = member.context.limits.quota_bytes.map_or(-1, signed);
    metrics.server.quota_backend_bytes.set(quota_bytes);
    metrics.add_source(
        SourceKind::Gauge,
        "quoin_raft_commit_wait_seconds",
        "How long the leader's commits wait for its quorum.",
        &[],
        node_reader(member, |node| node.commit_wait().as_secs_f64()),
    );
    member.on_scrape(|metrics, member| {
        let (context, registry) = (&member.context, &member.registry);
        let status = context.node.status();
        let server = &metrics.server;
        server.has_leader.set(i64::from(status.leader.is_some()));
        server
            .is_leader
            .set(i64::from(status.leader == Some(status.member_id)));
        server.is_learner.set(i64::from(status.is_learner));
        let applied_index = context.header.applied.index();
        server
            .proposals_committed
            .set(signed(status.committed_index.max(applied_index)));
        server.proposals_applied.set(signed(applied_index));
        server
            .proposals_pending
            .set(signed(registry.undecided_count()));
        advance(&server.proposals_failed_total, registry.failed_count());
        let raft = context.node.metrics();
        server
            .snapshot_apply_in_progress
            .set(signed(raft.snapshots_installing.value()));
        advance(&server.leader_changes_total, raft.leader_changes.value());
        advance(
            &server.heartbeat_send_failures_total,
            raft.heartbeat_failures.value(),
        );
        advance(
            &server.read_indexes_failed_total,
            raft.read_index_failures.value(),
        );
        server.auth_revision.set(signed(context.auth.revision()));
        known_peers(metrics, context);
        if let Some(version) = context.cluster.version() {
            server.set_cluster_version(version.rsplit_once('.').map_or(&*version, |v| v.0));
        }
    });
}

/// The members of the cluster, this one among them.
fn known_peers(metrics: &Metrics, context: &Context) {
    let known = &metrics.network.known_peers;
    known.reset();
    let local = format!("{:x}", context.header.member_id);
    for member in context.node.membership() {
        let remote = format!("{:x}", member.id);
        known.with_label_values(&[&local, &remote]).set(1);
    }
}

fn store_gauges(metrics: &Metrics, Scraped { context, hub, .. }: &Scraped) {
    let (mvcc, sizes, watch) = (&metrics.mvcc, context.backend.sizes(), hub.metrics());
    mvcc.db_total_size_bytes.set(signed(sizes.allocated_bytes));
    mvcc.db_in_use_bytes.set(signed(sizes.in_use_bytes));
    mvcc.keys_total
        .set(i64::try_from(context.store.keys_count()).unwrap_or(i64::MAX));
    mvcc.current_revision.set(context.store.revision());
    mvcc.compact_revision.set(context.store.compact_revision());
    mvcc.watcher_total.set(watch.watchers_count);
    mvcc.watch_stream_total.set(watch.streams_count);
    mvcc.slow_watcher_total.set(watch.slow_watchers_count);
    mvcc.pending_events_total.set(watch.pending_events_count);
    advance(&mvcc.events_total, watch.events_sent_total);
    let readers_count = context.store.readers_count();
    mvcc.db_open_read_transactions
        .set(signed(readers_count as u64));
}

/// Adds a counter that is read when a scrape comes.
fn counter(
    member: &Arc<Scraped>,
    name: &str,
    help: &str,
    read: impl Fn(&Node) -> u64 + Send + Sync + 'static,
) {
    source(member, SourceKind::Counter, name, help, read);
}

/// Adds a gauge that is read when a scrape comes.
fn gauge(
    member: &Arc<Scraped>,
    name: &str,
    help: &str,
    read: impl Fn(&Node) -> u64 + Send + Sync + 'static,
) {
    source(member, SourceKind::Gauge, name, help, read);
}

fn source(
    member: &Arc<Scraped>,
    kind: SourceKind,
    name: &str,
    help: &str,
    read: impl Fn(&Node) -> u64 + Send + Sync + 'static,
) {
    let (metrics, read) = (&member.context.metrics, node_reader(member, read));
    #[expect(clippy::cast_precision_loss, reason = "Prometheus numbers are floats")]
    metrics.add_source(kind, name, help, &[], move || read() as f64);
}

/// Reads the node through a weak reference; yields the default once the member is dropped.
fn node_reader<T: Default, F: Fn(&Node) -> T>(
    member: &Arc<Scraped>,
    read: F,
) -> impl Fn() -> T + use<T, F> {
    let member = Arc::downgrade(member);
    move || (member.upgrade()).map_or_else(T::default, |it| read(&it.context.node))
}

fn wal_sources(member: &Arc<Scraped>) {
    use std::sync::atomic::Ordering::Relaxed;
    counter(
        member,
        "etcd_disk_wal_write_bytes_total",
        "Bytes written to the WAL.",
        |n| n.wal_metrics().written_bytes.load(Relaxed),
    );
    counter(
        member,
        "quoin_wal_groups_total",
        "Writes with one fdatasync each.",
        |n| n.wal_metrics().groups.load(Relaxed),
    );
    counter(
        member,
        "quoin_wal_records_total",
        "Records written to the WAL.",
        |n| n.wal_metrics().records.load(Relaxed),
    );
    counter(
        member,
        "quoin_wal_buffer_hits_total",
        "Write buffers reused.",
        |n| n.wal_metrics().buffer_hits.load(Relaxed),
    );
    counter(
        member,
        "quoin_wal_buffer_misses_total",
        "Write buffers allocated.",
        |n| n.wal_metrics().buffer_misses.load(Relaxed),
    );
    counter(
        member,
        "quoin_wal_segments_recycled_total",
        "Segments reused.",
        |n| n.wal_metrics().segments_recycled.load(Relaxed),
    );
    member.context.metrics.add_histogram_source(
        "etcd_disk_wal_fsync_duration_seconds",
        "The latency distributions of fdatasync called by the WAL.",
        &[],
        node_reader(member, |n| reading(&n.wal_metrics().fsync)),
    );
}

fn stage_sources(metrics: &Metrics, node: &Node, registry: &Registry) {
    let of_raft = |stage, histogram: fn(&RaftMetrics) -> &Histogram| {
        let raft = Arc::clone(node.metrics());
        stage_source(metrics, stage, move || reading(histogram(&raft)));
    };
    let own = |stage, histogram: fn(&StageMetrics) -> &Histogram| {
        let registry = registry.clone();
        stage_source(metrics, stage, move || {
            reading(histogram(registry.stages()))
        });
    };
    own("queue", |stages| &stages.queue);
    of_raft("propose", |metrics| &metrics.propose_duration);
    of_raft("fsync", |metrics| &metrics.fsync_duration);
    of_raft("replicate", |metrics| &metrics.replicate_duration);
    own("apply", |stages| &stages.apply);
    own("reply", |stages| &stages.reply);
}

fn stage_source(
    metrics: &Metrics,
    stage: &str,
    read: impl Fn() -> HistogramReading + Send + Sync + 'static,
) {
    metrics.add_histogram_source(
        "quoin_proposal_stage_duration_seconds",
        "Time of an entry at each stage of a write.",
        &[("stage", stage)],
        read,
    );
}

fn reading(histogram: &Histogram) -> HistogramReading {
    let counts = histogram.counts();
    let above_count = counts.last().copied().unwrap_or(0);
    let bounds = quoin_raft::DURATION_BUCKET_BOUNDS.iter();
    #[expect(clippy::cast_precision_loss, reason = "bounds are far below 2^52")]
    let buckets = bounds
        .map(|microseconds| *microseconds as f64 / 1e6)
        .zip(counts)
        .collect();
    HistogramReading {
        buckets,
        above_count,
        sum_seconds: histogram.sum().as_secs_f64(),
    }
}

fn raft_sources(member: &Arc<Scraped>) {
    counter(
        member,
        "quoin_entry_pool_gets_total",
        "Entry buffers asked for.",
        |n| n.metrics().pool_gets.value(),
    );
    counter(
        member,
        "quoin_entry_pool_misses_total",
        "Entry buffers allocated.",
        |n| n.metrics().pool_misses.value(),
    );
    counter(
        member,
        "quoin_raft_peer_sent_bytes_total",
        "Bytes sent to peers.",
        |n| n.metrics().peer_sent_bytes.value(),
    );
    counter(
        member,
        "quoin_raft_peer_received_bytes_total",
        "Bytes from peers.",
        |n| n.metrics().peer_received_bytes.value(),
    );
    counter(
        member,
        "quoin_raft_proposals_total",
        "Entries proposed here.",
        |n| n.metrics().proposals.value(),
    );
    counter(
        member,
        "quoin_raft_read_index_rounds_total",
        "Read-index rounds.",
        |n| n.metrics().read_index_rounds.value(),
    );
    counter(
        member,
        "quoin_raft_disk_stalls_total",
        "Log writes that took longer than an election timeout.",
        |n| n.metrics().disk_stalls.value(),
    );
    counter(
        member,
        "quoin_raft_checkpoints_total",
        "Checkpoints for the log.",
        |n| n.metrics().checkpoints.value(),
    );
}

fn snapshot_sources(member: &Arc<Scraped>) {
    counter(
        member,
        "quoin_raft_snapshots_sent_total",
        "Snapshots sent.",
        |n| n.metrics().snapshots_sent.value(),
    );
    counter(
        member,
        "quoin_raft_snapshots_resumed_total",
        "Transfers of snapshots that went on after a break.",
        |n| n.metrics().snapshots_resumed.value(),
    );
    counter(
        member,
        "quoin_raft_snapshot_chunks_sent_total",
        "Chunks of snapshots sent, of 256 KiB or less.",
        |n| n.metrics().snapshot_chunks_sent.value(),
    );
    gauge(
        member,
        "quoin_raft_snapshots_sending",
        "Snapshots being sent.",
        |n| n.metrics().snapshots_sending.value(),
    );
    gauge(
        member,
        "quoin_raft_snapshots_waiting",
        "Snapshots waiting until others are sent.",
        |n| n.metrics().snapshots_waiting.value(),
    );
    counter(
        member,
        "quoin_raft_snapshots_received_total",
        "Snapshots installed.",
        |n| n.metrics().snapshots_received.value(),
    );
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
