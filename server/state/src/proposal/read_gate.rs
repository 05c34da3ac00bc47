//! Linearizable reads: one read-index round for all that wait.
//!
//! A round only vouches for reads that began before it did, so a reader that arrives later needs
//! the next one. On a long link that begins without waiting for the last (`window`). Before a
//! round begins every connection that has requests at hand gets its turn, so that readers that
//! arrived together are in it together. Source: Raft dissertation, section 6.4.

use std::{future::Future, pin::Pin, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use quoin_failpoint::planted;
use quoin_raft::LogId;
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};

use super::{
    applied::Applied,
    window::{DelayFn, Window},
};

/// Asks the leader, with a quorum behind it, for the position that so many
/// readers must wait for.
pub type ReadIndexFn = Arc<
    dyn Fn(u32) -> Pin<Box<dyn Future<Output = Result<LogId, ReadError>> + Send>> + Send + Sync,
>;

/// Why a read could not be made linearizable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Leadership moved while the read waited.
    #[error("leader changed")]
    LeaderChanged,
    /// The member is stopping.
    #[error("the member is stopping")]
    Stopped,
}

/// Batches readers into rounds. Cheap to clone.
#[derive(Clone)]
pub struct ReadGate {
    shared: Arc<Shared>,
}

struct Shared {
    read_index: ReadIndexFn,
    applied: Applied,
    /// Readers for the next round, and whether a round is under way. Held for
    /// a push or a take only.
    queue: Mutex<Queue>,
    /// Notified by the first reader of the next round.
    arrived: Notify,
    /// Notified by the reader that brings the queue to `Queue::expected_count`.
    gathered: Notify,
    delay: DelayFn,
}

type Reader = oneshot::Sender<Result<(), ReadError>>;

#[derive(Default)]
struct Queue {
    waiting: Vec<Reader>,
    running: bool,
    /// The length of `waiting` once all readers of the last crowd have come back.
    expected_count: usize,
    /// Since when each round that waits for apply has waited, oldest first.
    applying_since: Vec<Instant>,
}

impl Queue {
    /// A round without a quorum does not end: who has left meanwhile goes before the queue
    /// grows, so that it is never longer than twice those who wait.
    fn make_room(&mut self) {
        if self.waiting.len() == self.waiting.capacity() {
            self.waiting.retain(|waiter| !waiter.is_closed());
            let waiting_count = self.waiting.len();
            self.waiting.reserve(waiting_count.max(ROOM_MIN));
        }
    }
}

impl std::fmt::Debug for ReadGate {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("ReadGate")
            .field("applied", &self.shared.applied)
            .finish()
    }
}

impl ReadGate {
    /// A gate over `read_index`.
    pub fn new(read_index: ReadIndexFn, applied: Applied) -> Self {
        Self::paced(read_index, applied, Arc::new(Duration::default))
    }

    /// The same, with overlapping rounds where `delay` is long.
    pub fn paced(read_index: ReadIndexFn, applied: Applied, delay: DelayFn) -> Self {
        Self {
            shared: Arc::new(Shared {
                read_index,
                applied,
                gathered: Notify::new(),
                queue: Mutex::default(),
                arrived: Notify::new(),
                delay,
            }),
        }
    }

    /// One that only proves who leads: it does not wait until anything is applied.
    pub fn of_leadership(&self) -> Self {
        let read_index = Arc::clone(&self.shared.read_index);
        let delay = Arc::clone(&self.shared.delay);
        Self::paced(read_index, Applied::new(u64::MAX, 0), delay)
    }

