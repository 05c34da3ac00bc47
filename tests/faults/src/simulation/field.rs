//! Troubles of real links and disks, under which a connected quorum must make progress.
//!
//! A run begins with one of them, on a cluster that has had no other fault. The nemesis draws the
//! same troubles later, mixed with the others, where only safety can be demanded.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use quoin_proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, AlarmType, DeleteRangeRequest, DeleteRangeResponse, RangeRequest,
    RangeResponse, StatusRequest, StatusResponse, alarm_request::AlarmAction,
};
use quoin_raft::storage::Loss;
use quoin_server::service::Loopback;

use super::Situation;
use super::nemesis::{Fault, Victim};
use super::world::World;

impl World {
    /// Goes through `situation`, and counts `endured` if the cluster has.
    pub(super) fn endure(&mut self, situation: Situation) {
        self.expect_service("at the start", None);
        let Some(leader) = self.leader().map(|leader| leader.id) else {
            return;
        };
        let (term, what) = (self.term(), format!("under {situation:?}"));
        match situation {
            Situation::OneWayDialling => {
                let is_inbound = self.random.chance(500);
                self.strike(Fault::OneWay { is_inbound });
            }
            Situation::SlowDisks => self.strike(Fault::AllDisksSlow { sync: SLOW_SYNC }),
            Situation::Blips => (0..4).for_each(|_| self.blip()),
            Situation::LongLinks => {
                self.strike(Fault::Distance { one_way: FAR });
                self.pairs().for_each(|(a, b)| self.network.reset(a, b));
            }
            Situation::LargePacketsLost => {
                self.strike(Fault::LargePacketsLost(Victim::Leader));
                self.expect_service(&what, Some(leader));
                self.strike(Fault::Heal);
            }
            Situation::LeaderNameAstray => {
                for (_, other) in self.pairs().filter(|pair| pair.0 == leader) {
                    self.network.lead_astray(leader, other);
                    self.network.reset(leader, other);
                }
                self.expect_service(&what, Some(leader));
                self.strike(Fault::Heal);
            }
            Situation::DataDiskHangs => {
                let until = self.record.now() + DATA_DISK_HANG;
                *self.around.hung_data_disk.lock() = (leader, until);
                if !self.run_until(until, |world| world.term() != term) {
                    self.record.violated(|| format!("{what} the leader stayed"));
                }
            }
            Situation::SmallQuota => self.expect_alarm_to_end(leader),
            Situation::StaleLeader => self.outlive_term(),
            Situation::Priorities => self.expect_highest_priority_to_lead(),
            _ => {}
        }
        self.expect_service(&what, None);
        if matches!(situation, Situation::SlowDisks | Situation::Blips) {
            let has_moved = |world: &Self| world.term() != term || world.leader().is_none();
            if self.run_until(self.record.now() + 3000, has_moved) {
                self.record
                    .violated(|| format!("{what} the leader did not stay"));
            }
        }
        if let Some(leader) = self.leader().map(|leader| leader.id) {
            let is_silent = self.random.chance(500);
            self.crash(leader, Loss::Mix, is_silent, PROGRESS_MAX);
            self.expect_service(&format!("{what}, without the leader,"), Some(leader));
            // Only sets the time of its return.
            self.crash(leader, Loss::Mix, is_silent, 1);
        }
        self.strike(Fault::Heal);
        if self.record.violation().is_none() {
            self.record.count("endured");
        }
    }

    fn term(&self) -> Option<u64> {
        let nodes = self.members.values().filter_map(|member| member.node());
        nodes.map(|node| node.status().term).max()
    }

