//! The chunks of RangeStream.
//!
//! The whole stream reads at one revision, pinned with the first chunk. Only
//! the last chunk carries header, more and count. Source: etcd 3.7, whose
//! chunks grow and shrink with the size of the pairs.

use std::pin::Pin;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::{FutureExt as _, Stream, future::BoxFuture, stream};
use prost::Message;
use quoin_base::budget::Charge;
use quoin_proto::{etcdserverpb::RangeRequest, raw};
use quoin_state::apply::{is_long_range, range_query};
use quoin_store::mvcc::{self, RangeQuery, RangeResult, ReadTransaction, record};
use tokio::task::yield_now;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::service::{Call, Context, offload::beside::read, status};

/// What the service returns.
pub(crate) type RangeStream =
    Pin<Box<dyn Stream<Item = Result<raw::RangeStreamResponse, Status>> + Send + 'static>>;

/// Keys in the first chunk.
const FIRST_CHUNK_KEYS: i64 = 10;

/// Keys from which a chunk is read beside the thread of its connection.
const LONG_CHUNK_KEYS: i64 = 4096;

/// gRPC's default limit for a received message, less room for the header.
const CHUNK_BYTES_MAX: usize = (4 << 20) - 128;

/// Sending a smaller chunk takes less than handing the next read to another thread.
const AHEAD_BYTES_MIN: usize = 256 << 10;

/// Yields the cursor unless the stream is at its end, a chunk, and its charge if it was read ahead.
type Step =
    BoxFuture<'static, Result<(Option<Cursor>, raw::RangeResponse, Option<Charge>), Status>>;

/// What remains to be sent.
struct Cursor {
    context: Context,
    call: Call,
    /// The request with key and revision moved to where the next chunk starts.
    request: RangeRequest,
    /// Keys asked for in the next chunk.
    chunk_keys: i64,
    /// Pairs the client still wants; `None` without a limit.
    wanted: Option<i64>,
    /// Count of the whole range and revision of the store, known from the
    /// first chunk on.
    first: Option<(i64, i64)>,
}

/// Streams the answer to a validated request.
pub(crate) fn open(context: Context, call: Call, request: RangeRequest) -> RangeStream {
    let wanted = (request.limit > 0).then_some(request.limit);
    let cursor = Cursor {
        context,
        call,
        request,
        chunk_keys: FIRST_CHUNK_KEYS,
        wanted,
        first: None,
    };
    Box::pin(stream::unfold(Some(cursor.step(None)), |step| async move {
        let (cursor, chunk, _spare) = match step?.await {
            Ok(read) => read,
            Err(status) => return Some((Err(status), None)),
        };
        let next = match cursor {
            Some(cursor) => Some(cursor.follow(&chunk).await),
            None => None,
        };
        let range_response = Some(chunk);
        Some((Ok(raw::RangeStreamResponse { range_response }), next))
    }))
}

impl Cursor {
    /// The step after `chunk`. If that is large and the budget has room to spare, it begins at
    /// once, so that it reads while `chunk` is sent.
    async fn follow(self, chunk: &raw::RangeResponse) -> Step {
        let replies = &self.context.meter.budgets.replies;
        let spare = || replies.try_acquire_spare(self.call.client(), CHUNK_BYTES_MAX);
        let step = match (chunk.encoded_len() >= AHEAD_BYTES_MIN)
            .then(spare)
            .flatten()
        {
            None => self.step(None),
            spare => {
                let task = AbortOnDropHandle::new(tokio::spawn(self.step(spare)));
                // The task may share this thread, and has yet to hand its read to another.
                yield_now().await;
                task.map(|it| it.map_err(|_aborted| status::stopped())?)
                    .boxed()
            }
        };
        // tonic polls ahead to fill its buffer, and may then not be polled for long. This
        // makes it hand the buffer over before the next chunk takes a charge and a lane.
        yield_now().then(|()| step).boxed()
    }

    fn step(mut self, mut spare: Option<Charge>) -> Step {
        Box::pin(async move {
            let (chunk, is_last) = self.next_chunk(spare.is_some()).await?;
            if let Some(spare) = &mut spare {
                spare.shrink_to(chunk.encoded_len().min(CHUNK_BYTES_MAX));
            }
            Ok(((!is_last).then_some(self), chunk, spare))
        })
    }

