//! History, Diff, RevisionAt and List: linearizable reads in pages of bounded size.

use std::{ops::ControlFlow, time::Duration};

use bytes::Bytes;
use prost::Message;
use quoin_base::{key_range::KeyRange, wall_time::TICKS_APART_MAX};
use quoin_proto::{etcdserverpb::RangeRequest, mvccpb::KeyValue, quoinapipb as pb};
use quoin_state::cluster::TimeMark;
use quoin_store::mvcc::{self, ReadTransaction, record::Record};
use tonic::Status;

use super::{QuoinService, count_within};
use crate::service::{
    Call,
    offload::beside::{self, Lane},
    status,
};

/// A page ends with the item that brings it to this size.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// Milliseconds by which a client's clock may be ahead when it asks for the present.
const CLOCK_SKEW_MAX: i64 = 5000;
const MARK_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The items of one reply.
struct Page<T> {
    items: Vec<T>,
    count_max: usize,
    bytes: usize,
}

impl<T: Message> Page<T> {
    fn new(limit: i64, max: usize) -> Self {
        Self {
            items: Vec::new(),
            count_max: count_within(limit, max),
            bytes: 0,
        }
    }

    /// Adds an item, or breaks if the page was full already.
    fn push(&mut self, item: impl FnOnce() -> T) -> ControlFlow<()> {
        if self.items.len() == self.count_max || self.bytes >= PAGE_BYTES_MAX {
            return ControlFlow::Break(());
        }
        let item = item();
        self.bytes += item.encoded_len();
        self.items.push(item);
        ControlFlow::Continue(())
    }
}

impl QuoinService {
    pub(super) async fn versions(
        &self,
        call: &Call,
        request: pb::HistoryRequest,
    ) -> Result<pb::HistoryResponse, Status> {
        let (header, cluster) = (self.context.header.clone(), self.context.cluster.clone());
        let (range, clock) = (
            KeyRange::One(request.key.clone()),
            self.context.clock.clone(),
        );
        self.read(call, &range, move |view| {
            let (timeline, now) = (cluster.timeline(), clock.now());
            let first_marked = timeline.first_with(0).map(|mark| mark.revision);
            let (mut page, mut more) = (Page::new(request.limit, 1000), false);
            let last = Some(request.before_revision).filter(|before| *before > 0);
            view.versions(&request.key, last.unwrap_or(i64::MAX) - 1, &mut |record| {
                let revision = record.mod_revision();
                let pushed = page.push(|| pb::Version {
                    kv: Some(copy_of(&record, false)),
                    deleted: record.is_tombstone(),
                    time: timeline.first_with(revision).map_or(now, |mark| mark.time),
                    unmarked: first_marked.is_none_or(|first| revision <= first),
                });
                more = pushed.is_break();
                pushed
            })?;
            Ok(pb::HistoryResponse {
                header: Some(header.with_revision(view.revision())),
                versions: page.items,
                more,
                compact_revision: view.compact_revision(),
            })
        })
        .await
    }

    pub(super) async fn differences(
        &self,
        call: &Call,
        request: pb::DiffRequest,
    ) -> Result<pb::DiffResponse, Status> {
        if request.from_revision < 1 || request.to_revision < 0 {
            return Err(status::invalid(
                "from_revision begins at 1, to_revision at 0",
            ));
        }
        let (header, lessor) = (self.context.header.clone(), self.context.lessor.clone());
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        self.read(call, &range.clone(), move |view| {
            let to = Some(request.to_revision).filter(|to| *to > 0);
            let to_revision = to.unwrap_or(view.revision());
            let (mut page, mut next_key) = (Page::new(request.limit, 10_000), Bytes::new());
            view.diff(&range, (request.from_revision, to_revision), &mut |found| {
                if found.is_same() {
                    return ControlFlow::Continue(());
                }
                let lease = found.before.as_ref().map_or(0, Record::lease);
                let pushed = page.push(|| pb::Change {
                    before: found.before.map(|it| copy_of(&it, request.keys_only)),
                    after: found.after.map(|it| copy_of(&it, request.keys_only)),
                    lease_gone: lease != 0 && !lessor.contains(lease),
                });
                pushed.map_break(|()| next_key = found.key)
            })?;
            Ok(pb::DiffResponse {
                header: Some(header.with_revision(view.revision())),
                changes: page.items,
                next_key,
                to_revision,
            })
        })
        .await
    }

