//! Situations that too few seeds reach by chance, forced by a setting.
//!
//! A run counts what it observes of them in `Outcome::by_kind`, so that a test can tell a
//! situation that was survived from one that did not occur.

use std::sync::Arc;

use super::asking::Asker;
use super::leases::Holder;
use super::member::SimulatedMember;
use super::nemesis::{DISCARD_MAX, Fault, Shape, Victim};
use super::world::World;

/// A rare situation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Situation {
    /// The last put waits for a hung disk when the run could first be checked.
    LatePut,
    /// Three members run and are never added to the cluster.
    Strangers,
    /// The leader's connections lose frames of the last put, so that no later append shows the gap.
    LostFrames,
    /// A leader with a crawling clock is cut off, and believes in its term beside its successor.
    StaleLeader,
    /// Connections with one member can be opened in one direction only.
    OneWayDialling,
    /// The leader's name leads to another member.
    LeaderNameAstray,
    /// The disk of the leader's state hangs, and that of its log works.
    DataDiskHangs,
    /// The clients' history fills the quota, and the members have `--manage-space`.
    SmallQuota,
    /// Every sync takes 0.6 s.
    SlowDisks,
    /// All connections are reset, and refused for 0.2 s.
    Blips,
    /// A round trip takes 0.35 s.
    LongLinks,
    /// The leader's large packets are lost, as with a wrong MTU.
    LargePacketsLost,
    /// The members have the leader priorities 0, 1 and 2.
    Priorities,
    /// A second cluster is a standby, and the two switch back and forth.
    Standby,
    /// The same, and in the end the standby is promoted.
    Promotion,
    /// A second cluster takes the first for an etcd, cuts over and returns.
    MoveFromEtcd,
    /// The members manage their membership, and lose their disks.
    Managed,
    /// One volume, a quorum or all return from disk snapshots.
    RolledBackVolumes,
    /// A copy of a member's machine starts on the same network.
    ClonedMember,
    /// A copy of the cluster's machines starts on another network, with the same archive.
    ClonedCluster,
    /// One volume or all are missing at a start, and are mounted later.
    LateVolume,
    /// A member is started with --force-new-cluster, and the others return.
    ForcedCluster,
    /// A drill or an empty cluster uses the same archive.
    SecondCluster,
    /// All volumes are lost, and the cluster restores itself.
    LostDisks,
    /// Wall clocks are wrong by ten minutes to a year, and are corrected.
    ClockJumps,
    /// The archive's listings are empty or incomplete.
    ShortListings,
    /// The archive's directory is empty for a while.
    LateArchive,
}

impl Situation {
    /// Those that a run begins with (`field`). Some seeds have one without the setting.
    pub const OF_THE_FIELD: [Self; 10] = [
        Self::OneWayDialling,
        Self::SlowDisks,
        Self::Blips,
        Self::LongLinks,
        Self::LargePacketsLost,
        Self::Priorities,
        Self::LeaderNameAstray,
        Self::DataDiskHangs,
        Self::SmallQuota,
        Self::StaleLeader,
    ];

    /// Those with two clusters (`pair`).
    pub const OF_A_PAIR: [Self; 3] = [Self::Standby, Self::Promotion, Self::MoveFromEtcd];

    /// An operator's accidents (`accident`).
    pub const ACCIDENTS: [Self; 10] = [
        Self::RolledBackVolumes,
        Self::ClonedMember,
        Self::ClonedCluster,
        Self::LateVolume,
        Self::ForcedCluster,
        Self::SecondCluster,
        Self::LostDisks,
        Self::ClockJumps,
        Self::ShortListings,
        Self::LateArchive,
    ];

    /// Seven seeds of 13 have one of those, or are managed, without the setting.
    pub(super) fn of_seed(seed: u64) -> Option<Self> {
        match seed % 13 {
            0 | 2 => {
                let turn = seed / 13 * 2 + seed % 13 / 2;
                Some(Self::ACCIDENTS[turn as usize % Self::ACCIDENTS.len()])
            }
            6 | 12 => Some(Self::Managed),
            8 => Some(Self::Standby),
            10 => Some(Self::Promotion),
            11 => Some(Self::MoveFromEtcd),
            _ => None,
        }
    }
}

