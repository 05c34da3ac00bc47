//! The connection in use, as calls see it.
//!
//! All calls of a client go to one member, so that even stale reads see the client's own writes.
//! Calls only report what they meet. The searcher's task decides, so a caller that drops its future
//! neither cancels a dial nor hides a silent member.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use crate::connection::{Connection, Standing};
use crate::dial::Target;
use crate::error::Error;
use crate::task::lock;

/// A call that waits for this long has its member probed. It is the connection attempt delay of
/// RFC 8305, and leaves a caller with a limit of one second time for another member.
pub(super) const PATIENCE_MIN: Duration = Duration::from_millis(250);
/// A call that goes on waiting has its member probed at this interval.
pub(super) const PATIENCE_MAX: Duration = Duration::from_secs(1);
/// About as long as an election after a leader's exit.
const BACKOFF_MIN: Duration = Duration::from_millis(25);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Balancer {
    /// Never empty.
    targets: Mutex<Vec<Arc<Target>>>,
    /// They may name another site, which no list of members has.
    configured: Vec<Arc<Target>>,
    /// The endpoint at which the next search begins. It starts at random, so that clients spread.
    pub(crate) next_position: AtomicUsize,
    view: watch::Receiver<View>,
    /// Wakes the searcher, or keeps it going.
    pub(super) demand: Notify,
    served_serial: AtomicU64,
    source: Mutex<Source>,
    /// When a probe last found a fenced cluster.
    fenced_at: Mutex<Option<Instant>>,
}

/// Whether a standby has had to stand in for a source that the client has used.
#[derive(Debug)]
enum Source {
    NeverLost,
    Lost,
    FoundAgain(Instant),
}

/// What the searcher publishes.
#[derive(Debug, Default)]
pub(super) struct View {
    pub(super) connection: Option<Connection>,
    /// The most telling failure of a dial in the last search.
    pub(super) failure: Option<Error>,
    /// Counts the searches in which every endpoint rejected the handshake, and has the last error.
    pub(super) rejection: (u64, Option<Error>),
}

impl View {
    pub(super) fn in_use(&self) -> Option<Connection> {
        self.connection.clone().filter(|it| !it.is_left())
    }
}

impl Balancer {
    pub(super) fn new(targets: Vec<Arc<Target>>, view: watch::Receiver<View>) -> Self {
        assert!(!targets.is_empty(), "checked by dial::targets");
        Self {
            next_position: rand::random_range(0..targets.len()).into(),
            configured: targets.clone(),
            targets: Mutex::new(targets),
            view,
            demand: Notify::new(),
            served_serial: AtomicU64::new(0),
            source: Mutex::new(Source::NeverLost),
            fenced_at: Mutex::default(),
        }
    }

    /// Replaces the endpoints. The connection in use stays if its endpoint does.
    pub(crate) fn replace(&self, targets: Vec<Arc<Target>>) {
        assert!(!targets.is_empty(), "checked by dial::targets");
        let is_gone = |it: &Connection| targets.iter().all(|target| target.name != it.endpoint());
        let gone = self.in_use().filter(is_gone);
        let position = rand::random_range(0..targets.len());
        self.next_position.store(position, Ordering::Relaxed);
        *lock(&self.targets) = targets;
        gone.inspect(Connection::leave);
    }

    pub(crate) fn in_use(&self) -> Option<Connection> {
        self.view.borrow().in_use()
    }

    /// Waits until there is a connection in use.
    ///
    /// # Errors
    /// Every endpoint has rejected the handshake, or the client's runtime has ended.
    pub(crate) async fn connection(&self) -> Result<Connection, Error> {
        let rejections_count = {
            let view = self.view.borrow();
            if let Some(connection) = view.in_use() {
                return Ok(connection);
            }
            view.rejection.0
        };
        self.suspect();
        let mut view = self.view.clone();
        let is_decided = |it: &View| it.in_use().is_some() || it.rejection.0 != rejections_count;
        let decided = async {
            let view = view.wait_for(is_decided).await.map_err(|_| Error::Closed)?;
            match &view.rejection {
                (count, Some(error)) if *count != rejections_count => Err(error.clone()),
                _ => view.connection.clone().ok_or(Error::Closed),
            }
        };
        self.attend(decided).await
    }

    /// Why a call that waits for a connection, or for a doubted one, has not been sent.
    pub(crate) fn obstacle(&self) -> Error {
        self.dial_failure()
            .unwrap_or_else(|| Error::silent(&self.names().join(",")))
    }

    /// Why there is no connection, if there is none and a dial has failed.
    pub(crate) fn dial_failure(&self) -> Option<Error> {
        let view = self.view.borrow();
        view.failure.clone().filter(|_| view.in_use().is_none())
    }

