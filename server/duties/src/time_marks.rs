//! The leader marks the revision with the cluster's time, each second in which it has moved.
//!
//! With an archive it also marks changes of leases and users. A later leader may have applied them
//! late, and would otherwise archive them under that time.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use quoin_base::{stopwatch::Split, wall_time::JumpDetector};
use quoin_proto::quoinpb::{MemberAttributes, command::Request};
use quoin_state::cluster::{HeldMarks, TimeMark};
use quoin_state::replica::{Phases, Replica, TaskResult};
use quoin_store::mvcc::change_set::Position;

const INTERVAL: Duration = Duration::from_secs(1);
/// Milliseconds after which a linearizable read is too old to be marked.
const READ_AGE_MAX: i64 = 3000;

/// A mark without its time.
#[derive(Clone, Copy)]
struct Sample {
    /// `None` before a cluster's first mark.
    position: Option<Position>,
    /// The index of the last write that it includes.
    write: Option<u64>,
}

/// This leader's notice that it holds marks back.
struct Notice<'a> {
    replica: &'a Replica,
    slot: HeldMarks,
    /// It was proposed, and so may have been applied.
    may_stand: bool,
}

impl<'a> Notice<'a> {
    fn new(replica: &'a Replica) -> Self {
        Self {
            replica,
            slot: replica.cluster.held_marks(),
            may_stand: false,
        }
    }

    /// Says that the marks after a revision are held back, or withdraws that.
    async fn update(&mut self, held_after: Option<i64>) {
        if let Some(begin) = held_after.map(|revision| self.slot.begin(revision)) {
            self.may_stand = true;
            if !self.replica.cluster.has(&begin) {
                propose(self.replica, [begin]).await;
            }
        } else if self.may_stand {
            self.may_stand = !propose(self.replica, [self.slot.end()]).await;
        }
    }
}

/// Runs until dropped.
pub(super) async fn run(replica: Replica) {
    let terms = replica.terms(Phases::Seeded);
    let marking = terms.while_leading("time marks", |_term| mark(&replica));
    tokio::join!(marking, correct(&replica));
}

/// Corrects the marks of a diverged leader. Every member does this, since the next leader may have
/// restarted and forgotten them. A follower may be the wrong one itself, so it needs a witness.
async fn correct(replica: &Replica) {
    let corrections = || {
        if replica.is_in_doubt() {
            return Vec::new();
        }
        let confirmed_index = match replica.node.membership().len() {
            1 => u64::MAX,
            _ => replica.agreement.tally().equal_index,
        };
        replica.cluster.time_mark_corrections(confirmed_index)
    };
    loop {
        // The entries that this member lacks may have later marks for the same slots.
        if !corrections().is_empty() && replica.gate.pass().await.is_ok() {
            propose(replica, corrections()).await;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Whether all were applied.
async fn propose(replica: &Replica, slots: impl IntoIterator<Item = MemberAttributes>) -> bool {
    let propose = |slot| replica.proposer.propose(Request::MemberAttributes(slot));
    let results = join_all(slots.into_iter().map(propose)).await;
    results.iter().all(Result::is_ok)
}

async fn mark(replica: &Replica) -> TaskResult {
    let (cluster, store) = (&replica.cluster, &replica.store);
    // A leader that still replays its log would mark a revision again, perhaps by a wrong clock.
    replica.gate.pass().await?;
    let mut last = cluster.last_mark();
    if last.is_some_and(|mark| mark.revision > store.revision()) {
        cluster.review_time_marks(store.revision(), replica.node.status().applied_index);
        last = cluster.last_mark();
    }
    let mut marked = Sample {
        position: last.map(|mark| mark.position()),
        write: cluster.write_index(store.revision()),
    };
    let (mut clock, mut known_rings) = (JumpDetector::default(), None);
    // The clock may go back before this term's first mark.
    if let Some(time) = replica.try_time().await {
        clock.observe(time);
    }
    // Changes go on while the members' clocks are in doubt, and are dated back afterwards.
    let mut undated: Vec<(Sample, Split)> = Vec::new();
    let mut notice = Notice::new(replica);
    loop {
        let newest = undated.last().map_or(marked, |it| it.0);
        let sample = next_sample(replica, newest).await;
        undated.extend(sample.map(|it| (it, replica.clock.split())));
        if let Some(&(newest, _)) = undated.last()
            && replica.try_time().await.is_some()
        {
            let (own, now) = (replica.clock.split(), replica.clock.now());
            // Without this mark, a jump during a pause in the writes would leave no trace.
            let before = clock
                .observe(now)
                .map(|it| (marked, it - own.since(undated[0].1)));
            let dated = undated.drain(..).map(|(it, at)| (it, now - own.since(at)));
            // A proposal that has failed may have been applied. `next_sample` has waited for that.
            let mut rings = known_rings.take().unwrap_or_else(|| cluster.mark_rings());
            let place = |(it, time): (Sample, i64)| {
                Some(rings.place(TimeMark::new(it.position?, time), it.write))
            };
            let slots = before.into_iter().chain(dated).filter_map(place).flatten();
            // One value for each slot, since the proposals have no order.
            let slots = BTreeMap::from_iter(slots.map(|it| (it.member_id, it)));
            if propose(replica, slots.into_values()).await {
                (marked, known_rings) = (newest, Some(rings));
            } else {
                // The dates may be lost, so a notice of them has to stay.
                notice = Notice::new(replica);
            }
        }
        let revision = |it: Sample| Some(it.position?.revision);
        let is_held = |last: &i64| undated.iter().any(|it| revision(it.0) > Some(*last));
        let last = revision(marked).unwrap_or(HeldMarks::BEFORE_FIRST);
        notice.update(Some(last).filter(is_held)).await;
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The store's state, if it has moved since `last`. Reads linearizably, because a deposed or
/// replaying leader has an outdated revision.
async fn next_sample(replica: &Replica, last: Sample) -> Option<Sample> {
    let (cluster, store) = (&replica.cluster, &replica.store);
    // If this leader is wrong, a write that changed nothing here may have at the others.
    let may_have_missed =
        last.write < cluster.write_index(store.revision()) && replica.is_in_doubt();
    if last.position >= Some(store.newest_change()) && !may_have_missed {
        return None;
    }
    let started = replica.clock.now();
    replica.gate.pass().await.ok()?;
    let mut position = store.newest_change();
    // The indexes order the marks of a revision, and a restart forgets the last change's.
    if let Some(last) = last.position.filter(|it| it.revision == position.revision) {
        position.index = position.index.max(last.index);
    }
    let sample = Sample {
        position: Some(position),
        write: cluster.write_index(position.revision),
    };
    (replica.clock.now() - started < READ_AGE_MAX).then_some(sample)
}