impl World {
    /// Creates members that the cluster does not know. They start with the founders.
    pub(super) fn create_strangers(&mut self) {
        for _ in 0..STRANGERS_COUNT {
            let (id, random) = (self.next_id, self.random.fork());
            let member = SimulatedMember::new(id, Vec::new(), self.around.clone(), random);
            self.members.insert(id, member);
            self.next_id += 1;
        }
    }

    /// Waits up to `until` for the last expiry and its time mark, and then puts during a discard.
    pub(super) fn lose_last_frames(&mut self, until: u64) {
        self.run_until(until, Self::is_settled);
        self.run_until(self.record.now() + 2 * DISCARD_MAX, |_| false);
        let Some(host) = self.around.hosts.pick(&mut self.random) else {
            return;
        };
        self.strike(Fault::Discard { time: DISCARD_MAX });
        let shared = Arc::clone(&self.clients.shared);
        let mut asker = Asker::new(LATE_CLIENT, shared, self.random.fork(), 1, 1);
        let put = self.clients.spawn(async move {
            asker.put(host).await;
        });
        let healed = self.record.now() + DISCARD_MAX;
        self.run_until(until, |it| put.is_finished() && it.record.now() > healed);
    }

    /// The leader outlives its term, as on a throttled virtual machine. Leases run out on it that
    /// their holders renew with its successor.
    pub(super) fn outlive_term(&mut self) {
        for _ in 0..LATE_HOLDERS_COUNT {
            let holder = Holder::new(Arc::clone(&self.clients.shared), self.random.fork());
            self.clients.spawn(holder.renew_late());
            self.run_until(self.record.now() + LATE_HOLDERS_GAP, |_| false);
        }
        let victim = Victim::Leader;
        let per_mille = CRAWL_PER_MILLE;
        self.strike(Fault::Clock { victim, per_mille });
        if self.random.chance(500) {
            // A leader that hands over appends nothing, and forwards its proposals afterwards.
            self.strike(Fault::Transfer);
        }
        self.strike(Fault::Cut(Shape::Isolated(victim)));
        self.run_until(self.record.now() + STALE_MS, |_| false);
        self.clocks.clear();
        self.strike(Fault::Heal);
    }

    /// Hangs all disks and begins a put. Counts `late-put` if the put still waits on return, and
    /// `late-put-in-history` once its client has recorded it.
    pub(super) fn begin_late_put(&mut self) {
        let Some(host) = self.around.hosts.pick(&mut self.random) else {
            return;
        };
        self.strike(Fault::DiskHangs {
            victim: Victim::All,
            time: HANG_MS,
        });
        let shared = Arc::clone(&self.clients.shared);
        let mut asker = Asker::new(LATE_CLIENT, Arc::clone(&shared), self.random.fork(), 1, 1);
        let put = self.clients.spawn(async move {
            asker.put(host).await;
            if shared
                .history
                .lock()
                .iter()
                .any(|operation| operation.client == LATE_CLIENT)
            {
                shared.record.count("late-put-in-history");
            }
        });
        self.run_until(self.record.now() + HANG_MS / 2, |_| false);
        if !put.is_finished() {
            self.record.count("late-put");
        }
    }
}

const LATE_HOLDERS_COUNT: u64 = 12;
/// Milliseconds between their grants, so that the first leases run out as the last is granted.
const LATE_HOLDERS_GAP: u64 = 170;
/// On a clock of this speed, `STALE_MS` are less than the election timeout.
const CRAWL_PER_MILLE: u64 = 150;
const STALE_MS: u64 = 4000;
const STRANGERS_COUNT: u64 = 3;
/// Half of it is longer than a put on working disks; all of it causes no election.
const HANG_MS: u64 = 400;
/// An id that no other client has.
const LATE_CLIENT: u32 = u32::MAX;
