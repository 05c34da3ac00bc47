//! The course of a pair's run: switches under faults, one more after healing, and the verdict.

use std::sync::Arc;

use quoin_proto::quoinapipb::MovePhase;
use quoin_raft::storage::Loss;

use super::{clusters::Pair, lease_ids::Reuser};
use crate::simulation::judge::judge;
use crate::simulation::ledger::{FOLLOWER, SOURCE};
use crate::simulation::link::{LATE_MAX, Quality};
use crate::simulation::nemesis::{Fault, Victim};
use crate::simulation::world::{RECOVERY_MAX, World};
use crate::simulation::{Outcome, Settings, Situation, changes::Changes};

/// Milliseconds for which a switch may be held up by design: a cut looks for clients that renew
/// their leases at etcd, or an earlier verb runs, whose limit of the pause the link may not allow.
const HELD_UP_MAX: u64 = 60_000;

impl Pair {
    /// Runs to the end, or to the first violation.
    pub(crate) fn run(mut self, settings: &Settings) -> Outcome {
        self.start(settings);
        self.operate(settings.trouble_seconds * 1000, !settings.is_calm);
        self.heal();
        let (calm, switches_count) = (self.record.now(), self.ledger().switches_count);
        self.repeat(
            "no switch succeeds after healing",
            |pair| {
                pair.follow_advice();
                pair.switch(0);
            },
            |pair| {
                let (mark, ledger) = (pair.mark(FOLLOWER), pair.ledger());
                match ledger.is_etcd_retired() {
                    true => !mark.has_way_back(),
                    false => ledger.switches_count > switches_count,
                }
            },
        );
        let before = self.clients.counts().0;
        self.expect("no write is acknowledged after healing", |pair| {
            pair.clients.counts().0 > before + 5
        });
        self.clients.end();
        self.expect("a cluster has no leader", |pair| {
            pair.worlds.iter().all(|it| it.leader().is_some())
        });
        self.worlds.iter().for_each(World::hide_strangers);
        self.expect("the clusters did not settle", Self::is_settled);
        if self.record.violation().is_none() {
            self.judge(calm);
        }
        if self.situation == Situation::Promotion {
            self.end_with_promotion(!settings.is_calm);
        } else if self.link.is_to_etcd
            && self.mark(FOLLOWER).follows()
            && self.record.violation().is_none()
        {
            self.end_with_old_volumes();
        }
        self.worlds[SOURCE].outcome(&self.clients)
    }

    pub(super) fn heal(&mut self) {
        self.worlds.iter_mut().for_each(World::heal);
        let mut quality = self.link.quality.lock();
        *quality = Quality {
            stall: quality.stall,
            ..Quality::default()
        };
    }

    pub(super) fn expect(&mut self, failure: &str, is_over: impl Fn(&Self) -> bool) {
        self.repeat(failure, |_| {}, is_over);
    }

    /// Makes an `attempt` each second until it `is_over`, or else reports `failure`.
    pub(super) fn repeat(
        &mut self,
        failure: &str,
        attempt: impl Fn(&mut Self),
        is_over: impl Fn(&Self) -> bool,
    ) {
        let (mut spent, mut waited) = (0, 0);
        while spent < RECOVERY_MAX {
            attempt(self);
            if self.run_for(1000, &is_over) {
                return;
            }
            let is_held_up = self.awaits_renewals() || Arc::strong_count(&self.limited_verbs) > 1;
            match is_held_up && waited < HELD_UP_MAX {
                true => waited += 1000,
                false => spent += 1000,
            }
        }
        let (agree, sides) = (
            self.worlds.each_ref().map(World::do_members_agree),
            self.ledger().sides.clone(),
        );
        self.record
            .violated(|| format!("{failure}: members agree {agree:?}, {sides:?}"));
    }

    fn awaits_renewals(&self) -> bool {
        let leader = self.worlds[FOLLOWER].leader().and_then(|it| it.running());
        leader.is_some_and(|it| it.mover().weak_status()().activity.contains("for renewals"))
    }

