//! Facts about client connections, established by the listener and read by the layers above.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::Waker,
};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::budget::Client;

/// Bytes that one HTTP/2 stream may send before the server reads them, and so the most that a
/// request holds while it waits for a budget. The listener extends it for an admitted request.
pub const STREAM_WINDOW_BYTES: usize = 256 << 10;
/// Bytes of a reply that h2 buffers before it asks for more.
pub const SEND_BUFFER_BYTES: usize = 128 << 10;

/// A connection that takes this much between two looks has not stalled.
const PROGRESS_BYTES: usize = 32 << 10;

/// The remote end of a client connection. The listener builds it once, after the TLS handshake.
#[derive(Debug, Clone, Default)]
pub struct ConnectionInfo {
    /// From [`Connections::open`]; 0 for calls made inside the process.
    pub id: u64,
    /// Remote address; `None` on a unix socket and for calls made inside the process.
    pub remote: Option<SocketAddr>,
    /// The connection is protected by TLS.
    pub is_tls: bool,
    /// Common name of the client's certificate, if the certificate was verified and has one.
    pub common_name: Option<Arc<str>>,
}

/// The open client connections of one member, by id. Clones share the table.
#[derive(Debug, Clone, Default)]
pub struct Connections(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    last_id: u64,
    rows: BTreeMap<u64, Row>,
}

#[derive(Debug)]
struct Row {
    remote: Option<SocketAddr>,
    evicted: CancellationToken,
    /// Since the last `evict_stalled`.
    written_bytes: Arc<AtomicUsize>,
    priority: Arc<Priority>,
    /// Charges that had to wait or were refused, by budget.
    held_back: BTreeMap<&'static str, u64>,
}

/// A connection's row, which is removed on drop.
#[derive(Debug)]
pub struct OpenConnection {
    /// Never 0, and never used again.
    pub id: u64,
    /// Cancelled when the listener is to close the connection.
    pub evicted: CancellationToken,
    /// The listener adds the bytes that it writes to the connection.
    pub written_bytes: Arc<AtomicUsize>,
    /// The listener schedules the connection by it.
    pub priority: Arc<Priority>,
    connections: Connections,
}

/// Priority inheritance: a connection that holds bytes for which others wait is scheduled ahead
/// of the other busy connections, so that it returns them soon.
#[derive(Debug, Default)]
pub struct Priority {
    boosts_count: AtomicUsize,
    /// The connection's task, while it queues for a turn.
    task: AtomicWaker,
}

/// Raises the [`Priority`] of a connection until it is dropped.
#[derive(Debug)]
pub struct Boost(Arc<Priority>);

/// How often one budget has held one connection back.
#[derive(Debug, PartialEq, Eq)]
pub struct HeldBack {
    /// Charges that had to wait or were refused.
    pub count: u64,
    /// The remote address, or `unix-ID`.
    pub client: String,
    /// The budget's name.
    pub budget: &'static str,
}

impl Connections {
    /// Adds a connection.
    pub fn open(&self, remote: Option<SocketAddr>) -> OpenConnection {
        let (mut table, evicted) = (self.0.lock(), CancellationToken::new());
        table.last_id += 1;
        let id = table.last_id;
        let (written_bytes, priority) = (Arc::default(), Arc::default());
        let row = Row {
            written_bytes: Arc::clone(&written_bytes),
            priority: Arc::clone(&priority),
            remote,
            evicted: evicted.clone(),
            held_back: BTreeMap::new(),
        };
        table.rows.insert(id, row);
        OpenConnection {
            id,
            evicted,
            written_bytes,
            priority,
            connections: self.clone(),
        }
    }

    /// The token that is cancelled when the connection `id` is to be closed, if it is open.
    pub fn eviction(&self, id: u64) -> Option<CancellationToken> {
        Some(self.0.lock().rows.get(&id)?.evicted.clone())
    }

    /// Boosts the connection of `client`, if it has an open one.
    pub fn boost(&self, client: Client) -> Option<Boost> {
        let priority = Arc::clone(&self.0.lock().rows.get(&client.connection)?.priority);
        priority.boosts_count.fetch_add(1, Ordering::Release);
        priority.task.wake();
        Some(Boost(priority))
    }

    /// Has the listener close those of `suspects` that have taken next to nothing since the last
    /// call, and returns their names. A slow client may need longer for one large piece.
    pub fn evict_stalled(&self, suspects: &BTreeSet<u64>) -> Vec<String> {
        let mut evicted = Vec::new();
        for (id, row) in &self.0.lock().rows {
            let written_bytes = row.written_bytes.swap(0, Ordering::Relaxed);
            if written_bytes < PROGRESS_BYTES && suspects.contains(id) {
                row.evicted.cancel();
                evicted.push(name(*id, row.remote));
            }
        }
        evicted
    }

    /// The `count` highest counts of open connections, highest first.
    pub fn most_held_back(&self, count: usize) -> Vec<HeldBack> {
        let mut all = Vec::new();
        for (id, row) in &self.0.lock().rows {
            let counts = row.held_back.iter();
            all.extend(counts.map(|(budget, count)| (*count, *id, row.remote, *budget)));
        }
        all.sort_unstable();
        let highest = all.into_iter().rev().take(count);
        let named = highest.map(|(count, id, remote, budget)| HeldBack {
            count,
            client: name(id, remote),
            budget,
        });
        named.collect()
    }

    /// The address of a client, for reports.
    pub fn name_of(&self, client: Client) -> String {
        let table = self.0.lock();
        let row = table.rows.get(&client.connection);
        name(client.connection, row.and_then(|row| row.remote))
    }

    pub(crate) fn note_held_back(&self, client: Client, budget: &'static str) {
        if let Some(row) = self.0.lock().rows.get_mut(&client.connection) {
            *row.held_back.entry(budget).or_default() += 1;
        }
    }
}

impl Priority {
    /// Whether a boost is held. The next boost wakes `task`.
    pub fn is_boosted(&self, task: &Waker) -> bool {
        self.task.register(task);
        self.boosts_count.load(Ordering::Acquire) > 0
    }
}

impl Drop for Boost {
    fn drop(&mut self) {
        self.0.boosts_count.fetch_sub(1, Ordering::Release);
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.connections.0.lock().rows.remove(&self.id);
    }
}

fn name(id: u64, remote: Option<SocketAddr>) -> String {
    remote.map_or_else(|| format!("unix-{id}"), |remote| remote.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspect_is_spared_for_as_long_as_it_takes_bytes() {
        let connections = Connections::default();
        let [idle, slow, stalled] = [(); 3].map(|()| connections.open(None));
        let suspects = BTreeSet::from([slow.id, stalled.id]);
        slow.written_bytes.store(PROGRESS_BYTES, Ordering::Relaxed);
        assert_eq!(connections.evict_stalled(&suspects), ["unix-3"]);
        drop(stalled);
        assert_eq!(connections.evict_stalled(&suspects), ["unix-2"]);
        assert!(slow.evicted.is_cancelled() && !idle.evicted.is_cancelled());
    }
}