    /// Waits for `answer`. The member is probed if that takes long, or if the caller gives up.
    pub(crate) async fn attend<T>(&self, answer: impl Future<Output = T>) -> T {
        struct Unanswered<'a>(&'a Balancer);
        impl Drop for Unanswered<'_> {
            fn drop(&mut self) {
                self.0.suspect();
            }
        }
        let (guard, mut patience) = (Unanswered(self), PATIENCE_MIN);
        let mut answer = std::pin::pin!(answer);
        loop {
            if let Ok(answer) = tokio::time::timeout(patience, &mut answer).await {
                std::mem::forget(guard);
                return answer;
            }
            self.suspect();
            patience = (patience * 2).min(PATIENCE_MAX);
        }
    }

    /// Like [`Self::attend`]; `None` once the client has left `connection`.
    pub(crate) async fn attend_at<T>(
        &self,
        connection: &Connection,
        answer: impl Future<Output = T>,
    ) -> Option<T> {
        let unless_left = std::pin::pin!(async {
            tokio::select! {
                biased;
                answer = answer => Some(answer),
                () = connection.left() => None,
            }
        });
        self.attend(unless_left).await
    }

    /// Waits until the search has decided about `connection`. Returns whether it stays in use.
    pub(crate) async fn keeps(&self, connection: &Connection) -> bool {
        if !connection.standing().is_settled() {
            self.suspect();
            self.attend(connection.until(Standing::is_settled)).await;
        }
        !connection.is_left()
    }

    /// Has the member in use probed.
    pub(crate) fn suspect(&self) {
        self.demand.notify_one();
    }

    /// The member has failed a call, which another one may serve.
    pub(crate) fn failed(&self, connection: &Connection) {
        connection.judge(&[Standing::Trusted, Standing::Doubted], Standing::Failed);
        self.suspect();
    }

    /// The member works, but another cluster takes the call. Writes wait for the search.
    pub(crate) fn met_standby(&self, connection: &Connection) {
        self.served(connection);
        connection.judge(&[Standing::Trusted], Standing::Doubted);
    }

    /// Waits before a call's next attempt. The first ones go to a new member at once.
    pub(crate) async fn pause(&self, failed: &Connection, failures_count: u32) {
        tokio::select! {
            () = sleep(backoff(failures_count)) => {}
            () = failed.left(), if failures_count <= 2 => {}
        }
    }

    pub(crate) fn served(&self, connection: &Connection) {
        self.served_serial
            .fetch_max(connection.serial(), Ordering::Relaxed);
    }

    /// The serial of the newest connection that has served a call.
    pub(crate) fn served_serial(&self) -> u64 {
        self.served_serial.load(Ordering::Relaxed)
    }

    pub(crate) fn endpoints_count(&self) -> usize {
        lock(&self.targets).len()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        lock(&self.targets)
            .iter()
            .map(|it| it.name.clone())
            .collect()
    }

    pub(super) fn note_fenced(&self) {
        *lock(&self.fenced_at) = Some(Instant::now());
    }

    /// Whether a switch is under way or has just ended, so that the last search may be outdated.
    pub(crate) fn is_switching(&self) -> bool {
        lock(&self.fenced_at).is_some_and(|at| at.elapsed() < 4 * PATIENCE_MAX)
    }

    pub(super) fn note_source_lost(&self) {
        *lock(&self.source) = Source::Lost;
    }

    pub(super) fn note_source_found(&self) {
        if let source @ Source::Lost = &mut *lock(&self.source) {
            *source = Source::FoundAgain(Instant::now());
        }
    }

    /// Whether an answer may be that of a standby which stands in for the source, or just did.
    pub(crate) fn may_hear_standby(&self) -> bool {
        match *lock(&self.source) {
            Source::NeverLost => false,
            Source::Lost => true,
            Source::FoundAgain(at) => at.elapsed() < 2 * PATIENCE_MAX,
        }
    }

    /// The configured endpoints that the list of members has displaced.
    pub(super) fn displaced(&self) -> impl Iterator<Item = Arc<Target>> {
        let names = self.names();
        self.configured
            .iter()
            .filter(move |it| !names.contains(&it.name))
            .cloned()
    }

    pub(super) fn targets(&self) -> Vec<Arc<Target>> {
        lock(&self.targets).clone()
    }
}

/// The pause after so many failures in a row. The jitter spreads clients that failed together.
pub(super) fn backoff(failures_count: u32) -> Duration {
    let pause = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(failures_count.saturating_sub(1)));
    pause.min(BACKOFF_MAX).mul_f64(rand::random_range(1.0..1.5))
}