    /// The source gets data first, because an empty cluster with `--follow` waits for a seed.
    fn start(&mut self, settings: &Settings) {
        self.worlds[SOURCE].start();
        let revision = self.random.between(2, 30).cast_signed();
        self.expect("the source takes no writes", |pair| {
            pair.ledger().sides[SOURCE].revision >= revision
        });
        if !self.link.is_to_etcd {
            self.set_follow(SOURCE);
            self.worlds[SOURCE].strike(Fault::Crash {
                victim: Victim::All,
                loss: Loss::Keep,
                is_silent: false,
                back_after: 1,
            });
        }
        self.set_follow(FOLLOWER);
        self.worlds[FOLLOWER].start();
        self.link.quality.lock().latency_max = self.random.pick(&[1, 10, 80]).unwrap_or(1);
        self.link.quality.lock().stall = self.random.pick(&[0, 100, 250]).unwrap_or(0);
        if self.link.is_to_etcd {
            let mut random = self.random.fork();
            if !settings.is_calm {
                self.link.quality.lock().slow_ttls = random.pick(&[0, 100, 300]).unwrap_or(0);
            }
            let reuser = Reuser {
                shared: self.clients.shared.clone(),
                hosts: self.worlds[FOLLOWER].around.hosts.clone(),
                random,
            };
            self.clients.spawn(reuser.run());
        }
        if self.link.is_to_etcd && !settings.is_calm && self.random.chance(600) {
            // Under faults a cut from etcd succeeds late, so few of them would meet the way back.
            self.repeat(
                "no cut succeeds without faults",
                |pair| pair.switch(0),
                |pair| pair.ledger().is_etcd_retired(),
            );
        }
        for world in self.worlds.iter_mut().filter(|_| !settings.is_calm) {
            world.next_fault = self.record.now() + self.random.between(1000, 8000);
        }
    }

    fn is_settled(&self) -> bool {
        let last = self.clients.shared.oracle.changes(Changes::last_revision);
        let writer = usize::from(self.ledger().takes_writes(FOLLOWER));
        self.clients.have_asked()
            && self.worlds.iter().all(World::do_members_agree)
            && self.worlds[writer].has_no_leases()
            && self.have_converged(writer)
            && self.clients.have_watched(last)
    }

    /// Whether only `writer` takes writes, and the other cluster is its copy or a fenced etcd.
    fn have_converged(&self, writer: usize) -> bool {
        let ledger = self.ledger();
        let (own, other) = (&ledger.sides[writer], &ledger.sides[1 - writer]);
        let hash = |world: &World| {
            let hash = world.leader()?.running()?.store().hash_kv(0).ok()?;
            Some((hash.hash, hash.hash_revision, hash.compact_revision.max(1)))
        };
        let is_copy =
            || own.rows == other.rows && hash(&self.worlds[SOURCE]) == hash(&self.worlds[FOLLOWER]);
        let is_replicated = ledger.replicates_back && own.mark.has_way_back() && !other.has_alarm;
        if !ledger.takes_writes(writer)
            || own.has_alarm
            || other.has_alarm != ledger.is_etcd_retired() && !is_replicated
        {
            false
        } else if !ledger.is_etcd_retired() {
            other.mark.phase() == MovePhase::Following
                && other.mark.unsettled() == MovePhase::None
                && is_copy()
        } else if is_replicated {
            is_copy()
        } else {
            !ledger.has_strays() || own.mark.stray_revision == other.revision
        }
    }

    fn judge(&self, calm: u64) {
        self.worlds.iter().for_each(World::compare_members);
        // A switch gives every lease its TTL again, and a late renewal does so for one.
        let calm = self.ledger().changed_at.max(calm + LATE_MAX);
        let [mut times, other] = self.worlds.each_ref().map(|world| world.times(calm));
        (times.calm, times.fastest) =
            (times.calm.max(other.calm), times.fastest.max(other.fastest));
        if let Err(broken) = judge(
            &self.clients.shared,
            times,
            self.worlds[SOURCE].is_searched(),
        ) {
            self.record.violated(|| broken);
        }
    }
}
