//! The operator's verbs, and the faults that only a pair has.

use std::sync::Arc;

use quoin_proto::quoinapipb::{MoveRequest, finding::Kind, move_request::Verb};
use quoin_raft::storage::Loss;

use super::clusters::Pair;
use crate::simulation::ledger::{FOLLOWER, SOURCE};
use crate::simulation::nemesis::{Fault, Victim};
use crate::simulation::world::World;

/// Milliseconds after a cut by which every client has given up its last call to etcd.
const CLIENTS_GONE: u64 = 3100;

impl Pair {
    /// Asks for switches for `time`. Half of the changes of phase are followed by a fault at once,
    /// because a fault at a random time seldom meets a cut.
    pub(super) fn operate(&mut self, time: u64, has_faults: bool) {
        let until = self.record.now() + time;
        while self.record.now() < until && self.record.violation().is_none() {
            let seen = self.ledger().changed_at;
            let pause = self.random.between(1, 2000);
            if self.run_for(pause, |pair| pair.ledger().changed_at != seen) {
                if has_faults && self.random.chance(500) {
                    let delay = self.random.below(60);
                    self.run_for(delay, |_| false);
                    self.strike();
                }
            } else if has_faults && self.random.chance(300) {
                self.strike();
            } else {
                let pause_millis_max = self.random.pick(&[0, 0, 0, 40, 300]).unwrap_or(0);
                self.switch(pause_millis_max);
            }
        }
    }

    /// Asks for a cut, or for the return to etcd.
    pub(super) fn switch(&mut self, pause_millis_max: u32) {
        let is_back = self.ledger().is_etcd_retired();
        if is_back && self.record.now() < self.ledger().changed_at + CLIENTS_GONE {
            return;
        }
        let request = MoveRequest {
            verb: if is_back { Verb::Back } else { Verb::Cut }.into(),
            force: self.random.chance(700),
            way_back_seconds: self
                .random
                .pick(&[0, 10, 3600, 3600, 3600, 3600])
                .unwrap_or(0),
            pause_millis_max,
            ..MoveRequest::default()
        };
        self.act(self.standby(), request);
    }

    /// Does to etcd what the follower's status advises.
    pub(super) fn follow_advice(&mut self) {
        let [etcd, follower] = self.worlds.each_ref().map(World::leader);
        let (Some(etcd), Some(follower)) = (
            etcd.and_then(|it| it.node()).cloned(),
            follower.and_then(|it| it.running()),
        ) else {
            return;
        };
        let problem = follower.mover().weak_status()().problem;
        // A rollback waits for every member, and one that has refused its log never returns.
        let mut members = self.worlds[SOURCE].members.values();
        let lost_id = members.find(|it| it.is_lost).map(|it| it.id);
        if let Some(id) = lost_id.filter(|id| problem.contains(&format!("member remove {id:x}`"))) {
            self.worlds[SOURCE].remove_through(etcd.clone(), id);
        }
        // Only a new term revives a lease that has run out behind the fence, and a lone member has
        // nobody to pass its leadership to.
        let is_lone = etcd.voters().len() == 1;
        if is_lone && problem.contains("restart its leader") && self.random.chance(300) {
            self.worlds[SOURCE].strike(Fault::Restart {
                victim: Victim::Leader,
                back_after: 1,
            });
        }
    }

    /// A `bump_revision` of 0 asks for the default.
    pub(super) fn promote(&mut self, side: usize, bump_revision: u32) {
        let request = MoveRequest {
            verb: Verb::Promote.into(),
            force: true,
            bump_revision,
            ..MoveRequest::default()
        };
        self.act(side, request);
    }

    fn strike(&mut self) {
        let side = self.random.pick(&[SOURCE, FOLLOWER]).unwrap_or(SOURCE);
        let (victim, time) = (Victim::Leader, self.random.between(100, 5000));
        match self.random.below(10) {
            0 => self.worlds[side].strike(Fault::Crash {
                victim,
                loss: Loss::Mix,
                is_silent: self.random.chance(500),
                back_after: time / 2,
            }),
            1 => self.worlds[side].strike(Fault::Pause { victim, time }),
            2 => self.worlds[side].strike(Fault::Transfer),
            3 => {
                self.record.note("link-cut", &[time]);
                self.link.quality.lock().cut_until = self.record.now() + 2 * time;
            }
            4 | 5 => {
                let mut quality = self.link.quality.lock();
                quality.latency_max = self.random.pick(&[1, 10, 40, 150]).unwrap_or(1);
                quality.faulty = self.random.pick(&[0, 0, 5, 30]).unwrap_or(0);
            }
            6 | 7 => self.act(
                side,
                MoveRequest {
                    verb: Verb::Abort.into(),
                    ..MoveRequest::default()
                },
            ),
            _ => self.worlds.iter_mut().for_each(|it| it.strike(Fault::Heal)),
        }
    }

    /// Starts a verb on any member, and does not wait for it.
    fn act(&mut self, side: usize, request: MoveRequest) {
        let Some(host) = self.worlds[side].around.hosts.pick(&mut self.random) else {
            return;
        };
        let (mover, record) = (host.member.mover(), self.record.clone());
        record.note("verb", &[host.id, request.verb() as u64]);
        let mut ledger = self.ledger();
        let back = (request.verb() == Verb::Back).then(|| Arc::clone(&ledger.backs));
        ledger.may_unfence |= back.is_some() && ledger.sides[side].mark.has_way_back();
        let replicates_back = ledger.replicates_back;
        let limited = (request.pause_millis_max > 0).then(|| Arc::clone(&self.limited_verbs));
        host.runtime.spawn(async move {
            let answer = mover.act(request, replicates_back, 0).await;
            drop((back, limited));
            record.tell(|| format!("{request:?}: {answer:?}"));
            for finding in answer.unwrap_or_default().findings {
                let differs = finding.kind() == Kind::Failure && finding.text.starts_with("HashKV");
                if differs && request.verb() == Verb::Cut {
                    record.violated(|| finding.text);
                }
            }
        });
    }
}
