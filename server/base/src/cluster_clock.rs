//! The cluster's time: that of the wall clocks on which most members agree.
//!
//! Time marks and the archive date changes by it, so that one wrong clock misdates nothing, not
//! even the leader's. Each member keeps the last reading of every peer's clock, and lets it run on
//! by its monotonic clock. So its own clock is outvoted from the moment of a jump, and a peer that
//! has gone down still counts. Without a majority, a member has only its own clock.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// Milliseconds by which two clocks may differ and still agree. Source: etcd 3.7 warns beyond it.
const TOLERANCE: i64 = 1000;
/// Two clocks drift apart by less than one part in so many.
const DRIFT_DIVISOR: i64 = 2000;
/// How long a member without a majority waits for more peers, which may be starting beside it.
const PATIENCE: Duration = Duration::from_secs(10);

/// Returns a wall clock's milliseconds since 1970.
pub type WallClock = Arc<dyn Fn() -> i64 + Send + Sync>;

/// What one member knows of all members' clocks. Cheap to clone.
#[derive(Clone)]
pub struct ClusterClock {
    own: WallClock,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    peers: BTreeMap<u64, Reading>,
    /// This member's clock when the last conclusive round began.
    compared: Option<Reading>,
    undecided_since: Option<Instant>,
}

/// A clock showed `time` between two instants.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    time: i64,
    asked: Instant,
    answered: Instant,
}

/// What a clock shows at present.
#[derive(Clone, Copy, Debug)]
struct Estimate {
    /// Errs on the late side, because a stamp must not precede its change.
    time: i64,
    earliest: i64,
    latest: i64,
    asked: Instant,
}

impl Reading {
    fn estimate(&self, now: Instant) -> Estimate {
        let since = |at| i64::try_from(now.duration_since(at).as_millis()).unwrap_or(i64::MAX);
        let (time, drift) = (
            self.time.saturating_add(since(self.asked)),
            since(self.asked) / DRIFT_DIVISOR,
        );
        Estimate {
            time,
            earliest: self.time.saturating_add(since(self.answered) - drift),
            latest: time.saturating_add(drift),
            asked: self.asked,
        }
    }
}

impl Estimate {
    fn may_show(&self, time: i64) -> bool {
        (self.earliest.saturating_sub(TOLERANCE)..=self.latest.saturating_add(TOLERANCE))
            .contains(&time)
    }
}

impl State {
    /// The clock that most agree with: `own` if it is one, or else the best known of the peers'.
    fn majority(&self, own: Reading) -> Option<Estimate> {
        let readings = std::iter::once(&own).chain(self.peers.values());
        let mut clocks = Vec::from_iter(readings.map(|it| it.estimate(own.answered)));
        clocks[1..].sort_by_key(|it| it.latest.saturating_sub(it.earliest));
        let votes = |time| clocks.iter().filter(|it| it.may_show(time)).count();
        let mut agreed = clocks.iter().filter(|it| 2 * votes(it.time) > clocks.len());
        agreed.next().copied()
    }

    fn time(&self, own: Reading) -> i64 {
        self.majority(own).map_or(own.time, |it| it.time)
    }
}

impl ClusterClock {
    /// A clock that knows no peer yet.
    pub fn new(own: WallClock) -> Self {
        let state = Arc::default();
        Self { own, state }
    }

    /// This member's wall clock, right or wrong.
    pub fn own_time(&self) -> i64 {
        (self.own)()
    }

    /// The cluster's time in milliseconds since 1970, as far as this member knows it.
    pub fn now(&self) -> i64 {
        self.state.lock().time(self.read_own())
    }

    /// [`Self::now`], unless this member's clock has started or jumped since the last round. If all
    /// machines were suspended, the jump is right, and the readings of the peers lag.
    pub fn compared_now(&self) -> Option<i64> {
        let (state, own) = (self.state.lock(), self.read_own());
        let is_steady = state.compared?.estimate(own.answered).may_show(own.time);
        is_steady.then(|| state.time(own))
    }

    /// The milliseconds by which this member's clock is ahead of the majority's, or without one, of
    /// the nearest that differs. 0 while it is in the majority.
    pub fn offset(&self) -> i64 {
        let (state, own) = (self.state.lock(), self.read_own());
        let ahead_of = |other: Estimate| own.time.saturating_sub(other.time);
        let peers = state.peers.values().map(|it| it.estimate(own.answered));
        let differing = peers.filter(|it| !it.may_show(own.time)).map(ahead_of);
        let agreed = state.majority(own).map(ahead_of);
        (agreed.or_else(|| differing.min_by_key(|it| it.unsigned_abs()))).unwrap_or(0)
    }

    /// Begins a round of questions to `peers`, and forgets all other members.
    pub fn begin_round(&self, peers: &[u64]) -> Reading {
        self.state.lock().peers.retain(|id, _| peers.contains(id));
        self.read_own()
    }

    /// `peer` has just answered that its clock shows `time`.
    pub fn note(&self, round: Reading, peer: u64, time: i64) {
        let reading = Reading {
            time,
            asked: round.asked,
            answered: Instant::now(),
        };
        self.state.lock().peers.insert(peer, reading);
    }