    /// All ordered pairs of members.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (u64, u64)> {
        let ids = || self.members.keys().copied();
        ids().flat_map(move |a| ids().filter(move |b| a != *b).map(move |b| (a, b)))
    }

    /// Resets all connections, and refuses new ones for a fifth of the election timeout.
    fn blip(&mut self) {
        self.pairs().for_each(|(a, b)| self.refuse(a, b, false));
        self.run_until(self.record.now() + 200, |_| false);
        self.strike(Fault::Heal);
        let pause = self.random.between(500, 700);
        self.run_until(self.record.now() + pause, |_| false);
    }

    /// Gives the members the seconds that they take to clear a late alarm. It rightly stays where
    /// live data fills the store, so an operator disarms it there, and nowhere else.
    pub(super) fn outwait_full_store(&mut self) {
        let is_calm = |world: &Self| {
            let mut running = world.members.values().filter_map(|it| it.running());
            running.all(|it| it.alarms().is_empty())
        };
        if self.around.field != Some(Situation::SmallQuota)
            || self.run_until(self.record.now() + PROGRESS_MAX / 2, is_calm)
        {
            return;
        }
        let is_running = |id: &u64| self.members[id].running().is_some();
        for member in self.members.values() {
            if let Some(running) = member.running()
                && running.store().finished_compact_revision() == running.store().revision()
            {
                // The leader keeps the alarm of a removed member while it has no room itself.
                let is_answered_for = |id: &u64| *id == member.id || !is_running(id);
                for id in self.members.keys().copied().filter(is_answered_for) {
                    member.spawn(disarm_if_full(running.client(Some("root")), id));
                }
            }
        }
        self.run_until(self.record.now() + PROGRESS_MAX / 4, is_calm);
    }

    /// Raises NOSPACE as `member_id` does when it is full.
    fn expect_alarm_to_end(&mut self, member_id: u64) {
        let (member, has_ended) = (&self.members[&member_id], Arc::new(AtomicBool::new(false)));
        let Some(client) = member.running().map(|it| it.client(Some("root"))) else {
            return;
        };
        let ends = Arc::clone(&has_ended);
        member.spawn(async move {
            let ask = async |action: AlarmAction| {
                tokio::time::sleep(Duration::from_millis(100)).await;
                let request = AlarmRequest {
                    action: action.into(),
                    member_id,
                    alarm: AlarmType::Nospace.into(),
                };
                let reply = client
                    .unary("/etcdserverpb.Maintenance/Alarm", request)
                    .await;
                reply.ok().map(|it: AlarmResponse| it.alarms.len())
            };
            while ask(AlarmAction::Activate).await.is_none() {}
            while ask(AlarmAction::Get).await != Some(0) {}
            ends.store(true, Ordering::Relaxed);
        });
        if !self.run_until(self.record.now() + PROGRESS_MAX, |_| {
            has_ended.load(Ordering::Relaxed)
        }) {
            self.record
                .violated(|| "NOSPACE has outlived its cause".into());
        }
    }

    fn expect_highest_priority_to_lead(&mut self) {
        let priority = |world: &Self| Some(world.leader()?.node()?.links().priority);
        let deadline = self.record.now() + PROGRESS_MAX;
        if !self.run_until(deadline, |world| priority(world) == Some(2)) {
            self.record
                .violated(|| "no member of the highest priority leads".into());
        }
    }

    /// Every member but `except` must answer a large write and a linearizable read. The excepted
    /// member gets the write too, so that a leader has a large entry to replicate.
    pub(super) fn expect_service(&mut self, what: &str, except: Option<u64>) {
        let deadline = self.record.now() + PROGRESS_MAX;
        self.run_until(deadline, |world| {
            let mut members = world.members.values();
            members.all(|member| member.running().is_some() || Some(member.id) == except)
        });
        let unserved = Arc::new(AtomicUsize::new(0));
        for member in self.members.values() {
            let share = usize::from(Some(member.id) != except);
            unserved.fetch_add(share, Ordering::Relaxed);
            let Some(running) = member.running() else {
                continue;
            };
            let (client, unserved) = (running.client(Some("root")), Arc::clone(&unserved));
            member.spawn(async move {
                while !(write(&client).await && read(&client).await) {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                unserved.fetch_sub(share, Ordering::Relaxed);
            });
        }
        if !self.run_until(deadline, |_| unserved.load(Ordering::Relaxed) == 0) {
            self.record
                .violated(|| format!("{what} {unserved:?} members did not serve"));
        }
    }
}

/// An entry of several packets that changes nothing.
pub(super) async fn write(client: &Loopback) -> bool {
    let request = DeleteRangeRequest {
        key: vec![b'~'; 2000].into(),
        ..Default::default()
    };
    let answer = client.unary("/etcdserverpb.KV/DeleteRange", request);
    matches!(answer.await, Ok(DeleteRangeResponse { .. }))
}

pub(super) async fn read(client: &Loopback) -> bool {
    let request = RangeRequest {
        key: "~".into(),
        ..Default::default()
    };
    let answer = client.unary("/etcdserverpb.KV/Range", request);
    matches!(answer.await, Ok(RangeResponse { .. }))
}

/// Milliseconds of a sync on a slow disk.
pub(super) const SLOW_SYNC: u64 = 600;
/// Milliseconds one way on a long link.
pub(super) const FAR: u64 = 175;
/// Milliseconds in which the clients fill the hot tier, and the leader must make way.
const DATA_DISK_HANG: u64 = 20_000;
/// Milliseconds within which members must serve. A follower may need a snapshot on a slow disk.
const PROGRESS_MAX: u64 = 40_000;

/// Disarms the NOSPACE of `member_id` if the data of `client`'s member takes 90 % of its quota.
async fn disarm_if_full(client: Loopback, member_id: u64) {
    /// The quota also counts the one free page of an empty store.
    const FREE_BYTES: i64 = 4 << 10;
    let status = client
        .unary("/etcdserverpb.Maintenance/Status", StatusRequest {})
        .await;
    if status.is_ok_and(|it: StatusResponse| {
        it.db_size_in_use + FREE_BYTES >= it.db_size_quota / 100 * 90
    }) {
        let request = AlarmRequest {
            action: AlarmAction::Deactivate.into(),
            member_id,
            alarm: AlarmType::Nospace.into(),
        };
        // After a failure the alarm stays, which the final check reports.
        let _: Result<AlarmResponse, _> = client
            .unary("/etcdserverpb.Maintenance/Alarm", request)
            .await;
    }
}
