//! Charges a reply and hands it to the transport: whole, or from a task, piece by piece.
//!
//! hyper does not poll a body whose client takes nothing, so the task holds everything that
//! must be given up when the client stalls.

use std::sync::Arc;

use bytes::Bytes;
use quoin_base::budget::Charge;
use quoin_proto::{
    etcdserverpb::ResponseHeader,
    raw::{RangeResponse, response_op::Response},
};
use quoin_state::proposal::{KeysReply, Reads};
use quoin_store::mvcc::{RangeQuery, ReadTransaction, Store};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::{
    framing::Framing,
    pass::{CHUNK_BYTES, Measured, Pass, view_for},
};
use crate::service::{
    Meter,
    grpc::{pieces::Pieces, reply::ReplyBody, unary},
    offload::inline_time,
    status,
};

/// Chunks of one reply between the store and the socket: in the channel, in hyper and in h2.
const CHUNKS_IN_FLIGHT: usize = 3;
/// Once a client has taken this much, a second pass reads chunks of this size while the one before
/// is sent, as long as the budget has room to spare.
const AHEAD_BYTES: usize = 1 << 20;

/// A reply that is ready for the transport, and its figures for the log.
#[derive(Debug)]
pub(crate) struct Sent {
    pub(in crate::service) body: ReplyBody,
    pub(in crate::service) pairs_count: usize,
    /// The sum of `count` over its ranges.
    pub(in crate::service) keys_count: i64,
    pub(in crate::service) message_bytes: usize,
}

/// Where the task gets its chunks.
#[expect(clippy::large_enum_variant, reason = "one for each task")]
enum Chunks {
    Kept(std::vec::IntoIter<(Bytes, Charge)>),
    /// A second pass, and the charge that admitted it.
    Unread(Pass, Charge),
}

/// Reads the pairs of `reply`, and returns its body once the budget has room for it.
///
/// # Errors
/// The store failed or was replaced, the reply is above 4 GiB, or the budget stayed full.
pub(in crate::service) async fn send(
    store: &Store,
    meter: &Meter,
    reply: KeysReply,
) -> Result<Sent, Status> {
    let Some(reads) = reply.reads else {
        let message = match &reply.response {
            Response::ResponseRange(response) => unary::framed(response),
            Response::ResponsePut(response) => unary::framed(response),
            Response::ResponseDeleteRange(response) => unary::framed(response),
            Response::ResponseTxn(response) => unary::framed(response),
        };
        let message_bytes = message.len() - unary::PREFIX_BYTES;
        let body = ReplyBody::whole(meter.whole(message).await);
        return Ok(Sent::new(body, message_bytes, &[]));
    };
    // Boxed, to keep the future of a plain put small.
    Box::pin(send_pairs(store, meter, reply.response, Arc::from(reads))).await
}

/// Answers a query for one key at once. `None` if it fails, or would have to wait for the thread,
/// the disk or the budget; [`send`] handles those cases.
pub(in crate::service) fn try_point_read(
    view: ReadTransaction,
    meter: &Meter,
    query: RangeQuery,
    header: ResponseHeader,
) -> Option<Sent> {
    if !inline_time::is_left_for_point_read() {
        return None;
    }
    inline_time::counted(|| {
        let (view, mut kvs, mut bytes_left) = (view.in_memory(), Vec::new(), usize::MAX);
        let mut scan = view.scan(query).ok()?;
        let totals = scan.read(&view, &mut bytes_left, |pair| kvs.push(pair.clone()));
        let totals = totals.ok()??;
        let bytes = Meter::reply_bytes(kvs.iter().map(Bytes::len).sum());
        let charge = meter
            .budgets
            .replies
            .try_acquire_spare(meter.client, bytes)?;
        let response = RangeResponse {
            header: Some(header),
            kvs,
            more: totals.more,
            count: totals.count,
        };
        let message = unary::framed(&response);
        Some(Sent {
            pairs_count: response.kvs.len(),
            keys_count: totals.count,
            message_bytes: message.len() - unary::PREFIX_BYTES,
            body: ReplyBody::whole(charge.attach(message)),
        })
    })
}

