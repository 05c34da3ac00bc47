//! The cluster's time: that of the wall clocks on which most members agree.
//!
//! Time marks and the archive date changes by it, so that one wrong clock misdates nothing, not
//! even the leader's. Each member keeps the last reading of every peer's clock, and lets it run on
//! by its monotonic clock, so its own clock is outvoted from the moment of a jump. Without a
//! majority, as while a member is down or being replaced, the clock wins that continues the time
//! agreed last. Failing that too, a member has only its own.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::stopwatch::{Split, Stopwatch};

/// Milliseconds by which two clocks may differ and still agree. Source: etcd 3.7 warns beyond it.
const TOLERANCE: i64 = 1000;
/// How long a member without a majority waits for more peers, which may be starting beside it.
const PATIENCE: Duration = Duration::from_secs(10);
/// A peer that has been silent for longer no longer counts, as its clock may have been corrected.
const SILENCE_MAX: Duration = Duration::from_secs(5);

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
    /// Those without a reading too.
    peers_count: usize,
    /// Counts until the first conclusive round.
    expected_peers_count: usize,
    /// Those of them that have yet to join, and count as silent.
    absent_count: usize,
    /// The cluster's time in the last round that has decided it, here or else at a peer.
    agreed: Option<Reading>,
    /// This member's clock when the last conclusive round began.
    compared: Option<Reading>,
    undecided_since: Option<Instant>,
    /// Most voters have answered in some round.
    has_heard_quorum: bool,
    /// Each round is a lap.
    stopwatch: Stopwatch,
}

/// A clock showed `time` between two instants.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    time: i64,
    asked: Instant,
    answered: Instant,
}

/// Who has answered in a round, be it with a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turnout {
    /// Too few to take their silence for consent.
    Minority,
    /// Most voters.
    Quorum,
    /// Every peer, so that waiting would add nothing.
    All,
}

/// What a clock shows at present.
#[derive(Clone, Copy, Debug)]
struct Estimate {
    earliest: i64,
    /// The latest that it may show, because a stamp must not precede its change.
    time: i64,
    asked: Instant,
}

impl Reading {
    fn estimate(&self, now: Instant) -> Estimate {
        let since = |at| i64::try_from(now.duration_since(at).as_millis()).unwrap_or(i64::MAX);
        Estimate {
            earliest: self.time.saturating_add(since(self.answered)),
            time: self.time.saturating_add(since(self.asked)),
            asked: self.asked,
        }
    }
}

impl Estimate {
    fn may_show(&self, time: i64) -> bool {
        (self.earliest.saturating_sub(TOLERANCE)..=self.time.saturating_add(TOLERANCE))
            .contains(&time)
    }
}

impl State {
    /// First `own`, and then the peers' clocks, from the one that is known best.
    fn clocks(&self, own: Reading) -> Vec<Estimate> {
        let readings = std::iter::once(&own).chain(self.peers.values());
        let mut clocks = Vec::from_iter(readings.map(|it| it.estimate(own.answered)));
        clocks[1..].sort_by_key(|it| (Reverse(it.asked), it.time.saturating_sub(it.earliest)));
        clocks
    }

    /// The clock that most members agree with, or else the one that continues their last agreement.
    fn backed(&self, own: Reading) -> Option<Estimate> {
        let clocks = self.clocks(own);
        let votes = |time| clocks.iter().filter(|it| it.may_show(time)).count();
        let has_majority = |it: &Estimate| 2 * votes(it.time) > 1 + self.peers_count;
        clocks.iter().copied().find(has_majority).or_else(|| {
            let agreed = self.agreed?.estimate(own.answered);
            let continues = |it: &Estimate| agreed.may_show(it.time) || it.may_show(agreed.time);
            clocks.iter().copied().find(continues)
        })
    }

    /// Whether this member's clock has neither started nor jumped since the last round.
    fn is_steady(&self, own: Reading) -> bool {
        (self.compared).is_some_and(|it| it.estimate(own.answered).may_show(own.time))
    }

    fn is_undisputed(&self, own: Reading) -> bool {
        self.clocks(own).iter().all(|it| it.may_show(own.time))
    }

    fn time(&self, own: Reading) -> i64 {
        self.backed(own).map_or(own.time, |it| it.time)
    }
}

impl ClusterClock {
    /// A clock that knows no peer yet.
    pub fn new(own: WallClock) -> Self {
        let state = Arc::default();
        Self { own, state }
    }

