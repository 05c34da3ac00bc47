//! Connections to a peer that this member cannot dial, but that can dial this member.
//!
//! The link asks the peer, over the peer's own control connection, to call back. The peer dials
//! with a reversed hello and then serves that connection as if it had accepted it. The listener
//! here hands it to the link.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};

use super::dial::Framed;
use super::frame::{Kind, OutFrame};
use super::peers::Shared;
use super::{Class, Outbox};

/// A peer's request to be called back.
pub(super) struct Callback {
    pub(super) peer: u64,
    pub(super) class: Class,
    /// From the membership, never from the request.
    pub(super) urls: Vec<String>,
}

/// Both sides of calling back, for all peers.
#[derive(Default)]
pub(crate) struct Callbacks {
    /// The connection on which each peer last probed this member, and its process id.
    outboxes: Mutex<HashMap<u64, (Outbox, u64)>>,
    waiting: Mutex<HashMap<(u64, Class), oneshot::Sender<Framed>>>,
    /// To the listener's task.
    requested: Mutex<Option<mpsc::Sender<Callback>>>,
}

impl Callbacks {
    /// `peer` understands requests on the connection of `outbox`.
    pub(super) fn register(&self, peer: u64, process: u64, outbox: &Outbox) {
        let mut outboxes = self.outboxes.lock();
        outboxes.retain(|_, (outbox, _)| !outbox.is_closed());
        outboxes.insert(peer, (outbox.clone(), process));
    }

    /// Asks `peer` for a connection. Fails at once if it has none to this member.
    pub(super) async fn ask(&self, peer: u64, class: Class, limit: Duration) -> Option<Framed> {
        let (outbox, process) = self.outboxes.lock().get(&peer).cloned()?;
        let (sender, connection) = oneshot::channel();
        self.waiting.lock().insert((peer, class), sender);
        let request = OutFrame::new(Kind::CallBack, class as u64, Bytes::new());
        outbox.try_send(request).ok()?;
        tokio::select! {
            biased;
            connection = connection => Some(Framed { process, ..connection.ok()? }),
            () = outbox.closed() => None,
            () = tokio::time::sleep(limit) => None,
        }
    }

    /// Hands a reversed connection to the link that waits for it, or closes it.
    pub(super) fn deliver(&self, peer: u64, class: Class, connection: Framed) {
        if let Some(link) = self.waiting.lock().remove(&(peer, class)) {
            let _ = link.send(connection);
        }
    }

    /// Queues a peer's request. If the queue is full, the peer asks again.
    pub(super) fn queue(&self, callback: Callback) {
        if let Some(requested) = &*self.requested.lock() {
            let _ = requested.try_send(callback);
        }
    }

    /// The requests of peers from now on.
    pub(super) fn requests(&self) -> mpsc::Receiver<Callback> {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        *self.requested.lock() = Some(sender);
        requests
    }
}

/// Resolves with a control connection that `peer` has opened while the present one stayed silent.
///
/// A firewall that drops packets to a leader's port lets its heartbeats through, so no election
/// helps, and `Timing::dead_after` outlasts a short lease. A peer that is only slow answers the
/// ping that comes with `overdue` before it can call back, which moves `heard`.
pub(super) async fn overtake(
    shared: &Shared,
    peer: u64,
    heard: &AtomicU64,
    overdue: &Notify,
) -> Framed {
    let timing = &shared.timing;
    loop {
        overdue.notified().await;
        let before = heard.load(Ordering::Relaxed);
        let is_silent = || heard.load(Ordering::Relaxed) == before;
        tokio::time::sleep(timing.ping_interval).await;
        if is_silent()
            && let Some(new) = shared
                .callbacks
                .ask(peer, Class::Control, timing.dead_after)
                .await
            && is_silent()
        {
            return new;
        }
    }
}

const REQUESTS_MAX: usize = 32;
