//! A follower's way to its source's router, which can lose replies and delay calls.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use prost::Message;
use quoin_follow::{Call, DELIVERY_TIMEOUT, Dial, Opaque, Replies, Wire, WireError};
use quoin_proto::etcdserverpb::{AlarmRequest, SnapshotResponse, alarm_request::AlarmAction};
use quoin_proto::quoinapipb::{AnnounceRequest, MovePhase};
use quoin_store::etcd_file::Export;
use tonic::Status;

use super::Trace;
use crate::bootstrap::simulated::SimulatedMember;

/// An etcd without other clients.
const METRICS: &str =
    "etcd_debugging_mvcc_watch_stream_total 0\netcd_server_client_requests_total 0\n";

/// The called side. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Callee {
    /// Unset until the script has started it.
    pub(super) member: Arc<OnceLock<SimulatedMember>>,
    /// It hides the Move service, and so passes for an etcd.
    pub(super) is_etcd: bool,
    pub(super) loses_next_fence_reply: Arc<AtomicBool>,
    /// The next transaction arrives after its caller has given up.
    pub(super) delays_next_txn: Arc<AtomicBool>,
    /// The next snapshot takes 400 s.
    pub(super) slows_next_snapshot: Arc<AtomicBool>,
    /// Calls fail, and streams end at their next reply.
    pub(super) is_cut_off: Arc<AtomicBool>,
}

#[derive(Clone, Debug)]
pub(super) struct Link {
    /// Both names, for the trace.
    pub(super) label: String,
    pub(super) callee: Callee,
    pub(super) trace: Trace,
}

impl Dial for Link {
    fn connect(&self, _endpoint: usize) -> BoxFuture<'_, io::Result<Box<dyn Wire>>> {
        Box::pin(async { Ok(Box::new(self.clone()) as _) })
    }

    fn metrics(&self, _endpoint: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        Box::pin(async { Ok(METRICS.into()) })
    }
}

impl Wire for Link {
    fn call(&self, call: Call) -> BoxFuture<'_, Result<Replies, WireError>> {
        Box::pin(async { self.answer(call).await.map_err(WireError::Status) })
    }
}

impl Link {
    async fn answer(&self, call: Call) -> Result<Replies, Status> {
        let message = call.message.await.ok_or(Status::cancelled("given up"))?;
        let is_cut_off = Arc::clone(&self.callee.is_cut_off);
        let is_up = move || !is_cut_off.load(Ordering::Relaxed);
        let member = self.callee.member.get().filter(|_| is_up());
        let member = member.ok_or_else(|| Status::unavailable("not started"))?;
        if self.callee.is_etcd && call.path.starts_with("/quoinapipb.") {
            return Err(Status::unimplemented("unknown service"));
        }
        let (text, is_fence) = describe(call.path, &message).unzip();
        if let Some(text) = text {
            self.trace.note(format!("{}: {text}", self.label));
        }
        if call.path.ends_with("/Snapshot") {
            let is_slow = self
                .callee
                .slows_next_snapshot
                .swap(false, Ordering::Relaxed);
            return Ok(snapshot(member, if is_slow { 400 } else { 0 }));
        }
        let (client, request) = (member.client(None), Opaque(message));
        let delays = &self.callee.delays_next_txn;
        if call.path.ends_with("/Txn") && delays.swap(false, Ordering::Relaxed) {
            let (trace, label) = (self.trace.clone(), self.label.clone());
            tokio::spawn(async move {
                tokio::time::sleep(3 * DELIVERY_TIMEOUT).await;
                trace.note(format!("{label}: the delayed Txn arrives"));
                client.unary::<_, Opaque>(call.path, request).await
            });
            return Ok(stream::pending().boxed());
        }
        let replies = client.stream(call.path, stream::iter([request])).await?;
        let loses = &self.callee.loses_next_fence_reply;
        if is_fence == Some(true) && loses.swap(false, Ordering::Relaxed) {
            self.trace.note(format!("{}: no reply", self.label));
            return Ok(stream::pending().boxed());
        }
        let replies = replies.take_while(move |_| std::future::ready(is_up()));
        Ok(replies.map_ok(|Opaque(reply)| reply).boxed())
    }
}

/// A call that is no poll, in words, and whether it raises a fence.
fn describe(path: &str, message: &[u8]) -> Option<(String, bool)> {
    match path.rsplit('/').next()? {
        "Alarm" => match AlarmRequest::decode(message).unwrap().action() {
            AlarmAction::Get => None,
            AlarmAction::Activate => Some(("raise the fence".to_owned(), true)),
            AlarmAction::Deactivate => Some(("lift the fence".to_owned(), false)),
        },
        "Announce" => {
            let phase = AnnounceRequest::decode(message).unwrap().phase();
            Some((format!("Announce {phase:?}"), phase == MovePhase::Cutting))
        }
        name @ ("Snapshot" | "HashKV" | "Put" | "Txn" | "DeleteRange" | "Compact" | "Check") => {
            Some((name.to_owned(), false))
        }
        _ => None,
    }
}

/// Stands in for the real handler, whose thread the paused clock would not wait for.
fn snapshot(member: &SimulatedMember, seconds: usize) -> Replies {
    let mut file = Vec::new();
    let export = Export::new(member.store().read(), Vec::new());
    export.save(&mut file).unwrap();
    let piece = |index: usize| {
        let [from, to] = [index, index + 1].map(|it| file.len() * it / (seconds + 1));
        SnapshotResponse {
            blob: Bytes::copy_from_slice(&file[from..to]),
            ..SnapshotResponse::default()
        }
    };
    let send = async |(index, piece): (usize, SnapshotResponse)| {
        if index > 0 {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
        Ok(piece.encode_to_vec().into())
    };
    stream::iter(Vec::from_iter((0..=seconds).map(piece)))
        .enumerate()
        .then(send)
        .boxed()
}
