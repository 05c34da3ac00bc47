//! make-mirror: copies the keys as of one revision, then each later revision as a transaction.
//!
//! A write to the destination is never repeated after an unknown outcome, because the first one
//! could be applied after newer writes. The command ends instead and says where to resume.

use std::time::Duration;

use bytes::Bytes;
use quoin_client::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseLeasesRequest, LeaseTimeToLiveRequest,
};
use quoin_client::proto::quoinapipb::MoveStatusRequest;
use quoin_client::{Client, Delete, Error, Event, EventType, Get, Put, Txn, Watch};

use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR, describe};
use crate::flags::Flags;
use crate::progress::{Progress, Unit};

/// Writes to the destination.
struct Mirror {
    destination: Client,
    /// Length of the source's prefix, which `prefix` replaces.
    source_prefix_bytes: usize,
    prefix: Vec<u8>,
    operations_count_max: usize,
    /// Puts and deletions so far.
    written_count: u64,
}

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let [endpoints] = &flags.texts()[..] else {
        return Err(Failure::arguments(
            "make-mirror takes one destination argument",
        ));
    };
    let from = flags.text("prefix");
    let to = match (flags.switch("no-dest-prefix")?, flags.text("dest-prefix")) {
        (true, "") => "",
        (false, "") => from,
        (false, given) => given,
        (true, _) => {
            let text = "--dest-prefix and --no-dest-prefix exclude each other";
            return Err(Failure::arguments(text));
        }
    };
    let start = flags.integer("rev")?;
    let operations_count_max = usize::try_from(flags.integer("max-txn-ops")?).unwrap_or(0);
    if operations_count_max == 0 || start < 0 {
        let text = "--max-txn-ops must be positive, and --rev must not be negative";
        return Err(Failure::arguments(text));
    }
    let source = connect::client(flags, Patience::Endless).await?;
    let destination = connect::destination(flags, source.config(), endpoints)?;
    // The pages of the copy and the watch after it cannot tell that they are of different
    // histories. A watcher from before the copy can.
    let no_events = Watch::from(from)
        .for_prefix()
        .without_puts()
        .without_deletes();
    let mut sentinel = source.watch(no_events).await?;
    if (from.starts_with(to) || to.starts_with(from)) && is_same(&source, &destination).await {
        return Err(Failure::arguments(
            "the mirror would copy its own writes: name another cluster, or a --dest-prefix \
             that does not overlap --prefix",
        ));
    }
    let mut mirror = Mirror {
        destination,
        source_prefix_bytes: from.len(),
        prefix: to.into(),
        operations_count_max,
        written_count: 0,
    };
    let restored = async {
        loop {
            match sentinel.next().await {
                Some(Err(error @ Error::HistoryChanged { .. })) => return error,
                Some(_) => {}
                None => std::future::pending().await,
            }
        }
    };
    tokio::select! {
        biased;
        error = restored => Err(with_advice(error, 0)),
        ended = mirror.run(&source, from, start) => ended,
    }
}

/// Two clusters can have one id, and one cluster has many addresses. But only the same cluster, or
/// one that follows it, knows a lease of the destination.
async fn is_same(source: &Client, destination: &Client) -> bool {
    if (destination.endpoints()).any(|one| source.endpoints().any(|other| one == other)) {
        return true;
    }
    let request = LeaseGrantRequest {
        id: 0,
        ttl: PROBE_TTL_SECONDS,
    };
    // The first write reports a destination that refuses this.
    let Ok(LeaseGrantResponse { id, header, .. }) = destination.lease_grant(request).await else {
        return false;
    };
    let request = LeaseTimeToLiveRequest { id, keys: false };
    let is_known = match source.lease_time_to_live(request).await {
        Ok(lease) => lease.ttl > 0,
        // A standby refuses that call.
        Err(_) => follows(source, header.unwrap_or_default().cluster_id, id).await,
    };
    // Otherwise the lease expires.
    let _ = destination.revoke(id).await;
    is_known
}

/// Whether `standby` gets the `lease` of that cluster, also through other standbys. One that lags
/// can only be judged by its source's id.
async fn follows(standby: &Client, cluster_id: u64, lease: i64) -> bool {
    tokio::time::sleep(STANDBY_LAG).await;
    let status = standby.move_status(MoveStatusRequest {}).await;
    let listed = standby.leases(LeaseLeasesRequest {}).await;
    let is_current = |lag: u64| listed.is_ok() && Duration::from_millis(lag) < STANDBY_LAG;
    status.is_ok_and(|it| {
        it.source_cluster_id == cluster_id && !it.lag_millis.is_some_and(is_current)
    }) || listed.is_ok_and(|it| it.leases.iter().any(|it| it.id == lease))
}

/// A watch from beyond the next revision would skip writes in silence.
async fn check_start(source: &Client, prefix: &str, start: i64) -> Result<(), Failure> {
    // A standby refuses this read, and may only lag.
    let reply = source
        .get(Get::from(prefix).for_prefix().count_only())
        .await;
    match reply.ok().and_then(|it| it.header) {
        Some(header) if start - 1 > header.revision => {
            let text = format!(
                "--rev={start} is beyond the source's revision {}, as after a restore\n{GONE}",
                header.revision
            );
            Err(Failure::new(STATUS_ERROR, text))
        }
        _ => Ok(()),
    }
}

