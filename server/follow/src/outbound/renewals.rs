//! Renews the old etcd's leases. An expiry there would make a revision of etcd's own.
//!
//! The fence refuses expiries, but etcd renews no lease that has run out behind it. Only a new
//! leader of etcd gives such a lease its TTL again.

use std::iter::Peekable;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::{cmp::Reverse, collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use quoin_proto::etcdserverpb::{LeaseTimeToLiveResponse, MoveLeaderRequest};
use rand::seq::IndexedRandom;
use tokio::time::{Instant, sleep, timeout};

use super::bypass::Bypass;
use crate::error::{Error, Result, within};
use crate::member::Concern;
use crate::session::Session;
use crate::source::{Connection, Link, Prefer, path};

/// Between two looks for the most urgent leases, apart from the round trip that is under way.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);
pub(super) const RENEWALS_IN_FLIGHT_MAX: usize = 64;
/// etcd does not answer the renewal of a lease that has run out.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection gives up on a call after a second more.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(4);

/// With its default election timeout, etcd raises a shorter TTL to so many seconds.
const ETCD_TTL_MIN: i64 = 2;

/// Shares of a TTL, in sixths.
const THIRD: u32 = 2;
const HALF: u32 = 3;

const FEWER_LEASES: &str = "a rollback needs fewer or longer leases, a faster link, or a stop and \
    `quoinctl export --to-etcd`";
const MORE_STREAMS: &str =
    "before a rollback, restart etcd's members with a larger --max-concurrent-streams";
const NOT_RENEWED: Error =
    Error::HeldBack("its leases are not all renewed yet; if this lasts, restart its leader");

/// The leases that etcd has.
#[derive(Debug, Default)]
pub(super) struct Renewals {
    /// The TTL to which etcd has raised a shorter one; 0 until it does.
    pub(super) least_ttl: Mutex<i64>,
    leases: Mutex<BTreeMap<i64, Lease>>,
    /// A lease that has run out. Each attempt to renew it would leave a goroutine waiting in etcd.
    expired: Mutex<Option<i64>>,
    bypass: Bypass,
    /// The last pass has left a lease with less than a third of its TTL.
    is_overdue: AtomicBool,
    /// Of the last call that etcd has answered, or longer after calls that it has not.
    round_trip: Mutex<Duration>,
    /// Held for a pass, so that the guard's renewals take no stream from more urgent ones.
    turn: tokio::sync::Mutex<()>,
    /// The passes of renewals that have begun, and that have ended.
    passes_counts: [AtomicU64; 2],
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    /// Seconds, as etcd has granted them; until the first renewal, as this cluster has.
    ttl: i64,
    /// When the last answered renewal was sent.
    renewed: Option<Instant>,
    /// When it runs out. One that this leader has not renewed is taken to have a third left.
    deadline: Instant,
}

impl Lease {
    fn new(ttl: i64, renewed: Option<Instant>) -> Self {
        let whole = Duration::from_secs(ttl.unsigned_abs().min(u32::MAX.into()));
        let deadline = renewed.map_or_else(|| Instant::now() + whole / 3, |at| at + whole);
        Self {
            ttl,
            renewed,
            deadline,
        }
    }

    /// Whether so many sixths of the TTL may have passed.
    fn has_used(&self, sixths: u32) -> bool {
        self.renewed.is_none_or(|at| {
            at.elapsed() > Duration::from_secs(self.ttl.unsigned_abs()) / 6 * sixths
        })
    }
}

impl Renewals {
    pub(super) fn insert(&self, id: i64, ttl: i64, renewed: Option<Instant>) {
        self.leases.lock().insert(id, Lease::new(ttl, renewed));
    }

    pub(super) fn remove(&self, id: i64) {
        self.leases.lock().remove(&id);
    }

    pub(super) fn ttl(&self, id: i64) -> Option<i64> {
        self.leases.lock().get(&id).map(|lease| lease.ttl)
    }

    pub(super) fn ids(&self) -> Vec<i64> {
        self.leases.lock().keys().copied().collect()
    }

    /// Succeeds if every lease has a third of its TTL left.
    pub(super) fn check_fresh(&self) -> Result<()> {
        match self.leases.lock().values().any(|it| it.has_used(2 * THIRD)) {
            true => Err(NOT_RENEWED),
            false => Ok(()),
        }
    }

    /// Like [`Self::check_fresh`] as of the last pass, and cheap enough for every write.
    pub(super) fn check_timely(&self) -> Result<()> {
        match self.is_overdue.load(Ordering::Relaxed) {
            true => Err(NOT_RENEWED),
            false => Ok(()),
        }
    }

    /// Fails while a lease has run out behind the fence, which stops a rollback.
    pub(super) fn check_alive(&self) -> Result<()> {
        self.expired.lock().map_or(Ok(()), |_| Err(NOT_RENEWED))
    }

    /// `None` while etcd may count a stream of this cluster; else a number that each pass raises.
    pub(super) fn idle_mark(&self) -> Option<u64> {
        let counts = self.passes_counts.each_ref();
        let [begun, ended] = counts.map(|it| it.load(Ordering::Relaxed));
        (begun == ended && self.expired.lock().is_none()).then_some(ended)
    }

    /// Renews every lease, the shortest last, for as long as it `may_go_on`.
    pub(super) async fn renew_all(
        &self,
        session: &Session,
        may_go_on: impl Fn() -> Result<()>,
    ) -> Result<()> {
        let (began, mut ids) = (Some(Instant::now()), self.ids());
        let order = |it: &Lease| (Reverse(it.ttl), it.deadline);
        ids.sort_by_cached_key(|id| self.leases.lock().get(id).map(order));
        let is_wanted = |it: &Lease| it.renewed <= began || it.has_used(THIRD);
        let wanted = |id: &i64| self.leases.lock().get(id).is_some_and(is_wanted);
        let mut rest = ids.into_iter().filter(wanted).peekable();
        loop {
            may_go_on()?;
            if let Ok(_turn) = timeout(LOOK_INTERVAL, self.turn.lock()).await
                && !self.renew(session, &mut rest).await?
            {
                return Ok(());
            }
        }
    }

    /// Runs until dropped.
    pub(super) async fn run(&self, session: &Session) -> Infallible {
        while session.mark().has_way_back() {
            if !self.take_turn(session).await {
                sleep(LOOK_INTERVAL).await;
            }
        }
        session.set_concern(Concern::Renewals, None);
        std::future::pending().await
    }

    /// Renews due leases until none has used half of its TTL. Returns whether more are due.
    async fn take_turn(&self, session: &Session) -> bool {
        let _turn = self.turn.lock().await;
        loop {
            // A failure shows as a lease that is not fresh.
            let renewed = self
                .renew(session, &mut self.due().into_iter().peekable())
                .await;
            let overload = self.overload();
            self.is_overdue.store(overload.is_some(), Ordering::Relaxed);
            session.set_concern(Concern::Renewals, overload.filter(|_| renewed.is_ok()));
            let is_behind = renewed.unwrap_or(false);
            let is_urgent = || self.leases.lock().values().any(|it| it.has_used(HALF));
            if !is_behind || !is_urgent() || !session.mark().has_way_back() {
                return is_behind;
            }
        }
    }

    /// Opens a connection for renewals beside `replayed`, if there is none and the member answers.
    pub(super) async fn open_bypass(&self, link: &Link, replayed: &Arc<Connection>) {
        if !self.leases.lock().is_empty() {
            self.bypass.open(link, replayed).await;
        }
    }

    /// Reports leases that were left too long.
    fn overload(&self) -> Option<String> {
        let is_late = |it: &&Lease| match it.renewed {
            Some(_) => it.has_used(2 * THIRD),
            None => it.deadline < Instant::now(),
        };
        let count = self.leases.lock().values().filter(is_late).count();
        (count > 0).then(|| {
            format!(
                "the renewal of {count} leases in etcd is overdue; if this lasts, {FEWER_LEASES}"
            )
        })
    }

    /// The earliest deadline first, so that short leases starve no long one.
    fn due(&self) -> Vec<i64> {
        let leases = self.leases.lock();
        let mut due: Vec<_> = leases
            .iter()
            .filter(|(_, lease)| lease.has_used(THIRD))
            .collect();
        due.sort_by_key(|(_, lease)| lease.deadline);
        due.into_iter().map(|(id, _)| *id).collect()
    }

    /// Renews the first of `ids`. Returns whether any are left.
    async fn renew(
        &self,
        session: &Session,
        ids: &mut Peekable<impl Iterator<Item = i64> + Send>,
    ) -> Result<bool> {
        if ids.peek().is_none() && self.expired.lock().is_none() {
            return Ok(false);
        }
        self.passes_counts[0].fetch_add(1, Ordering::Relaxed);
        let had_answers = self.expired.lock().is_none();
        let renewed = self.renew_each(session, ids).await;
        self.passes_counts[1].fetch_add(1, Ordering::Relaxed);
        // One late answer may be the link's fault. After other failures, the next pass finds out on
        // the shared connection whether the member has failed.
        let is_first_timeout = had_answers && self.expired.lock().is_some();
        if renewed.is_err() && !is_first_timeout {
            self.bypass.close();
        }
        renewed.map(|()| ids.peek().is_some())
    }

    async fn renew_each(
        &self,
        session: &Session,
        ids: &mut (dyn Iterator<Item = i64> + Send),
    ) -> Result<()> {
        let etcd = &self.bypass.connection(session.link()?).await?;
        let expired = *self.expired.lock();
        if let Some(id) = expired {
            // The other leases can wait, because a revival restarts them all.
            if self.has_run_out(etcd.time_to_live(id)).await? {
                revive(session, etcd).await?;
            }
            *self.expired.lock() = None;
        }
        let limit = ANSWER_TIMEOUT.max(self.time_limit());
        let renew = |id| async move { (id, Instant::now(), timeout(limit, etcd.renew(id)).await) };
        let answers = stream::iter(until_next_look(ids)).map(renew);
        let mut answers = answers.buffer_unordered(renewals_in_flight(etcd));
        while let Some((id, sent, answer)) = answers.next().await {
            let Ok(ttl) = answer else {
                *self.expired.lock() = Some(id);
                return Err(NOT_RENEWED);
            };
            let (ttl, mut leases) = (ttl?, self.leases.lock());
            *self.round_trip.lock() = sent.elapsed();
            // The mirror may have revoked the lease meanwhile, and granted it again.
            if leases
                .get(&id)
                .is_some_and(|lease| lease.renewed < Some(sent))
            {
                match ttl {
                    0 => leases.remove(&id),
                    ttl => leases.insert(id, Lease::new(ttl, Some(sent))),
                };
            }
        }
        Ok(())
    }

    fn time_limit(&self) -> Duration {
        ANSWER_TIMEOUT / 2 + ROUND_TRIP_MAX.min(*self.round_trip.lock())
    }

    /// Waits for etcd's answer about a lease whose renewal it has not answered.
    async fn has_run_out(
        &self,
        asked: impl Future<Output = Result<Option<LeaseTimeToLiveResponse>>>,
    ) -> Result<bool> {
        // The renewal may as well have met a frozen member, and then the other leases cannot wait.
        let began = Instant::now();
        let answer = within(self.time_limit(), "a lease's TTL", asked).await;
        // The link may also have become slower, so each timeout raises the next limit.
        *self.round_trip.lock() = began.elapsed();
        Ok(answer??.is_some_and(|lease| lease.ttl <= 0))
    }
}

/// Leaves the rest of `ids` for a later pass, because a short lease may have become due.
fn until_next_look(mut ids: impl Iterator<Item = i64>) -> impl Iterator<Item = i64> {
    let end = Instant::now() + LOOK_INTERVAL;
    std::iter::from_fn(move || (Instant::now() < end).then(|| ids.next())?)
}

/// A renewal that waited for a stream would pass for one that etcd does not answer.
pub(crate) fn renewals_in_flight(etcd: &Connection) -> usize {
    etcd.calls_max().clamp(1, RENEWALS_IN_FLIGHT_MAX)
}

/// Tells beforehand that leases with these `ttls` could not all be renewed at half of them, or that
/// the shortest could run out while it waits for its turn.
pub(super) fn shortfall(
    ttls: impl Iterator<Item = i64>,
    in_flight: usize,
    round_trip: Duration,
) -> Option<String> {
    let add = |(sum, least): (f64, i64), ttl: i64| (sum + 2.0 / ttl.max(1) as f64, least.min(ttl));
    let (needed, shortest) = ttls.fold((0.0, i64::MAX), add);
    // A lease is due after a third of its TTL. It may then wait for the pass that is under way, the
    // pause after it, and a pass of `renew_all`.
    let wait = 2 * (round_trip + LOOK_INTERVAL) + LOOK_INTERVAL;
    let ttl_min = (1.5 * wait.as_secs_f64()).ceil() as i64;
    if shortest.max(ETCD_TTL_MIN) < ttl_min {
        return Some(format!(
            "a lease of {shortest} s could run out in etcd, because the link needs a TTL of \
             {ttl_min} s; {FEWER_LEASES}"
        ));
    }
    let possible = in_flight as f64 / round_trip.as_secs_f64();
    let advice = match in_flight {
        RENEWALS_IN_FLIGHT_MAX => FEWER_LEASES,
        _ => MORE_STREAMS,
    };
    (needed > possible).then(|| {
        format!(
            "the leases need {needed:.0} renewals a second in etcd, and the link allows about \
             {possible:.0}; {advice}"
        )
    })
}

/// Renews every lease, so that none runs out between the fence and the guard's first renewals. etcd
/// answers for one that has just run out when it has revoked it.
pub(crate) async fn renew_before_fence(session: &Session) -> Result<()> {
    let renewals = Renewals::default();
    for (id, ttl) in session.lease_ttls() {
        renewals.insert(id, ttl, None);
    }
    renewals.renew_all(session, || Ok(())).await
}

/// Moves etcd's leadership, which gives every lease its whole TTL.
async fn revive(session: &Session, etcd: &Connection) -> Result<()> {
    let leader = session.link()?.connect(Prefer::Leader).await?;
    let mut others = leader.voters().await?;
    others.retain(|member| member.id != leader.member_id);
    let Some(target_id) = others.choose(&mut rand::rng()).map(|member| member.id) else {
        return Err(NOT_RENEWED);
    };
    tracing::info!(
        "a lease has run out in the fenced etcd; moving its leadership to restart the TTLs"
    );
    let moved = leader
        .call(path::MOVE_LEADER, &MoveLeaderRequest { target_id })
        .await;
    etcd.give_up();
    moved
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_short_leases_starve_no_long_one() {
        let renewals = Renewals::default();
        let ago = |seconds| Some(Instant::now() - Duration::from_secs(seconds));
        for id in 1..=512 {
            renewals.insert(id, 60, ago(21));
            renewals.insert(-id, 3600, None);
        }
        assert_eq!(renewals.overload(), None);
        renewals.insert(0, 90, ago(70));
        assert_eq!(renewals.due()[..2], [0, 1]);
        assert!(renewals.overload().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn on_a_slow_link_a_pass_takes_one_round_trip_and_skips_no_lease() {
        let (mut ids, round_trip) = (0..600, Duration::from_millis(600));
        let pass = stream::iter(until_next_look(&mut ids)).map(|_| sleep(round_trip));
        assert_eq!(pass.buffer_unordered(64).count().await, 64);
        assert_eq!(ids.next(), Some(64));
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_limit_follows_a_round_trip_that_jumps() {
        let renewals = Renewals::default();
        let answer = |millis| async move {
            sleep(Duration::from_millis(millis)).await;
            Ok(Some(LeaseTimeToLiveResponse::default()))
        };
        for _ in 0..2 {
            assert!(renewals.has_run_out(answer(2500)).await.is_err());
        }
        assert!(renewals.has_run_out(answer(2500)).await.unwrap());
        assert_eq!(renewals.time_limit(), Duration::from_millis(3500));
        assert!(renewals.has_run_out(answer(0)).await.unwrap());
        assert_eq!(renewals.time_limit(), Duration::from_secs(1));
    }

    #[test]
    fn the_round_trip_limits_the_shortest_ttl() {
        let check =
            |ttl, millis| shortfall([60, ttl].into_iter(), 64, Duration::from_millis(millis));
        assert_eq!(check(1, 300), None);
        assert!(check(2, 600).unwrap().contains("needs a TTL of 3 s"));
        assert_eq!(check(3, 600), None);
        assert!(check(5, 1500).is_some());
    }

    #[test]
    fn the_round_trip_and_the_streams_limit_the_leases() {
        let round_trip = Duration::from_millis(100);
        assert_eq!(shortfall([15; 4500].into_iter(), 64, round_trip), None);
        assert!(shortfall([15; 5000].into_iter(), 64, round_trip).is_some());
        let few_streams = shortfall([10; 600].into_iter(), 8, round_trip).unwrap();
        assert!(few_streams.ends_with(MORE_STREAMS), "{few_streams}");
    }
}