    pub(super) async fn entries(
        &self,
        call: &Call,
        request: pb::ListRequest,
    ) -> Result<pb::ListResponse, Status> {
        let header = self.context.header.clone();
        self.read(call, &KeyRange::prefix(&request.prefix), move |view| {
            let (mut page, mut next_key) = (Page::new(request.limit, 1000), Bytes::new());
            let mut visit = |key: &[u8], count: Option<i64>| {
                let key = Bytes::copy_from_slice(key);
                let pushed = page.push(|| pb::ListEntry {
                    key: key.clone(),
                    is_prefix: count.is_some(),
                    count: count.unwrap_or(1),
                });
                pushed.map_break(|()| next_key = key)
            };
            let (prefix, start) = (&request.prefix, &request.start_key);
            match &request.contains[..] {
                [] => view.children(prefix, start, &mut visit),
                part => view.search(prefix, start, part, &mut visit),
            }
            Ok(pb::ListResponse {
                header: Some(header.with_revision(view.revision())),
                entries: page.items,
                next_key,
            })
        })
        .await
    }

    pub(super) async fn marked_revision(
        &self,
        time: i64,
    ) -> Result<pb::RevisionAtResponse, Status> {
        let context = &self.context;
        // This member's clock may just have started or jumped.
        if context.clock.compared_now().is_none() {
            context.linearize().await?;
            context.time().await;
        }
        let asked = context.clock.now();
        if time == i64::MAX {
            context.linearize().await?;
            let revision = context.store.revision();
            return Ok(pb::RevisionAtResponse {
                header: Some(context.header.with_revision(revision)),
                revision,
                marked_time: context.clock.now(),
            });
        }
        if time > asked + CLOCK_SKEW_MAX {
            return Err(status::future_time(asked));
        }
        context.linearize().await?;
        let revision = context.store.revision();
        // A clock that differs from the peers' cannot tell the present.
        let is_present = time >= asked && context.clock.offset() == 0;
        if !is_present {
            self.wait_marked(revision, time).await?;
        }
        let timeline = context.cluster.timeline();
        // Also for the present, which this member may take from the clock that went back.
        let marked = timeline.at(time).map_err(status::ambiguous_time);
        let mark = match (time >= asked, timeline.lead_over(time)) {
            // This member's clock is clearly behind the leader's, and so may be the caller's.
            (true, Some(1000..)) => return Err(status::clock_behind(asked)),
            (_, None) if is_present && marked.is_ok() => Some(TimeMark {
                revision,
                index: 0,
                time,
            }),
            _ => marked?,
        };
        let oldest = || timeline.first_with(0).map(|mark| mark.time);
        let mark = mark.ok_or_else(|| {
            status::unmarked_time(oldest(), context.cluster.has_lost_first_marks())
        })?;
        if let Some(revisions) = context.cluster.undated(&timeline, mark, time) {
            return Err(status::undated_time(revisions));
        }
        Ok(pb::RevisionAtResponse {
            header: Some(context.header.with_revision(revision)),
            revision: mark.revision,
            marked_time: mark.time,
        })
    }

    /// Waits for the marks that may date `revision` before `time`. The leader holds them back
    /// while the clocks are in doubt.
    async fn wait_marked(&self, revision: i64, time: i64) -> Result<(), Status> {
        let is_last = |it: TimeMark| {
            it.revision >= revision || time.saturating_sub(it.time) <= TICKS_APART_MAX
        };
        let marked = async {
            while !self.context.cluster.last_mark().is_none_or(is_last) {
                tokio::time::sleep(MARK_POLL_INTERVAL).await;
            }
        };
        let waited = tokio::time::timeout(self.context.limits.timeout, marked).await;
        waited.map_err(|_elapsed| status::timed_out())
    }

    /// Runs `work` off the connection's thread, between the two permission checks of a read.
    async fn read<T: Send + 'static>(
        &self,
        call: &Call,
        range: &KeyRange,
        work: impl FnOnce(&ReadTransaction) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<T, Status> {
        let context = &self.context;
        let needed = RangeRequest {
            key: range.start_key().clone(),
            range_end: range.range_end(),
            ..RangeRequest::default()
        };
        if needed.key.is_empty() {
            return Err(status::empty_key());
        }
        context.begin_read(call, &needed, false).await?;
        // The router charges the reply once it exists; this waits until there is room for one.
        let meter = context.meter.of(call.client());
        let _room = meter.wait(&meter.budgets.replies, PAGE_BYTES_MAX).await?;
        let store = context.store.clone();
        let found = beside::run(Lane::Walk, move || work(&store.read())).await?;
        context.authorize_read(call, &needed)?;
        found.map_err(|error| status::mvcc(&error))
    }
}

/// A pair in memory of its own: a slice would keep the record's whole block alive.
fn copy_of(record: &Record, without_value: bool) -> KeyValue {
    let value = if without_value {
        &[]
    } else {
        record.value_bytes()
    };
    KeyValue {
        key: Bytes::copy_from_slice(record.key_bytes()),
        value: Bytes::copy_from_slice(value),
        ..record.to_pair()
    }
}
