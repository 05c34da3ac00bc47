//! The task that finds a member that serves.
//!
//! A search is a race, as in Happy Eyeballs (RFC 8305). The member in use is probed first. Each
//! further address is dialled and probed once the one before has failed or is late, and the first
//! that passes wins. So the client leaves a slow member only for a better one. Each pass resolves
//! the names again, and dials the address in use too, which may be a load balancer's.
//!
//! A standby passes too, but wins only after the other addresses have had their turn.
//!
//! While no member passes, the client uses one that answers at all, because serializable reads and
//! maintenance need no quorum. A search ends when no call has asked for it lately.

use std::collections::{HashMap, HashSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::balancer::{Balancer, PATIENCE_MAX, PATIENCE_MIN, View, backoff};
use super::entrant::{Entrant, Key, Outcome};
use super::probe::{Prober, Role};
use crate::connection::{Connection, Standing};
use crate::dial::Target;
use crate::error::{Error, ServerErrorKind};
use crate::notice::{Listeners, Notice};

/// Passes before a single endpoint, which may choose its member at random, counts as tried.
const BALANCER_DIALS: u32 = 4;
/// Longer than the intervals at which waiting calls and idle watchers ask.
const DEMAND_LASTS: Duration = Duration::from_secs(3);

/// A standby waits this long for a source that is far, or is electing a leader.
const SOURCE_WAIT: Duration = Duration::from_secs(2);
/// The longest pause between two looks for a source while no call needs one.
const IDLE_LOOK_INTERVAL: Duration = Duration::from_secs(30);

/// Owns the choice of the connection in use.
pub(crate) struct Searcher {
    balancer: Arc<Balancer>,
    view: watch::Sender<View>,
    prober: Prober,
    listeners: Listeners,
    /// The head start of each entrant, which follows the time of the last probe.
    patience: Duration,
    serial: u64,
    has_had_source: bool,
    /// The first and the last of the searches in a row that have found only standbys.
    sourceless: Option<(Instant, Instant)>,
}

/// The state of one search.
struct Race {
    in_use: Option<Connection>,
    /// The member in use has failed a call, so it gets no head start.
    has_failed: bool,
    /// Its answer to the last probe, while no other is under way.
    refusal: Option<Error>,
    began: Instant,
    waiting: VecDeque<Entrant>,
    running: FuturesUnordered<BoxFuture<'static, (Key, Outcome)>>,
    started: HashMap<Key, Instant>,
    passes_count: u32,
    /// A member that has refused its probe, and whether it only lacks a leader.
    fallback: Option<(Connection, bool)>,
    /// Whether a standby has to wait for the others.
    seeks_source: bool,
    /// The first one that has passed. A fenced source counts too, and displaces a standby.
    standby: Option<(Connection, Role)>,
    /// The source has only just failed, or a member has refused its probe and may pass the next.
    has_hope: bool,
    /// The endpoints that have rejected a handshake.
    rejecting: HashSet<String>,
    /// The failure of a dial with the most [`weight`].
    failure: Option<Error>,
}

impl Searcher {
    pub(crate) fn new(
        targets: Vec<Arc<Target>>,
        prober: Prober,
        listeners: Listeners,
    ) -> (Self, Arc<Balancer>) {
        let (view, published) = watch::channel(View::default());
        let balancer = Arc::new(Balancer::new(targets, published));
        let searcher = Self {
            balancer: balancer.clone(),
            view,
            prober,
            listeners,
            patience: PATIENCE_MIN,
            serial: 0,
            has_had_source: false,
            sourceless: None,
        };
        (searcher, balancer)
    }

    /// Runs until dropped.
    pub(crate) async fn run(mut self) {
        let (mut ended, mut futile_count) = (None::<Instant>, 0_u32);
        loop {
            self.balancer.demand.notified().await;
            let in_use = self.view.borrow().in_use();
            if let Some(ended) = ended {
                // Members that pass probes and fail every call must not cause a storm of dials.
                let has_served = self.serial > 0 && self.balancer.served_serial() == self.serial;
                let is_futile = !has_served && ended.elapsed() < DEMAND_LASTS;
                futile_count = if is_futile {
                    futile_count.saturating_add(1)
                } else {
                    0
                };
                sleep_until(ended + backoff(futile_count)).await;
                if let Some(connection) = &in_use {
                    let distrusted = connection.until(|it| it != Standing::Trusted);
                    let _ = tokio::time::timeout_at(ended + PATIENCE_MIN, distrusted).await;
                }
            }
            self.search(in_use).await;
            ended = Some(Instant::now());
        }
    }

    async fn search(&mut self, in_use: Option<Connection>) {
        let is_idle = in_use
            .as_ref()
            .is_some_and(|it| it.standing() == Standing::Trusted);
        let interval = if is_idle {
            IDLE_LOOK_INTERVAL
        } else {
            PATIENCE_MAX
        };
        // A client that is meant to read from a standby must not dial all of it at each probe.
        let is_due =
            |(first, last): (Instant, Instant)| last.elapsed() >= interval.min(last - first);
        let mut race = Race::new(
            in_use.filter(|it| !it.is_left()),
            self.sourceless.is_none_or(is_due),
        );
        race.has_hope = self.has_had_source && self.sourceless.is_none();
        let (mut next_at, mut asked_at) = (race.began, race.began);
        while asked_at.elapsed() < DEMAND_LASTS {
            if race.began.elapsed() >= SOURCE_WAIT && self.settle_for_standby(&mut race) {
                return;
            }
            if next_at <= Instant::now() {
                next_at = Instant::now() + self.advance(&mut race);
            }
            let (key, outcome) = tokio::select! {
                biased;
                Some(finished) = race.running.next() => finished,
                Some(()) = async { race.in_use.as_ref()?.left().await; Some(()) } => {
                    (race.in_use, race.refusal) = (None, None);
                    continue;
                }
                () = sleep_until(next_at) => continue,
                () = self.balancer.demand.notified() => {
                    asked_at = Instant::now();
                    continue;
                }
            };
            race.started.remove(&key);
            if self.handle(&mut race, outcome) {
                return;
            }
            if !race.waiting.is_empty() {
                next_at = Instant::now();
            } else if race.running.is_empty() {
                if !race.has_hope && self.has_tried_all(&race) && self.settle_for_standby(&mut race)
                {
                    return;
                }
                self.make_do(&mut race);
                if self.is_rejected(&race) {
                    return;
                }
                next_at = Instant::now() + backoff(race.passes_count);
            }
        }
        // The next write starts a new search, and waits for it.
        if !self.settle_for_standby(&mut race)
            && let Some(connection) = &race.in_use
        {
            connection.judge(&[Standing::Tolerated], Standing::Doubted);
        }
    }

    /// Starts the next entrant. Returns its head start.
    fn advance(&mut self, race: &mut Race) -> Duration {
        if let Some(connection) = race.in_use.as_ref().filter(|_| race.passes_count > 0) {
            connection.judge(&[Standing::Trusted], Standing::Doubted);
        }
        if race.waiting.is_empty() {
            if race.in_use.is_none() || race.began.elapsed() >= PATIENCE_MAX {
                self.make_do(race);
            }
            let mut targets = self.balancer.targets();
            let first = self.balancer.next_position.load(Ordering::Relaxed) % targets.len();
            targets.rotate_left(first);
            // A standby that is promoted is in no list of the lost source's members.
            targets.extend(self.balancer.displaced().filter(|_| race.passes_count > 1));
            race.begin_pass(targets);
        }
        while let Some(entrant) = race.waiting.pop_front() {
            let key = entrant.key();
            // Behind one address a second dial may reach another member. A second lookup would only
            // block another thread.
            let is_urgent =
                key != Key::InUse && race.in_use.is_some() && race.began.elapsed() < DEMAND_LASTS;
            let interval = if is_urgent {
                self.patience
            } else {
                PATIENCE_MAX
            };
            let is_repeat = |at: &Instant| matches!(key, Key::Name(_)) || at.elapsed() < interval;
            if race.started.get(&key).is_some_and(is_repeat) {
                continue;
            }
            race.refusal.take_if(|_| key == Key::InUse);
            let has_choice = race.in_use.is_some()
                || race.fallback.is_some()
                || race.standby.is_some()
                || !race.waiting.is_empty()
                || !race.running.is_empty();
            race.started.insert(key.clone(), Instant::now());
            let outcome = entrant.run(self.prober.clone(), has_choice, self.patience);
            race.running
                .push(outcome.map(|outcome| (key, outcome)).boxed());
            break;
        }
        match race.waiting.is_empty() {
            true => self.patience.max(backoff(race.passes_count / 2)),
            false => self.patience,
        }
    }

    /// Returns whether the race is won.
    fn handle(&mut self, race: &mut Race, outcome: Outcome) -> bool {
        match outcome {
            Outcome::Resolved(target, addresses) => race.enter(&target, addresses),
            Outcome::Serves(connection, ..) | Outcome::Refuses(connection, _)
                if connection.is_left() => {}
            Outcome::Serves(connection, role @ (Role::Standby | Role::Fenced), _)
                if race.seeks_source || role == Role::Fenced =>
            {
                if role == Role::Fenced {
                    self.balancer.note_fenced();
                }
                race.standby
                    .take_if(|it| (it.1, role) == (Role::Standby, Role::Fenced));
                if race.standby.is_none() {
                    race.standby = Some((connection, role));
                    race.waiting
                        .extend(self.balancer.displaced().map(Entrant::Name));
                }
            }
            Outcome::Serves(connection, role, time) => {
                self.patience = (time * 3).clamp(PATIENCE_MIN, PATIENCE_MAX);
                if role == Role::Source {
                    (self.has_had_source, self.sourceless) = (true, None);
                    self.balancer.note_source_found();
                }
                self.choose(race, &connection);
                return true;
            }
            Outcome::Refuses(connection, error) => {
                race.has_hope = true;
                let endpoint = connection.endpoint();
                self.listeners.tell(Notice::NotServing {
                    endpoint,
                    error: &error,
                });
                if connection.serial() != 0 {
                    race.refusal = Some(error).filter(|it| matches!(it, Error::Server(_)));
                } else if race.fallback.is_none() || is_leaderless(&error) {
                    race.fallback = Some((connection, is_leaderless(&error)));
                }
            }
            Outcome::Unreachable(endpoint, error) => {
                self.listeners.tell(Notice::NotServing {
                    endpoint: &endpoint,
                    error: &error,
                });
                race.failure.take_if(|it| weight(it) <= weight(&error));
                race.rejecting
                    .extend(error.is_rejection().then_some(endpoint));
                let failure = race.failure.get_or_insert(error).clone();
                self.view.send_modify(|view| view.failure = Some(failure));
            }
        }
        false
    }

    fn has_tried_all(&self, race: &Race) -> bool {
        race.passes_count >= BALANCER_DIALS || self.balancer.endpoints_count() > 1
    }

    /// Returns whether there is one.
    fn settle_for_standby(&mut self, race: &mut Race) -> bool {
        let Some((standby, role)) = race.standby.take().filter(|it| !it.0.is_left()) else {
            return false;
        };
        if role == Role::Fenced {
            // The switch may end at any moment, so the next search looks for the source again.
            self.sourceless = None;
        } else {
            let now = Instant::now();
            self.sourceless.get_or_insert((now, now)).1 = now;
            if self.has_had_source {
                self.balancer.note_source_lost();
            }
        }
        self.choose(race, &standby);
        true
    }

    fn choose(&mut self, race: &Race, winner: &Connection) {
        match winner.serial() {
            0 => self.adopt(winner),
            _ => self.acquit(race, winner),
        }
    }

    /// The member in use has passed its probe.
    fn acquit(&self, race: &Race, connection: &Connection) {
        connection.judge(&[Standing::Doubted, Standing::Tolerated], Standing::Trusted);
        if race.has_failed {
            connection.judge(&[Standing::Failed], Standing::Trusted);
        } else if connection.standing() == Standing::Failed {
            // A call failed during the probe, and this search has taken its demand.
            self.balancer.suspect();
        }
    }

    /// Lets calls go on after a pass without a winner.
    fn make_do(&mut self, race: &mut Race) {
        let is_useless = !race.refusal.as_ref().is_some_and(is_leaderless)
            && race.began.elapsed() >= PATIENCE_MAX * 2;
        if let Some((other, only_lacks_leader)) = race.fallback.take()
            && (race.in_use.is_none() || is_useless && only_lacks_leader)
            && (race.standby.is_none() || only_lacks_leader)
        {
            other.judge(&[Standing::Trusted], Standing::Tolerated);
            self.adopt(&other);
            (race.in_use, race.has_failed) = (Some(other), false);
        } else if let (Some(connection), Some(_)) = (&race.in_use, &race.refusal)
            && self.has_tried_all(race)
            // A call would give up at this member, although the search will soon take that one.
            && race.standby.is_none()
        {
            connection.judge(&[Standing::Doubted, Standing::Failed], Standing::Tolerated);
            race.has_failed = false;
        }
    }

    /// Fails the waiting calls if every endpoint has rejected the handshake, which no wait mends.
    fn is_rejected(&self, race: &Race) -> bool {
        let is_rejected = race.in_use.is_none()
            && self
                .balancer
                .names()
                .iter()
                .all(|it| race.rejecting.contains(it));
        if is_rejected {
            self.view
                .send_modify(|view| view.rejection = (view.rejection.0 + 1, race.failure.clone()));
        }
        is_rejected
    }

    fn adopt(&mut self, connection: &Connection) {
        let (endpoint, address) = (connection.endpoint(), connection.place().address);
        if let Some(position) = self.balancer.names().iter().position(|it| it == endpoint) {
            self.balancer
                .next_position
                .store(position + 1, Ordering::Relaxed);
        }
        self.serial += 1;
        connection.set_serial(self.serial);
        self.listeners.tell(Notice::Connected { endpoint, address });
        self.view.send_modify(|view| {
            view.connection
                .replace(connection.clone())
                .inspect(Connection::leave);
            view.failure = None;
        });
    }
}

impl Race {
    fn new(in_use: Option<Connection>, seeks_source: bool) -> Self {
        Self {
            has_failed: in_use
                .as_ref()
                .is_some_and(|it| it.standing() == Standing::Failed),
            in_use,
            refusal: None,
            began: Instant::now(),
            waiting: VecDeque::new(),
            running: FuturesUnordered::new(),
            started: HashMap::new(),
            passes_count: 0,
            fallback: None,
            seeks_source,
            standby: None,
            has_hope: false,
            rejecting: HashSet::new(),
            failure: None,
        }
    }

    fn begin_pass(&mut self, targets: Vec<Arc<Target>>) {
        self.passes_count = self.passes_count.saturating_add(1);
        self.waiting.extend(targets.into_iter().map(Entrant::Name));
        match self.in_use.clone().map(Entrant::InUse) {
            Some(own) if self.has_failed => self.waiting.push_back(own),
            Some(own) => self.waiting.push_front(own),
            None => {}
        }
    }

    /// The addresses of a name go next, except the one in use, which goes last.
    fn enter(&mut self, target: &Arc<Target>, addresses: Vec<Option<SocketAddr>>) {
        for address in addresses.into_iter().rev() {
            let own = self.in_use.as_ref().map(Connection::place);
            let entrant = Entrant::Address(target.clone(), address);
            match own.is_some_and(|it| it.endpoint == target.name && it.address == address) {
                true => self.waiting.push_back(entrant),
                false => self.waiting.push_front(entrant),
            }
        }
    }
}

fn is_leaderless(error: &Error) -> bool {
    error.server_kind() == Some(ServerErrorKind::NoLeader)
}

/// A failed handshake explains more than another member that is down.
fn weight(error: &Error) -> (bool, bool) {
    (
        error.is_rejection(),
        matches!(error, Error::Handshake { .. }),
    )
}
