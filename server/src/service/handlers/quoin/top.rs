//! Top: each member reports its own load, and the one that was asked adds the reports up.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use quoin_base::key_range::KeyRange;
use quoin_proto::{
    etcdserverpb::Member,
    quoinapipb::{LaggingWatcher, Load, MemberLoad, StoredPrefix, TopRequest, TopResponse},
};
use quoin_state::{
    replica::Tag,
    top::{DEPTHS, NAME_BYTES_MAX, Sketch, WINDOW, groups_of, keep_highest},
    watch::Hub,
};
use quoin_store::mvcc::{Store, record};
use tokio::{sync::Mutex, time::Instant};
use tonic::Status;

use super::count_within;
use crate::service::{
    Context,
    offload::beside::{self, Lane},
    status,
};

/// Most rows of a list, by each measure.
const ROWS_MAX: usize = 64;
/// How long a member may take to report.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// Blocks read for the stored prefixes; a smaller store is read whole.
const SAMPLE_BYTES_MAX: u64 = 32 << 20;
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(10);

const FULL_LOOK_INTERVAL: Duration = Duration::from_secs(2);
const FULL_REMINDER_INTERVAL: Duration = Duration::from_secs(60);
const FULL_ROWS_COUNT: usize = 5;
/// A position in `DEPTHS`.
const TWO_SEGMENTS: usize = 1;

/// The largest prefixes, in the order of `DEPTHS`.
type Stored = [Vec<StoredPrefix>; DEPTHS.len()];

/// Answers Top for clients and peers. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Top {
    context: Arc<Context>,
    hub: Hub,
    /// Locked while it is renewed, so that callers share one reading.
    stored: Arc<Mutex<Option<(Instant, Stored)>>>,
}

/// The report of `member`, or why there is none.
async fn ask(
    node: &quoin_raft::Node,
    member: u64,
    request: TopRequest,
) -> Result<TopResponse, String> {
    let payload = Tag::Top.call(&request.encode_to_vec());
    let answer = node.request_member(member, payload).await;
    let answer = answer.map_err(|error| match error {
        quoin_raft::ForwardError::Handler(_) => "it is starting, or of an older release".to_owned(),
        _ => "unreachable".to_owned(),
    })?;
    TopResponse::decode(answer).map_err(|error| error.to_string())
}

impl Top {
    pub(crate) fn new(context: Context, hub: Hub) -> Self {
        Self {
            context: Arc::new(context),
            hub,
            stored: Arc::default(),
        }
    }

    /// Closes the recorder's windows. Runs until dropped.
    pub(crate) async fn close_windows(self) {
        loop {
            let opened = Instant::now();
            tokio::time::sleep(WINDOW).await;
            self.context.observers.top.close_window(opened.elapsed());
        }
    }

    pub(super) async fn of_cluster(&self, request: TopRequest) -> Result<TopResponse, Status> {
        let count = count_within(
            if request.limit == 0 {
                10
            } else {
                request.limit
            },
            ROWS_MAX,
        );
        let grouping = grouping_of(&request)?;
        let reports = self.context.members().into_iter();
        let reports = join_all(reports.map(|member| self.of_member(member, request))).await;
        let mut sum = TopResponse {
            header: Some(self.context.current_header()),
            ..TopResponse::default()
        };
        for report in reports {
            sum.members.extend(report.members);
            sum.keys.extend(report.keys);
            sum.prefixes.extend(report.prefixes);
            sum.clients.extend(report.clients);
            sum.users.extend(report.users);
            sum.watchers.extend(report.watchers);
            sum.slow_calls.extend(report.slow_calls);
        }
        for list in [
            &mut sum.keys,
            &mut sum.prefixes,
            &mut sum.clients,
            &mut sum.users,
        ] {
            add_up(list, count);
        }
        sum.watchers.sort_by_key(|it| Reverse(it.revisions_behind));
        sum.watchers.truncate(count);
        sum.slow_calls.sort_by_key(|it| Reverse(it.time));
        sum.slow_calls.truncate(count);
        if !request.members_only {
            sum.stored = self.stored_prefixes(grouping).await?;
            keep_highest(&mut sum.stored, count, stored_measures);
        }
        Ok(sum)
    }

    /// This member's own report, with as many rows as a sum may need.
    pub(crate) async fn own(&self, request: TopRequest) -> Result<TopResponse, Status> {
        let mut report = TopResponse::default();
        if !request.members_only {
            let (top, grouping) = (self.clone(), grouping_of(&request)?);
            let lists = move || TopResponse {
                watchers: top.lagging_watchers(),
                ..top.context.observers.top.report(ROWS_MAX, grouping)
            };
            report = beside::run(Lane::Short, lists).await?;
        }
        let (context, observers) = (&self.context, &self.context.observers);
        let (raft, signed) = (context.node.status(), u64::cast_signed);
        report.members.push(MemberLoad {
            is_leader: raft.leader == Some(raft.member_id),
            applied_index: context.header.applied.index(),
            revision: context.store.revision(),
            db_size: signed(context.backend.sizes().allocated_bytes),
            watchers: signed(self.hub.watchers_count() as u64),
            encryption_key: observers
                .keyring
                .as_ref()
                .map(|it| it.key_id())
                .unwrap_or_default(),
            alarms: context.alarm_texts(),
            ..observers.top.member_load()
        });
        Ok(report)
    }

