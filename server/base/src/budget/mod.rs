//! Byte budgets: fair semaphores over the memory that clients can make a member hold.
//!
//! A [`Budget`] has two lanes, so that small charges never queue behind large ones. `lane` has
//! the rules of each. A task must not wait for a budget while it holds a charge of that budget:
//! two such tasks could wait for each other.
//!
//! docs/overload.md is the contract. `config/memory` derives the sizes from `--memory-limit`, and
//! `service/grpc/meter` decides what a call is charged and how long it waits.
//!
//! - A request is admitted by its length prefix (`service/grpc/unary`), and a write queues fairly
//!   (`proposal/fair_queue`). A charge that is attached to a reply's bytes returns when h2 has
//!   written them.
//! - Messages on streams are charged and timed while they arrive (`service/grpc/request_body`). A
//!   WebSocket's payload passes in pieces to the JSON splitter (`gateway/frames`).
//! - `listener/schedule` limits the work in one poll of a connection's task, and queues busy
//!   connections behind Raft. A connection whose upload holds a charge gets priority, because
//!   others wait for that charge (`base/connection`).
//! - Queued watch events are evicted from stalled streams (`watch/eviction`). A large response
//!   leaves in pieces (`watch/transfer`), which equal watchers share (`watch/loader`).
//! - Apply waits while the backend is a quarter above its hot limit (`StateMachine::backpressure`),
//!   and entries stay in the log meanwhile. `leadership/progress` hands over if such a member is
//!   elected.

mod lane;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use self::lane::Lane;
use crate::connection::Connections;

/// Largest charge of the small lane. Every connection may hold this much, even in a full lane.
pub const SMALL_BYTES_MAX: usize = 32 << 10;

/// The unit of fairness: budgets are shared between users, then between a user's connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Client {
    /// A hash of the user's name; 0 for an anonymous caller.
    pub user: u64,
    /// The connection's id; 0 for a call made inside the process.
    pub connection: u64,
}

impl Client {
    /// The member itself.
    pub const INTERNAL: Self = Self {
        user: 0,
        connection: 0,
    };
}

/// The budgets of one member. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Budgets {
    /// Open calls with their small requests, and what large requests have sent while they wait.
    pub calls: Budget,
    /// Large requests, from their first byte until they are answered.
    pub requests: Budget,
    /// Replies that the client has not taken yet.
    pub replies: Budget,
    /// Events that wait to be sent to watchers.
    pub watch: Budget,
    /// Watch streams, their watchers and the keys that these name.
    pub watchers: Budget,
    /// Replies that are buffered whole, for JSON or gzip.
    pub transcoding: Budget,
    /// Steps of long reads that run at the same time.
    pub scans: Budget,
    /// Writes that wait for their outcome.
    pub proposals: Budget,
    /// The open connections that the budgets are shared between.
    pub connections: Connections,
}

impl Budgets {
    /// Every budget.
    pub fn all(&self) -> [&Budget; 8] {
        [
            &self.calls,
            &self.requests,
            &self.replies,
            &self.watch,
            &self.watchers,
            &self.transcoding,
            &self.scans,
            &self.proposals,
        ]
    }
}

/// A number of bytes, shared fairly. Clones share them.
#[derive(Clone, Debug)]
pub struct Budget(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    name: &'static str,
    /// The small lane, then the large one.
    lanes: [Mutex<Lane>; 2],
    connections: Connections,
}

/// A budget's figures at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Bytes of both lanes.
    pub capacity_bytes: usize,
    /// Bytes that are charged.
    pub used_bytes: usize,
    /// Charges that wait.
    pub waiting_count: usize,
    /// Charges that had to wait or were refused, since the start.
    pub held_back_count: u64,
}

/// Bytes taken from a budget. Dropping the charge returns them.
#[derive(Debug)]
#[must_use]
pub struct Charge {
    budget: Budget,
    client: Client,
    lane: usize,
    bytes: usize,
    /// The charge belongs to bytes that wait for the client to take them.
    is_unsent: bool,
}

impl Budget {
    /// An unnamed budget, a quarter of which is for small charges.
    pub fn new(capacity_bytes: usize) -> Self {
        let small_bytes = capacity_bytes / 4;
        let lanes = [small_bytes, capacity_bytes - small_bytes];
        Self::named("", lanes, Connections::default())
    }

    /// A budget with lanes of these sizes, small first, which tells `connections` whom it holds
    /// back.
    pub fn named(name: &'static str, lanes: [usize; 2], connections: Connections) -> Self {
        let [small, large] = lanes;
        let lanes = [Lane::new(small, SMALL_BYTES_MAX), Lane::new(large, 0)];
        Self(Arc::new(Shared {
            name,
            lanes: lanes.map(Mutex::new),
            connections,
        }))
    }