    /// Returns once a local read sees everything acknowledged before the call.
    ///
    /// # Errors
    /// Leadership moved, or the member stops.
    ///
    /// # Cancel safety
    /// Safe: a reader that leaves only drops its place in the round.
    pub async fn pass(&self) -> Result<(), ReadError> {
        let (waiter, passed) = oneshot::channel();
        let start = {
            let mut queue = self.shared.queue.lock();
            queue.make_room();
            queue.waiting.push(waiter);
            if queue.running && queue.waiting.len() == 1 {
                self.shared.arrived.notify_one();
            }
            if queue.waiting.len() == queue.expected_count {
                self.shared.gathered.notify_waiters();
            }
            !std::mem::replace(&mut queue.running, true)
        };
        if start {
            let gate = self.clone();
            // Detached on purpose: it ends by itself when nobody waits.
            tokio::spawn(async move { gate.run_rounds().await });
        }
        passed.await.unwrap_or(Err(ReadError::Stopped))
    }

    /// As [`Self::pass`], however many elections come between.
    ///
    /// # Errors
    /// The member stops.
    pub async fn pass_across_elections(&self) -> Result<(), ReadError> {
        loop {
            match self.pass().await {
                Err(ReadError::LeaderChanged) => tokio::time::sleep(ELECTION_PAUSE).await,
                passed => return passed,
            }
        }
    }

    /// Whether a round waits until entries are applied, and has for this long.
    pub fn is_late(&self, patience: Duration) -> bool {
        let since = self.shared.queue.lock().applying_since.first().copied();
        since.is_some_and(|since| since.elapsed() >= patience)
    }

    async fn run_rounds(&self) {
        let mut window = Window::new(Arc::clone(&self.shared.delay));
        let mut rounds = FuturesUnordered::new();
        loop {
            let has_readers = {
                let mut queue = self.shared.queue.lock();
                queue.running = !(queue.waiting.is_empty() && rounds.is_empty());
                if !queue.running {
                    return;
                }
                !queue.waiting.is_empty()
            };
            let open = window.open(rounds.len(), 1);
            tokio::select! {
                biased;
                Some(()) = rounds.next() => {}
                () = self.shared.arrived.notified(), if !has_readers => {}
                () = open, if has_readers => {
                    tokio::task::yield_now().await;
                    let mut readers = std::mem::take(&mut self.shared.queue.lock().waiting);
                    readers.retain(|reader| !reader.is_closed());
                    if !readers.is_empty() {
                        window.note_batch(readers.len());
                        rounds.push(self.round(readers));
                    }
                }
            }
        }
    }

    async fn round(&self, readers: Vec<Reader>) {
        let count = u32::try_from(readers.len()).unwrap_or(u32::MAX);
        let position = (self.shared.read_index)(count).await;
        if let Ok(position) = position
            && !self.shared.applied.has_reached(position)
            && !planted!("proposal-read-before-apply")
        {
            let since = Instant::now();
            self.shared.queue.lock().applying_since.push(since);
            self.shared.applied.wait_for(position).await;
            let applying = &mut self.shared.queue.lock().applying_since;
            applying.extract_if(.., |other| *other == since).next();
        }
        let gathered = (count >= CROWD_COUNT).then(|| {
            let mut queue = self.shared.queue.lock();
            queue.expected_count = queue.waiting.len() + readers.len();
            self.shared.gathered.notified()
        });
        for reader in readers {
            // A reader that timed out has left.
            let _ = reader.send(position.map(drop));
        }
        // A round costs the same whatever its size, so after a crowd the next readers gather.
        if let Some(gathered) = gathered {
            let _ = tokio::time::timeout(gathering(count), gathered).await;
        }
    }
}

/// How long a round with this many readers waits at most for them to come back.
fn gathering(readers_count: u32) -> Duration {
    GATHER_PAUSE
        .saturating_mul(readers_count / CROWD_COUNT)
        .min(GATHER_PAUSE_MAX)
}