    /// All peers have had their time to answer. Unless a quorum has, silence is not consent.
    pub fn end_round(&self, round: Reading, has_quorum: bool) {
        let (mut state, own) = (self.state.lock(), self.read_own());
        let agreed = state.majority(own).filter(|it| it.asked >= round.asked);
        if has_quorum && agreed.is_some() {
            state.undecided_since = None;
        } else if state.undecided_since.get_or_insert(round.asked).elapsed() < PATIENCE {
            return;
        }
        state.compared = Some(round);
    }

    fn read_own(&self) -> Reading {
        let (time, now) = (self.own_time(), Instant::now());
        Reading {
            time,
            asked: now,
            answered: now,
        }
    }
}

impl std::fmt::Debug for ClusterClock {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.state.fmt(out)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

    use tokio::time::advance;

    use super::*;

    const HOUR: i64 = 3_600_000;

    /// A member whose clock is wrong by `error`. The true time is 0 at `began`.
    struct Member {
        clock: ClusterClock,
        error: Arc<AtomicI64>,
        began: Instant,
    }

    impl Member {
        fn new(error: i64) -> Self {
            let (began, error) = (Instant::now(), Arc::new(AtomicI64::new(error)));
            let shared = Arc::clone(&error);
            let own = move || began.elapsed().as_millis() as i64 + shared.load(Relaxed);
            let clock = ClusterClock::new(Arc::new(own));
            Self {
                clock,
                error,
                began,
            }
        }

        /// Each peer answers with a clock that is wrong by so much, or is silent.
        fn round(&self, errors: &[Option<i64>]) {
            let round = self
                .clock
                .begin_round(&Vec::from_iter(0..errors.len() as u64));
            for (peer, error) in (0..).zip(errors) {
                if let Some(error) = error {
                    self.clock.note(round, peer, self.true_time() + error);
                }
            }
            let heard_count = 1 + errors.iter().flatten().count();
            self.clock
                .end_round(round, 2 * heard_count > errors.len() + 1);
        }

        fn true_time(&self) -> i64 {
            self.began.elapsed().as_millis() as i64
        }

        fn stamp_error(&self) -> Option<i64> {
            Some(self.clock.compared_now()? - self.true_time())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_clocks_that_agree_with_each_other_outvote_a_members_own() {
        for (own, peers, error, offset) in [
            (HOUR, &[0, 0][..], 0, HOUR),
            (-HOUR, &[0, 900], 0, -HOUR),
            (0, &[HOUR, 0], 0, 0),
            (900, &[0, 0], 900, 0),
            (HOUR, &[HOUR, 0, 0, 0], 0, HOUR),
            (HOUR, &[], HOUR, 0),
            // No majority.
            (0, &[HOUR], 0, -HOUR),
            (0, &[2 * HOUR, HOUR], 0, -HOUR),
            (0, &[0, HOUR, HOUR], 0, -HOUR),
        ] {
            let member = Member::new(own);
            member.round(&Vec::from_iter(peers.iter().copied().map(Some)));
            let found = (member.clock.now(), member.clock.offset());
            assert_eq!(found, (error, offset), "{own} beside {peers:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_is_down_still_helps_to_outvote_a_jump() {
        let member = Member::new(0);
        member.round(&[Some(0), Some(0)]);
        advance(Duration::from_secs(86_400)).await;
        member.error.store(-HOUR, Relaxed);
        assert_eq!(member.stamp_error(), None);
        assert_eq!(member.clock.now(), member.true_time());
        // The live peer has drifted from this member's monotonic clock.
        member.round(&[None, Some(5000)]);
        assert_eq!(member.stamp_error(), Some(5000));
        // It is forgotten once it is removed.
        member.round(&[Some(0)]);
        assert_eq!(member.clock.state.lock().peers.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn readings_from_before_a_suspension_date_nothing() {
        let member = Member::new(0);
        member.round(&[Some(0), Some(0)]);
        advance(Duration::from_millis(500)).await;
        member.error.store(HOUR, Relaxed);
        member.round(&[None, None]);
        assert_eq!(member.stamp_error(), None);
        member.round(&[Some(HOUR), None]);
        assert_eq!(member.stamp_error(), Some(HOUR));
    }

    #[tokio::test(start_paused = true)]
    async fn two_members_that_differ_wait_a_while_for_the_third() {
        for (third, error) in [(Some(0), 0), (None, HOUR)] {
            let member = Member::new(HOUR);
            for second in [None, Some(0)] {
                member.round(&[second, None]);
                assert_eq!(member.stamp_error(), None);
            }
            advance(PATIENCE).await;
            member.round(&[Some(0), third]);
            assert_eq!(member.stamp_error(), Some(error));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_answer_is_no_difference() {
        let member = Member::new(0);
        let round = member.clock.begin_round(&[1, 2]);
        advance(Duration::from_secs(5)).await;
        member.clock.note(round, 1, 100);
        member.clock.note(round, 2, 4900);
        assert_eq!((member.clock.now(), member.clock.offset()), (5000, 0));
    }
}