    /// Waits for `bytes`. A charge larger than half of its lane passes once that half is free.
    ///
    /// # Cancel safety
    /// A dropped call gives up its place in the queue, and holds nothing.
    pub async fn acquire(&self, client: Client, bytes: usize) -> Charge {
        let lane = lane_of(bytes);
        let (ticket, granted) = {
            let mut locked = self.0.lanes[lane].lock();
            if locked.try_take(client, bytes) {
                return self.charge(client, bytes);
            }
            let (sender, granted) = oneshot::channel();
            (locked.enqueue(client, bytes, sender), granted)
        };
        self.0.connections.note_held_back(client, self.0.name);
        let mut waiting = Waiting {
            charge: Some(self.charge(client, bytes)),
            ticket,
        };
        // The lane drops the sender only after it has granted the bytes.
        let _ = granted.await;
        waiting.charge.take().expect("taken only here and on drop")
    }

    /// Takes `bytes` if [`Self::acquire`] would not have to wait.
    pub fn try_acquire(&self, client: Client, bytes: usize) -> Option<Charge> {
        if self.0.lanes[lane_of(bytes)].lock().try_take(client, bytes) {
            return Some(self.charge(client, bytes));
        }
        self.0.connections.note_held_back(client, self.0.name);
        None
    }

    /// Takes `bytes` that only save work, if the lane stays half empty.
    pub fn try_acquire_spare(&self, client: Client, bytes: usize) -> Option<Charge> {
        let is_taken = self.0.lanes[lane_of(bytes)]
            .lock()
            .try_take_spare(client, bytes);
        is_taken.then(|| self.charge(client, bytes))
    }

    /// Charges bytes that exist already, even beyond the capacity. Later charges wait for them.
    pub fn force(&self, client: Client, bytes: usize) -> Charge {
        self.0.lanes[lane_of(bytes)].lock().take(client, bytes);
        self.charge(client, bytes)
    }

    /// Whether any charge waits.
    pub fn is_contended(&self) -> bool {
        self.usage().waiting_count > 0
    }

    /// The connections that have taken none of their attached bytes since the last call, in the
    /// lanes that have held a charge back since then.
    pub fn take_stalled(&self) -> Vec<u64> {
        let lanes = self.0.lanes.iter();
        lanes.flat_map(|lane| lane.lock().take_stalled()).collect()
    }

    /// Its label in metrics.
    pub fn name(&self) -> &'static str {
        self.0.name
    }

    /// The figures of now.
    pub fn usage(&self) -> Usage {
        let [small, large] = self.0.lanes.each_ref().map(|lane| lane.lock().usage());
        Usage {
            capacity_bytes: small.capacity_bytes + large.capacity_bytes,
            used_bytes: small.used_bytes + large.used_bytes,
            waiting_count: small.waiting_count + large.waiting_count,
            held_back_count: small.held_back_count + large.held_back_count,
        }
    }

    fn charge(&self, client: Client, bytes: usize) -> Charge {
        Charge {
            budget: self.clone(),
            client,
            lane: lane_of(bytes),
            bytes,
            is_unsent: false,
        }
    }
}

impl Charge {
    /// The bytes that it holds.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns what it holds beyond `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        if bytes < self.bytes {
            self.lane().lock().release(self.client, self.bytes - bytes);
            self.bytes = bytes;
        }
    }

    /// Ties the charge to `bytes` that go to the client: it is returned with their last slice,
    /// which h2 drops when it has written it.
    pub fn attach(mut self, bytes: Bytes) -> Bytes {
        self.lane().lock().note_unsent(self.client);
        self.is_unsent = true;
        Bytes::from_owner(Charged {
            bytes,
            _charge: self,
        })
    }

    fn lane(&self) -> &Mutex<Lane> {
        &self.budget.0.lanes[self.lane]
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if self.bytes == 0 && !self.is_unsent {
            return;
        }
        let mut lane = self.lane().lock();
        if self.is_unsent {
            lane.note_sent(self.client);
        }
        lane.release(self.client, self.bytes);
    }
}

/// A place in a lane's queue, with the charge that it becomes.
struct Waiting {
    charge: Option<Charge>,
    ticket: u64,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if let Some(charge) = &mut self.charge {
            let was_waiting = charge.lane().lock().cancel(charge.client, self.ticket);
            if was_waiting {
                charge.bytes = 0;
            }
        }
    }
}

struct Charged {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn lane_of(bytes: usize) -> usize {
    usize::from(bytes > SMALL_BYTES_MAX)
}