/// For a failure of the source's watch. `next` is the first revision that is not mirrored.
fn with_advice(error: Error, next: i64) -> Failure {
    let is_gone = matches!(
        error,
        Error::Compacted { .. } | Error::HistoryChanged { .. }
    );
    let mut failure = Failure::from(error);
    if !is_gone {
        return resumable(failure, next);
    }
    failure.text += &format!("\n{GONE}");
    failure
}

fn resumable(mut failure: Failure, next: i64) -> Failure {
    failure.text += &format!("\nTo resume, run the same command with --rev={next}");
    failure
}

impl Mirror {
    async fn run(&mut self, source: &Client, prefix: &str, start: i64) -> Result<(), Failure> {
        let next = match start {
            0 => self.copy(source, prefix).await? + 1,
            given => {
                check_start(source, prefix, given).await?;
                given
            }
        };
        self.follow(source, prefix, next).await
    }

    /// Copies all keys as of one revision, and returns that.
    async fn copy(&mut self, source: &Client, prefix: &str) -> Result<i64, Failure> {
        let progress = Progress::start("mirroring");
        let (mut start, end) = crate::arguments::range(prefix.into(), None, true, false);
        let (mut revision, mut total) = (0, 0);
        loop {
            let get = Get::range(start, end.clone()).revision(revision);
            let page = source.get(get.limit(PAGE_COUNT_MAX)).await?;
            if revision == 0 {
                revision = page.header.map_or(0, |header| header.revision);
                total = page.count.unsigned_abs();
            }
            let last = page.kvs.last().filter(|_| page.more);
            let next = last.map(|pair| [&pair.key[..], b"\0"].concat());
            let puts = page.kvs.into_iter().map(|pair| Event {
                kv: Some(pair),
                ..Event::default()
            });
            self.write(&puts.collect::<Vec<_>>(), COPY_BYTES_MAX)
                .await?;
            progress.set(self.written_count, total, Unit::Keys);
            match next {
                Some(next) => start = next.into(),
                None => return Ok(revision),
            }
        }
    }

    /// Mirrors changes until that fails. `next` is the first revision that is not mirrored.
    async fn follow(
        &mut self,
        source: &Client,
        prefix: &str,
        mut next: i64,
    ) -> Result<(), Failure> {
        let watch = Watch::from(prefix).for_prefix().start_revision(next);
        let mut watcher = source
            .watch(watch)
            .await
            .map_err(|it| with_advice(it, next))?;
        let first_report = tokio::time::Instant::now() + REPORT_INTERVAL;
        let mut reports = tokio::time::interval_at(first_report, REPORT_INTERVAL);
        let revision = |event: &Event| event.kv.as_ref().map_or(0, |pair| pair.mod_revision);
        loop {
            let response = tokio::select! {
                response = watcher.next() => response.unwrap_or(Err(Error::Closed)),
                _ = reports.tick() => {
                    let line = format!("{}\n", self.written_count);
                    crate::output::write(line.as_bytes()).map_err(|it| resumable(it, next))?;
                    continue;
                }
            };
            let response = response.map_err(|it| with_advice(it, next))?;
            for events in response.events.chunk_by(|a, b| revision(a) == revision(b)) {
                let written = self.write(events, usize::MAX).await;
                written.map_err(|it| resumable(it, next))?;
                next = events.first().map_or(next, |event| revision(event) + 1);
            }
        }
    }

    /// Applies `events` in as few transactions as the limits allow.
    async fn write(&mut self, events: &[Event], bytes_max: usize) -> Result<(), Failure> {
        let (mut txn, mut count, mut bytes) = (Txn::new(), 0, 0);
        for event in events {
            let Some(pair) = &event.kv else { continue };
            let rest = pair.key.get(self.source_prefix_bytes..).unwrap_or_default();
            let key = Bytes::from([&self.prefix[..], rest].concat());
            if key.is_empty() {
                crate::complain(
                    "Warning: skipping the key that equals --prefix; it would be empty",
                );
                continue;
            }
            let size = key.len() + pair.value.len();
            if count == self.operations_count_max || bytes + size > bytes_max {
                self.commit(std::mem::take(&mut txn), count).await?;
                (count, bytes) = (0, 0);
            }
            txn = match event.r#type() {
                EventType::Put => txn.then(Put::new(key, pair.value.clone())),
                EventType::Delete => txn.then(Delete::key(key)),
            };
            (count, bytes) = (count + 1, bytes + size);
        }
        self.commit(txn, count).await
    }

    async fn commit(&mut self, txn: Txn, count: usize) -> Result<(), Failure> {
        if count > 0 {
            self.destination.txn(txn).await.map_err(|error| {
                let text = format!("cannot write to the destination: {}", describe(&error));
                Failure::new(STATUS_ERROR, text)
            })?;
        }
        self.written_count += count as u64;
        Ok(())
    }
}

const GONE: &str =
    "The changes are gone: delete the mirrored keys at the destination, and start without --rev";
/// Twice the usual lag of a standby.
const STANDBY_LAG: Duration = Duration::from_secs(2);
const PROBE_TTL_SECONDS: i64 = 30;
/// Pairs in one read: at most 1.5 GiB with the largest values, within the limit of a reply.
const PAGE_COUNT_MAX: i64 = 1000;
/// Of one transaction of the first copy, well below the default `--max-request-bytes`.
const COPY_BYTES_MAX: usize = 512 * 1024;
/// Between the lines with the number of writes. Source: etcdctl 3.7.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