/// Before another round, if leadership has moved.
const ELECTION_PAUSE: Duration = Duration::from_millis(100);
/// Readers in one round from which on the next gathers first.
const CROWD_COUNT: u32 = 32;
/// How long it gathers per such crowd in the round before: little beside the
/// time that so many readers queue for anyway.
const GATHER_PAUSE: Duration = Duration::from_millis(1);
/// Longest gathering.
const GATHER_PAUSE_MAX: Duration = Duration::from_millis(5);
/// Places that a queue has at least, once it had to grow.
const ROOM_MIN: usize = 64;

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn only_crowds_gather_and_never_for_long() {
        assert_eq!(gathering(CROWD_COUNT - 1), Duration::ZERO);
        assert_eq!(gathering(2 * CROWD_COUNT), 2 * GATHER_PAUSE);
        assert_eq!(gathering(u32::MAX), GATHER_PAUSE_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_crowd_that_has_come_back_waits_for_no_timer() {
        let read_index: ReadIndexFn = Arc::new(|_| Box::pin(async { Ok(LogId::default()) }));
        let (gate, began) = (
            ReadGate::new(read_index, Applied::new(1, 1)),
            Instant::now(),
        );
        for (count, waited) in [(64, 0), (64, 0), (64, 0), (63, 2)] {
            let readers = (0..count).map(|_| gate.pass());
            futures_util::future::try_join_all(readers).await.unwrap();
            assert_eq!(began.elapsed(), waited * GATHER_PAUSE);
        }
    }

    #[tokio::test]
    async fn readers_that_left_take_no_room_while_there_is_no_quorum() {
        let read_index: ReadIndexFn = Arc::new(|_readers| Box::pin(std::future::pending()));
        let gate = ReadGate::new(read_index, Applied::new(1, 1));
        for _ in 0..10_000 {
            assert!(futures_util::poll!(std::pin::pin!(gate.pass())).is_pending());
        }
        tokio::task::yield_now().await;
        let queue = gate.shared.queue.lock();
        assert!(queue.waiting.capacity() <= 4 * ROOM_MIN);
    }

    #[tokio::test]
    async fn readers_that_arrive_together_share_a_round() {
        let rounds = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&rounds);
        let read_index: ReadIndexFn = Arc::new(move |_readers| {
            let index = counted.fetch_add(1, Ordering::Relaxed) + 1;
            Box::pin(async move {
                tokio::task::yield_now().await;
                Ok(LogId { term: 1, index })
            })
        });
        let gate = ReadGate::new(read_index, Applied::new(100, 1));
        let readers = (0..50).map(|_| gate.pass());
        for result in futures_util::future::join_all(readers).await {
            result.unwrap();
        }
        assert!(rounds.load(Ordering::Relaxed) <= 2);
    }

    #[tokio::test]
    async fn a_reader_waits_until_the_index_is_applied() {
        let applied = Applied::new(1, 1);
        let gate = ReadGate::new(
            Arc::new(|_readers| Box::pin(async { Ok(LogId { term: 1, index: 5 }) })),
            applied.clone(),
        );
        let reader = tokio::spawn(async move { gate.pass().await });
        tokio::task::yield_now().await;
        assert!(!reader.is_finished());
        applied.publish(5, 1);
        reader.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_failed_round_fails_its_readers_and_not_the_next() {
        let calls = Arc::new(AtomicU64::new(0));
        let read_index: ReadIndexFn = Arc::new(move |_readers| {
            let first = calls.fetch_add(1, Ordering::Relaxed) == 0;
            Box::pin(async move {
                if first {
                    Err(ReadError::LeaderChanged)
                } else {
                    Ok(LogId::default())
                }
            })
        });
        let gate = ReadGate::new(read_index, Applied::new(1, 1));
        assert_eq!(gate.pass().await.unwrap_err(), ReadError::LeaderChanged);
        gate.pass().await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_patient_reader_outlasts_an_election_but_not_the_member() {
        for last in [Ok(LogId::default()), Err(ReadError::Stopped)] {
            let answers = Mutex::new(vec![last, Err(ReadError::LeaderChanged)]);
            let read_index: ReadIndexFn =
                Arc::new(move |_| Box::pin(std::future::ready(answers.lock().pop().unwrap())));
            let gate = ReadGate::new(read_index, Applied::new(1, 1));
            assert_eq!(gate.pass_across_elections().await, last.map(drop));
        }
    }
}