    /// The next chunk, and whether it is the last. One that `is_ahead` is paid for.
    async fn next_chunk(&mut self, is_ahead: bool) -> Result<(raw::RangeResponse, bool), Status> {
        self.context.check_sound()?;
        let mut query = range_query(&self.request);
        let keys = self
            .wanted
            .map_or(self.chunk_keys, |wanted| wanted.min(self.chunk_keys));
        // A negative limit means all at once, as in etcd, as far as that fits a chunk.
        let whole = self.request.count_only || self.request.limit < 0;
        query.limit = if whole { 0 } else { keys };
        self.context.metrics.mvcc.range_total.inc();
        // The first chunk counts the whole range.
        query.counts = self.first.is_none();
        let store = &self.context.store;
        let is_long = (query.counts || whole) && is_long_range(&self.request, store);
        let is_long = is_long || is_ahead || keys >= LONG_CHUNK_KEYS;
        let needs_disk = mvcc::Error::is_not_in_memory;
        let meter = self.context.meter.of(self.call.client());
        // For the pairs until tonic has encoded them; the router charges the encoding.
        let _charge = match is_ahead {
            true => None,
            false => Some(meter.reply(CHUNK_BYTES_MAX).await?),
        };
        let work = move |view: &ReadTransaction| read_chunk(view, &query);
        let result = read(store, is_long, needs_disk, work).await?;
        if self.first.is_none() {
            // The first chunk pins the revision that all chunks are read at.
            self.context.authorize_read(&self.call, &self.request)?;
        }
        let mut result = result.map_err(|error| status::mvcc(&error))?;
        let fitting = fitting_count(&result.kvs);
        if fitting < result.kvs.len() {
            result.kvs.truncate(fitting);
            result.more = true;
            self.chunk_keys = i64::try_from(fitting).unwrap_or(i64::MAX);
        }
        if self.request.revision <= 0 {
            self.request.revision = result.revision;
        }
        let (count, store_revision) = *self.first.get_or_insert((result.count, result.revision));
        self.wanted = self.wanted.map(|wanted| wanted - result.kvs.len() as i64);
        let mut response = raw::RangeResponse {
            kvs: result.kvs,
            ..Default::default()
        };
        let last = !result.more || self.wanted == Some(0);
        if last {
            response.header = Some(self.context.header.with_revision(store_revision));
            response.more = result.more;
            response.count = count;
        } else {
            self.advance(&response);
        }
        Ok((response, last))
    }

    /// Moves behind the last key of `chunk` and adapts the chunk size to the
    /// size of the pairs.
    fn advance(&mut self, chunk: &raw::RangeResponse) {
        let bytes = chunk.encoded_len();
        let target = self.context.limits.request_bytes_max;
        if bytes < target / 2 {
            self.chunk_keys = self.chunk_keys.saturating_mul(2);
        } else if bytes > target.saturating_mul(2) {
            self.chunk_keys = (self.chunk_keys / 2).max(1);
        }
        if let Some(last) = chunk.kvs.last() {
            self.request.key = successor(record::key_of(last));
        }
    }
}

/// The answer to `query`, cut off after the first pair beyond [`CHUNK_BYTES_MAX`]. Pairs that
/// were not read alone are copied, so that they keep no blocks alive.
fn read_chunk(view: &ReadTransaction, query: &RangeQuery) -> Result<RangeResult, mvcc::Error> {
    let (mut kvs, mut bytes_left) = (Vec::new(), CHUNK_BYTES_MAX + 1);
    let reads_alone = view.backend().has_block_file() && !query.keys_only;
    let copy = |pair: &Bytes| {
        kvs.push(match reads_alone && pair.is_unique() {
            true => pair.clone(),
            false => Bytes::copy_from_slice(pair),
        });
    };
    let totals = view
        .scan(query.clone())?
        .read(view, &mut bytes_left, copy)?;
    let count = match totals {
        Some(totals) => totals.count,
        None if query.counts => {
            let count_only = RangeQuery {
                count_only: true,
                ..query.clone()
            };
            view.range(&count_only)?.count
        }
        None => 0,
    };
    Ok(RangeResult {
        kvs,
        more: totals.is_none_or(|totals| totals.more),
        count,
        revision: view.revision(),
    })
}

/// How many of `pairs` fit into one message for a client with gRPC's default limit; at least one.
fn fitting_count(pairs: &[Bytes]) -> usize {
    let mut bytes = 0;
    let fitting = pairs.iter().take_while(|pair| {
        bytes += 1 + prost::length_delimiter_len(pair.len()) + pair.len();
        bytes <= CHUNK_BYTES_MAX
    });
    fitting.count().max(1)
}

/// The least key above `key`.
fn successor(key: &[u8]) -> Bytes {
    let mut next = BytesMut::with_capacity(key.len() + 1);
    next.put_slice(key);
    next.put_u8(0);
    next.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_stays_below_the_default_limit_of_clients() {
        let pairs = |count, bytes| vec![Bytes::from(vec![0; bytes]); count];
        assert_eq!(fitting_count(&pairs(10, 1000)), 10);
        assert_eq!(fitting_count(&pairs(10, 1 << 20)), 3);
        assert_eq!(fitting_count(&pairs(2, 5 << 20)), 1);
    }
}