    /// A report with exactly one member, which has an error if it did not answer.
    async fn of_member(&self, member: Member, request: TopRequest) -> TopResponse {
        let answer = if member.id == self.context.header.member_id {
            (self.own(request).await).map_err(|status| status.message().to_owned())
        } else {
            let asked = ask(&self.context.node, member.id, request);
            let answer = tokio::time::timeout(PEER_TIMEOUT, asked).await;
            answer.unwrap_or_else(|_elapsed| Err("no answer within a second".to_owned()))
        };
        let error = answer.as_ref().err().cloned().unwrap_or_default();
        let mut report = answer.unwrap_or_default();
        report.members = vec![MemberLoad {
            id: member.id,
            name: member.name,
            client_urls: member.client_urls,
            is_learner: member.is_learner,
            error,
            ..report.members.pop().unwrap_or_default()
        }];
        report
    }

    fn lagging_watchers(&self) -> Vec<LaggingWatcher> {
        let connections = &self.context.meter.budgets.connections;
        let lagging = self.hub.most_lagging(ROWS_MAX).into_iter();
        let rows = lagging.map(|(revisions_behind, range, client)| LaggingWatcher {
            member_id: self.context.header.member_id,
            client: connections.name_of(client),
            key: range
                .start_key()
                .slice(..range.start().len().min(NAME_BYTES_MAX)),
            is_range: !matches!(range, KeyRange::One(_)),
            revisions_behind,
        });
        rows.collect()
    }

    /// Logs the largest prefixes while the store is full. Runs until dropped.
    pub(crate) async fn explain_full_store(self) {
        let mut due = Instant::now();
        loop {
            tokio::time::sleep(FULL_LOOK_INTERVAL).await;
            if !self.context.alarms.no_space() {
                due = Instant::now();
            } else if due <= Instant::now()
                && let Ok(mut stored) = self.stored_prefixes(TWO_SEGMENTS).await
            {
                due = Instant::now() + FULL_REMINDER_INTERVAL;
                stored.sort_by_key(|row| -row.bytes);
                let name = |it: &StoredPrefix| match it.prefix.is_empty() {
                    true => format!("keys without a slash ({} bytes)", it.bytes),
                    false => format!("{} ({} bytes)", it.prefix.escape_ascii(), it.bytes),
                };
                tracing::error!(
                    largest_prefixes =
                        Vec::from_iter(stored.iter().take(FULL_ROWS_COUNT).map(name)).join(", "),
                    "the store is full, and refuses writes; `quoinctl status` says what to do"
                );
            }
        }
    }

    async fn stored_prefixes(&self, grouping: usize) -> Result<Vec<StoredPrefix>, Status> {
        let mut known = self.stored.lock().await;
        if known
            .as_ref()
            .is_none_or(|(at, _)| at.elapsed() > SAMPLE_AGE_MAX)
        {
            let store = self.context.store.clone();
            let sampled = beside::run(Lane::Walk, move || sample(&store)).await??;
            *known = Some((Instant::now(), sampled));
        }
        Ok(known
            .iter()
            .flat_map(|(_, stored)| stored[grouping].clone())
            .collect())
    }
}

/// The index in `DEPTHS`.
fn grouping_of(request: &TopRequest) -> Result<usize, Status> {
    let depth = if request.depth == 0 { 2 } else { request.depth };
    let found = DEPTHS.iter().position(|known| *known == depth);
    found.ok_or_else(|| status::invalid("depth must be 1, 2 or 3, or -1 or -2 for Kubernetes"))
}

/// Merges the rows of one name, and keeps the highest.
fn add_up(list: &mut Vec<Load>, count: usize) {
    let mut sums = BTreeMap::<Bytes, Load>::new();
    for row in list.drain(..) {
        let sum = sums.entry(row.name.clone()).or_default();
        sum.name = row.name;
        sum.calls_per_second += row.calls_per_second;
        sum.bytes_per_second += row.bytes_per_second;
    }
    list.extend(sums.into_values());
    keep_highest(list, count, |row| {
        [row.calls_per_second, row.bytes_per_second]
    });
}

fn sample(store: &Store) -> Result<Stored, Status> {
    /// The sketch counts in integers, and a record's weight is a fraction.
    const SCALE: f64 = 256.0;
    let mut sketches: [Sketch; DEPTHS.len()] = Default::default();
    let sampled = store
        .read()
        .backend()
        .sample(SAMPLE_BYTES_MAX, &mut |encoded, weight| {
            let (key, weight) = (record::key_of(encoded), (weight * SCALE) as u64);
            for (sketch, group) in sketches.iter_mut().zip(groups_of(key)) {
                sketch.add(&group, weight, weight * encoded.len() as u64);
            }
        });
    sampled.map_err(|error| status::internal(&error))?;
    Ok(sketches.map(|sketch| {
        let rows = sketch.rows().map(|(prefix, totals)| StoredPrefix {
            prefix: Bytes::copy_from_slice(prefix),
            bytes: (totals.bytes as f64 / SCALE) as i64,
            revisions: (totals.calls as f64 / SCALE) as i64,
        });
        rows.collect()
    }))
}

fn stored_measures(row: &StoredPrefix) -> [f64; 2] {
    [row.bytes as f64, row.revisions as f64]
}