    /// A restored member begins alone, but must not date changes before its peers could outvote it.
    pub fn expect_peers(&self, count: usize) {
        self.state.lock().expected_peers_count = count;
    }

    /// Reads this member's stopwatch, which needs no agreed time.
    pub fn split(&self) -> Split {
        let (mut state, own) = (self.state.lock(), self.read_own());
        state.stopwatch.split(own.time, own.answered)
    }

    /// The cluster's time in milliseconds since 1970, as far as this member knows it.
    pub fn now(&self) -> i64 {
        self.state.lock().time(self.read_own())
    }

    /// [`Self::now`], unless this member's clock has started or jumped since the last round. If all
    /// machines were suspended, the jump is right, and the readings of the peers lag.
    pub fn compared_now(&self) -> Option<i64> {
        let (state, own) = (self.state.lock(), self.read_own());
        state.is_steady(own).then(|| state.time(own))
    }

    /// Whether [`Self::compared_now`] rests on most members' clocks, now or earlier, or on all that
    /// a quorum has shown.
    pub fn is_agreed(&self) -> bool {
        let (state, own) = (self.state.lock(), self.read_own());
        let is_undisputed = state.has_heard_quorum && state.is_undisputed(own);
        state.is_steady(own) && (is_undisputed || state.backed(own).is_some())
    }

    /// Whether `time` has come for certain: by the agreed time, or else by most of the clocks that
    /// a quorum has shown. A learner that is down has no say.
    pub fn has_reached(&self, time: i64) -> bool {
        let (state, own) = (self.state.lock(), self.read_own());
        let is_for_most = || {
            let clocks = state.clocks(own);
            let count = clocks.iter().filter(|it| it.time >= time).count();
            state.has_heard_quorum && 2 * count > clocks.len()
        };
        state.is_steady(own) && (state.backed(own)).map_or_else(is_for_most, |it| it.time >= time)
    }

    /// The milliseconds by which this member's clock is ahead of the cluster's time. If it tells
    /// that time without most peers' support, those by which it is ahead of the nearest other.
    pub fn offset(&self) -> i64 {
        let (state, own) = (self.state.lock(), self.read_own());
        let (time, clocks) = (state.time(own), state.clocks(own));
        let differs = |it: &&Estimate| !it.may_show(own.time) && it.asked.elapsed() < SILENCE_MAX;
        let differing = Vec::from_iter(clocks.iter().filter(differs).map(|it| it.time));
        let is_outnumbered = time == own.time && 2 * differing.len() >= clocks.len();
        let is_contested = is_outnumbered || state.backed(own).is_none();
        let nearest = differing.into_iter().min_by_key(|it| it.abs_diff(own.time));
        own.time
            .saturating_sub(nearest.filter(|_| is_contested).unwrap_or(time))
    }

    /// For a peer's round: this member's wall clock, and the time agreed last, if there is one.
    pub fn answer(&self) -> Bytes {
        let (agreed, own) = (self.state.lock().agreed, self.read_own());
        let times = std::iter::once(own.time).chain(agreed.map(|it| it.estimate(own.asked).time));
        times.flat_map(i64::to_le_bytes).collect()
    }

    /// Begins a round of questions to `peers`, and forgets all other members.
    pub fn begin_round(&self, peers: &[u64]) -> Reading {
        let mut state = self.state.lock();
        state.peers.retain(|id, _| peers.contains(id));
        state.absent_count = state.expected_peers_count.saturating_sub(peers.len());
        state.peers_count = peers.len() + state.absent_count;
        let own = self.read_own();
        state.stopwatch.lap(own.time, own.answered);
        own
    }

    /// `peer` has just given its [`Self::answer`]. One that gives none no longer counts.
    pub fn note(&self, round: Reading, peer: u64, mut answer: Bytes) {
        let mut next = || {
            Some(Reading {
                time: answer.try_get_i64_le().ok()?,
                asked: round.asked,
                answered: Instant::now(),
            })
        };
        let mut state = self.state.lock();
        match next() {
            Some(reading) => state.peers.insert(peer, reading),
            None => state.peers.remove(&peer),
        };
        state.agreed = state.agreed.or_else(next);
    }