async fn send_pairs(
    store: &Store,
    meter: &Meter,
    response: Response,
    reads: Arc<Reads>,
) -> Result<Sent, Status> {
    let sort_bytes = sort_bytes(store, &reads)?;
    let sorting = match sort_bytes {
        0 => None,
        bytes => Some(meter.reply(bytes).await?),
    };
    let mut pass = Pass::new(Arc::clone(&reads)).measure(store, meter).await?;
    if !pass.is_done() {
        return Err(status::reply_too_large(pass.bytes));
    }
    let (mut framing, message_bytes) = Framing::new(response, &pass.measured)?;
    let chunks = match pass.kept.take() {
        Some(mut kept) if kept.len() == 1 => {
            let (pairs, charge) = kept.swap_remove(0);
            let body = ReplyBody::whole(charge.attach(framing.fill(pairs)));
            return Ok(Sent::new(body, message_bytes, &pass.measured));
        }
        Some(kept) => Chunks::Kept(kept.into_iter()),
        None => {
            let (again, list_bytes) = pass.again();
            let window_bytes = pass.bytes.min(CHUNKS_IN_FLIGHT * pass.chunk_bytes_max);
            let bytes = Meter::reply_bytes(window_bytes + list_bytes.unwrap_or(sort_bytes));
            let charge = match sorting.filter(|charge| charge.bytes() >= bytes) {
                Some(mut charge) => {
                    charge.shrink_to(bytes);
                    charge
                }
                None => meter.reply(bytes).await?,
            };
            Chunks::Unread(again, charge)
        }
    };
    let (sender, pieces) = mpsc::channel(1);
    let (store, meter) = (store.clone(), meter.clone());
    let producer = produce(store, meter, chunks, (framing, pass.bytes), sender);
    let body = ReplyBody::Pieces(Pieces {
        message_bytes,
        pieces,
        parts: Box::default(),
        producer: Some(AbortOnDropHandle::new(tokio::spawn(producer))),
    });
    Ok(Sent::new(body, message_bytes, &pass.measured))
}

/// The reads run one after the other, so the largest sort counts.
fn sort_bytes(store: &Store, reads: &Reads) -> Result<usize, Status> {
    if !reads.reads.iter().any(|read| read.scan.is_sorted()) {
        return Ok(0);
    }
    let view = view_for(reads, store)?;
    let each = reads.reads.iter().map(|read| read.scan.sort_bytes(&view));
    Ok(each.max().unwrap_or(0))
}

async fn produce(
    store: Store,
    meter: Meter,
    mut chunks: Chunks,
    (mut framing, mut pairs_bytes): (Framing, usize),
    pieces: mpsc::Sender<[Bytes; 3]>,
) -> Result<(), Status> {
    let replies = &meter.budgets.replies;
    let free_slot = || async {
        let slot = meter.unless_stalled(replies, pieces.reserve()).await?;
        slot.map_err(|_closed| status::client_gone())
    };
    loop {
        let (pairs, charge, is_last);
        (chunks, pairs, charge, is_last) = match chunks {
            Chunks::Kept(mut kept) => {
                let (pairs, charge) = kept.next().ok_or_else(status::state_replaced)?;
                let is_last = kept.as_slice().is_empty();
                (Chunks::Kept(kept), pairs, charge, is_last)
            }
            Chunks::Unread(pass, admitted) => {
                let is_taken = pass.bytes >= AHEAD_BYTES;
                let spare = is_taken.then(|| replies.try_acquire_spare(meter.client, AHEAD_BYTES));
                let bytes = match &spare {
                    Some(Some(_)) => AHEAD_BYTES,
                    _ => free_slot().await.map(|_slot| CHUNK_BYTES)?,
                };
                let (pass, pairs) = pass.next(&store, &meter, bytes).await?;
                // A charge of its own: h2 may hold the piece for longer than this task lives.
                let charge = replies.force(meter.client, pairs.len());
                let is_last = pass.is_done();
                (Chunks::Unread(pass, admitted), pairs, charge, is_last)
            }
        };
        // The prefix has promised the first pass's length.
        let left = pairs_bytes.checked_sub(pairs.len());
        let left = left.filter(|left| *left == 0 || !is_last);
        pairs_bytes = left.ok_or_else(status::state_replaced)?;
        let [before, pairs, after] = framing.surround(pairs);
        free_slot()
            .await?
            .send([before, charge.attach(pairs), after]);
        if is_last {
            return Ok(());
        }
    }
}

impl Sent {
    fn new(body: ReplyBody, message_bytes: usize, measured: &[Measured]) -> Self {
        Self {
            body,
            pairs_count: measured.iter().map(|read| read.pairs_count).sum(),
            keys_count: measured.iter().map(|read| read.totals.count).sum(),
            message_bytes,
        }
    }
}