    /// All peers have had their time to answer.
    pub fn end_round(&self, round: Reading, turnout: Turnout) {
        let (mut state, own) = (self.state.lock(), self.read_own());
        // A member that is cut off keeps its readings, for the changes that arrive when it returns.
        if turnout != Turnout::Minority {
            let is_recent = |it: &Reading| round.asked.duration_since(it.asked) < SILENCE_MAX;
            state.peers.retain(|_, it| is_recent(it));
            state.has_heard_quorum = true;
        }
        let backed = state.backed(own);
        let is_complete = state.absent_count == 0;
        let is_decided = match backed {
            Some(backed) => backed.asked >= round.asked,
            // Among members of older releases, a wrong clock goes undisputed, but is not backed.
            None => is_complete && state.is_undisputed(own),
        };
        if is_decided && turnout != Turnout::Minority {
            state.undecided_since = None;
            if let Some(Estimate { time, .. }) = backed {
                state.agreed = Some(Reading { time, ..own });
            }
        } else if !(turnout == Turnout::All && is_complete)
            && state.undecided_since.get_or_insert(round.asked).elapsed() < PATIENCE
        {
            return;
        }
        (state.compared, state.expected_peers_count) = (Some(round), 0);
    }

    fn read_own(&self) -> Reading {
        let (time, now) = ((self.own)(), Instant::now());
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

    fn answer(time: i64) -> Bytes {
        Bytes::copy_from_slice(&time.to_le_bytes())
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
                    self.clock
                        .note(round, peer, answer(self.true_time() + error));
                }
            }
            let turnout = match errors.iter().flatten().count() {
                heard_count if heard_count == errors.len() => Turnout::All,
                0 => Turnout::Minority,
                _ => Turnout::Quorum,
            };
            self.clock.end_round(round, turnout);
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
            let found = (member.stamp_error(), member.clock.offset());
            assert_eq!(found, (Some(error), offset), "{own} beside {peers:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_time_has_come_only_if_most_clocks_have_reached_it() {
        for (own, peers, is_agreed, has_reached) in [
            (2 * HOUR, &[][..], true, true),
            (2 * HOUR, &[Some(0), Some(0)], true, false),
            (0, &[Some(2 * HOUR), Some(2 * HOUR)], true, true),
            (2 * HOUR, &[Some(0), None], false, false),
            (2 * HOUR, &[None, None], false, false),
            (2 * HOUR, &[Some(3 * HOUR), Some(0)], false, true),
        ] {
            let member = Member::new(own);
            member.round(peers);
            advance(PATIENCE).await;
            member.round(peers);
            let found = (member.clock.is_agreed(), member.clock.has_reached(HOUR));
            assert_eq!(found, (is_agreed, has_reached), "{own} beside {peers:?}");
            // The peers fall silent.
            advance(PATIENCE).await;
            assert_eq!(member.clock.has_reached(HOUR), has_reached);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_only_voter_tells_the_time_while_its_learner_is_down() {
        let clock = Member::new(HOUR).clock;
        clock.end_round(clock.begin_round(&[1]), Turnout::Quorum);
        assert!(clock.is_agreed() && clock.has_reached(HOUR));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lone_member_waits_for_the_peers_that_it_expects() {
        let [wrong, right, left] = [-HOUR, 0, HOUR].map(Member::new);
        for member in [&wrong, &right, &left] {
            member.clock.expect_peers(2);
            member.round(&[]);
            assert_eq!(member.stamp_error(), None);
        }
        right.round(&[Some(0)]);
        wrong.round(&[Some(0)]);
        assert_eq!((right.stamp_error(), wrong.stamp_error()), (Some(0), None));
        wrong.round(&[Some(0), Some(0)]);
        assert_eq!(wrong.stamp_error(), Some(0));
        advance(PATIENCE).await;
        left.round(&[]);
        assert_eq!(left.stamp_error(), Some(HOUR));
    }

    #[tokio::test(start_paused = true)]
    async fn a_wrong_clock_stays_outvoted_however_long_a_peer_is_down() {
        let member = Member::new(0);
        member.round(&[Some(0), Some(0)]);
        member.error.store(-3000, Relaxed);
        assert_eq!((member.stamp_error(), member.clock.now()), (None, 0));
        for _ in 0..3 {
            advance(Duration::from_secs(86_400)).await;
            member.round(&[None, Some(0)]);
            assert_eq!(
                (member.stamp_error(), member.clock.offset()),
                (Some(0), -3000)
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn two_wrong_clocks_of_five_stay_outvoted_while_two_right_ones_are_down() {
        for (own, other) in [(0, HOUR), (HOUR, 0)] {
            let member = Member::new(own);
            member.round(&[Some(HOUR), Some(other), Some(0), Some(0)]);
            advance(2 * PATIENCE).await;
            member.round(&[Some(HOUR), Some(other), None, None]);
            let found = (member.stamp_error(), member.clock.offset());
            assert_eq!(found, (Some(0), own - other));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn two_clocks_of_five_overrule_nobody_before_there_was_a_majority() {
        let member = Member::new(0);
        for stamp_error in [None, Some(0)] {
            member.round(&[Some(HOUR), Some(HOUR), None, None]);
            assert_eq!(member.stamp_error(), stamp_error);
            advance(PATIENCE).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn two_clocks_of_five_do_not_vouch_for_each_other_against_a_third() {
        let member = Member::new(-5000);
        member.round(&[Some(-5000), Some(0), None, None]);
        assert_eq!(member.clock.offset(), -5000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_distant_peer_decides_at_once_while_the_near_one_is_down() {
        let member = Member::new(0);
        member.round(&[Some(0), Some(0)]);
        advance(Duration::from_secs(1)).await;
        member.error.store(HOUR, Relaxed);
        let round = member.clock.begin_round(&[0, 1]);
        advance(Duration::from_millis(100)).await;
        member.clock.note(round, 1, answer(1050));
        member.clock.end_round(round, Turnout::Quorum);
        assert_eq!(member.stamp_error(), Some(50));
    }

    #[tokio::test(start_paused = true)]
    async fn a_wrong_clock_stays_outvoted_while_a_member_is_replaced() {
        let member = Member::new(HOUR);
        for peers in [&[Some(0), Some(0)][..], &[Some(0)], &[Some(0), None]] {
            member.round(peers);
            assert_eq!(
                (member.stamp_error(), member.clock.offset()),
                (Some(0), HOUR)
            );
            advance(2 * PATIENCE).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_that_starts_beside_one_peer_learns_which_time_was_agreed() {
        for (own, peers_own) in [(HOUR, 0), (0, HOUR)] {
            let (member, peer) = (Member::new(own), Member::new(peers_own));
            peer.round(&[Some(0), Some(0)]);
            let round = member.clock.begin_round(&[0, 1]);
            member.clock.note(round, 0, peer.clock.answer());
            member.clock.end_round(round, Turnout::Quorum);
            assert_eq!(member.stamp_error(), Some(0));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_learner_that_is_down_does_not_keep_the_only_voter_from_a_corrected_clock() {
        let member = Member::new(HOUR);
        member.round(&[Some(HOUR)]);
        advance(SILENCE_MAX).await;
        member.error.store(0, Relaxed);
        let round = member.clock.begin_round(&[0]);
        member.clock.end_round(round, Turnout::Quorum);
        assert_eq!((member.stamp_error(), member.clock.offset()), (Some(0), 0));
    }

    #[tokio::test(start_paused = true)]
    async fn the_wrong_clock_of_the_first_upgraded_member_does_not_pass_for_agreed() {
        let (first, second) = (Member::new(HOUR), Member::new(0));
        let beside_an_older_release = |member: &Member, answer| {
            let round = member.clock.begin_round(&[0, 1]);
            member.clock.note(round, 0, answer);
            member.clock.note(round, 1, Bytes::new());
            member.clock.end_round(round, Turnout::All);
        };
        beside_an_older_release(&first, Bytes::new());
        beside_an_older_release(&second, first.clock.answer());
        assert_eq!(second.stamp_error(), Some(0));
    }

    #[tokio::test(start_paused = true)]
    async fn peers_that_were_rolled_back_no_longer_vote() {
        let member = Member::new(HOUR);
        member.round(&[Some(HOUR), Some(HOUR)]);
        member.error.store(0, Relaxed);
        let round = member.clock.begin_round(&[0, 1]);
        (0..2).for_each(|peer| member.clock.note(round, peer, Bytes::new()));
        member.clock.end_round(round, Turnout::All);
        assert_eq!((member.stamp_error(), member.clock.offset()), (Some(0), 0));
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
        member.clock.note(round, 1, answer(100));
        member.clock.note(round, 2, answer(4900));
        assert_eq!((member.clock.now(), member.clock.offset()), (5000, 0));
    }
}
