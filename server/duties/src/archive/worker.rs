//! The leader's blocking work, on threads of low priority that end with its term.

use std::time::{Duration, Instant};
use std::{cell::Cell, io, rc::Rc, sync::Arc};

use parking_lot::Mutex;
use quoin_archive::storage::{Supervisor, supervised};
use quoin_archive::{Object, Rank, ReadBack, Stamp, Timeline, Writer};
use quoin_base::blocking;
use quoin_state::cluster::ArchiveStep;
use quoin_store::mvcc::lineage::EpochId;
use quoin_store::mvcc::{Feed, ReadTransaction, change_set::Position};
use quoin_store::{backend, bbolt::Layout, etcd_file::Export};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::chain::{Chain, Repair};
use super::{archivist::Archivist, error::Error, shared::Archive, standby};

/// Segments of one round. The leader commits its progress between rounds.
const SEGMENTS_MAX: usize = 8;

/// While clients write, a base pauses for as long as its last step took, up to this.
const PAUSE_MAX: Duration = Duration::from_millis(2);

/// Clients count as writing for this long after a new revision.
const BUSY_TIME: Duration = Duration::from_millis(100);

const ROOM_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A read-back may be this far ahead of its rate, and pauses for no longer at once.
const BURST: Duration = Duration::from_millis(250);

/// Runs work for one term. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Worker {
    pub(super) member: Arc<Archivist>,
    pub(super) archive: Arc<Archive>,
    pub(super) term: u64,
    pub(super) deposed: CancellationToken,
    /// `None` until a survey, and again after a failure. `bases` replaces the base in it.
    pub(super) chain: watch::Sender<Option<Chain>>,
    pub(super) requests: Arc<Mutex<Requests>>,
    /// Held by a thread from its read of the owner to its write.
    pub(super) owner_turn: Arc<Mutex<()>>,
}

/// The state that the leader's tasks pass to each other. Unlike the chain, it outlasts a survey.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// Expiry has given up the objects before this base. A later timeline begins after it.
    pub(super) start: Option<Position>,
    /// The check's request, which is void once the chain has another base.
    pub(super) repair: Option<(Rank, Repair)>,
    /// Another task has seen a change in the storage, so the last check may no longer hold.
    pub(super) is_check_due: bool,
    /// This leader has begun its timeline, which so has no objects of another process.
    pub(super) has_begun: bool,
    /// The storage may name the next timeline as the heir, which the mark does not have yet.
    pub(super) is_leaving: bool,
    /// The epoch whose lineage this leader has stored in the chain's timeline.
    pub(super) stored_epoch: Option<EpochId>,
}

/// A state after the first pass of its export. It no longer delays compaction.
#[derive(Debug)]
pub(super) struct Measured {
    export: Export,
    layout: Layout,
    records: backend::ReadTransaction,
}

/// Slows a base down while clients write, and abandons it when it would harm the member.
struct Throttle {
    worker: Worker,
    /// The view whose blocks the base keeps on disk.
    records: backend::ReadTransaction,
    step_began: Cell<Instant>,
    /// The store's revision after the last step.
    revision: Cell<i64>,
    busy_until: Cell<Instant>,
    room_checked: Cell<Instant>,
}

impl Worker {
    /// Runs `work` on a thread.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(Self) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let worker = self.clone();
        let done = blocking::run_at_low_priority("archive", move || {
            supervised(Rc::new(worker.clone()), || work(worker))
        });
        done.await.ok_or(Error::Thread)?
    }

    /// Waits for a chain that meets `condition`.
    pub(super) async fn chain_where(&self, condition: impl Fn(&Chain) -> bool) -> Chain {
        let mut changes = self.chain.subscribe();
        let found = changes.wait_for(|chain| chain.as_ref().is_some_and(&condition));
        let found = found.await.ok().and_then(|chain| chain.clone());
        found.expect("`self` holds the sender, and the condition needs a chain")
    }

    /// Waits for a chain whose base the head covers.
    pub(super) async fn settled_chain(&self) -> Chain {
        self.chain_where(|chain| chain.head.end >= Some(chain.base.to))
            .await
    }

    pub(super) fn repair_of(&self, chain: &Chain) -> Option<Repair> {
        let (base, repair) = self.requests.lock().repair?;
        (base == chain.base.rank()).then_some(repair)
    }

    /// Commits the intent to upload objects up to `end`, and returns the epoch for their names.
    pub(super) async fn intend(
        &self,
        timeline: &Timeline,
        end: Position,
    ) -> Result<Option<EpochId>, Error> {
        if self.archive.is_compared {
            self.member.show_digest().await?;
        }
        self.member
            .commit(self.term, timeline.id(), ArchiveStep::Intend(end))
            .await?;
        standby::note(self, timeline).await?;
        let (timeline, lineage) = (timeline.clone(), self.member.lineage().unwrap_or_default());
        let epoch = lineage.last().map(|last| last.id);
        if self.requests.lock().stored_epoch != epoch {
            self.run(move |_| Ok(timeline.write_lineage(&lineage)?))
                .await?;
            self.requests.lock().stored_epoch = epoch;
        }
        Ok(epoch)
    }

    /// Runs `read` with the present keys, at `--archive-check-rate`. Blocks.
    pub(super) fn read_back<T>(
        &self,
        timeline: &Timeline,
        read: impl FnOnce(ReadBack<'_>) -> T,
    ) -> T {
        let (due, rate) = (
            Cell::new(Instant::now()),
            self.archive.config.check_bytes_per_second,
        );
        let pace = |bytes: usize| {
            let cost = Duration::from_secs_f64(bytes as f64 / rate as f64);
            due.set(due.get().max(Instant::now()) + cost);
            while due.get() > Instant::now() + BURST {
                self.check_term()?;
                std::thread::sleep(BURST);
            }
            self.check_term()
        };
        read(ReadBack {
            timeline,
            key: self.archive.key().as_ref(),
            pace: &pace,
        })
    }

    /// Uploads the changes of `feed` after `from`, or the first few segments of them.
    pub(super) async fn upload_segments(
        &self,
        timeline: Timeline,
        feed: Feed,
        mut from: Position,
        stamps: Vec<Stamp>,
    ) -> Result<Vec<Object>, Error> {
        let epoch = self.intend(&timeline, feed.end()).await?;
        self.run(move |worker| {
            let mut segments = Vec::new();
            while from < feed.end() && segments.len() < SEGMENTS_MAX {
                let write = |writer: Writer<'_>| writer.segment(&feed, from, &stamps);
                let segment = worker.upload(&timeline, epoch, &|| worker.check_term(), write)?;
                from = segment.to;
                segments.push(segment);
            }
            Ok(segments)
        })
        .await
    }

    /// The first pass of a base, which does not touch the storage.
    pub(super) async fn measure(&self, view: ReadTransaction) -> Result<Measured, Error> {
        let members = self.member.cluster.members(self.member.node.membership());
        self.run(move |worker| {
            let records = view.backend().clone();
            let throttle = Throttle::new(worker, records.clone());
            let export = Export::new(view, members).cancelled_by(move || throttle.step().is_err());
            let layout = export.measure().map_err(quoin_archive::Error::from)?;
            // The writer throttles the second pass.
            Ok(Measured {
                export: export.cancelled_by(|| false),
                layout,
                records,
            })
        })
        .await
    }

    /// The second pass. Returns `base` with its size.
    pub(super) async fn upload_base(
        &self,
        timeline: Timeline,
        base: Object,
        state: Measured,
    ) -> Result<Object, Error> {
        let (revision, bytes) = (base.to.revision, state.layout.image_bytes());
        tracing::info!(revision, bytes, "uploading a base to the archive");
        self.run(move |worker| {
            let (began, throttle) = (Instant::now(), Throttle::new(worker.clone(), state.records));
            let write = |writer: Writer<'_>| writer.base(base, &state.export, &state.layout);
            let throttle = Rc::new(throttle);
            let upload = || worker.upload(&timeline, base.epoch, &|| throttle.step(), write);
            let base = supervised(Rc::clone(&throttle) as _, upload)?;
            tracing::info!(revision, took = ?began.elapsed(), "uploaded a base to the archive");
            Ok(base)
        })
        .await
    }

    fn upload(
        &self,
        timeline: &Timeline,
        epoch: Option<EpochId>,
        pace: &dyn Fn() -> io::Result<()>,
        write: impl FnOnce(Writer<'_>) -> Result<Object, quoin_archive::Error>,
    ) -> Result<Object, Error> {
        let target = &self.archive.target;
        let key = self.archive.key();
        let object = write(Writer {
            timeline,
            key: key.as_ref(),
            epoch,
            segment_bytes: target.segment_bytes,
            pace,
        })?;
        self.archive.count_upload(&object);
        Ok(object)
    }

    fn check_term(&self) -> io::Result<()> {
        if self.deposed.is_cancelled() || self.member.quarantine.is_active() {
            return Err(io::Error::other("this member no longer leads"));
        }
        Ok(())
    }
}

impl Throttle {
    fn new(worker: Worker, records: backend::ReadTransaction) -> Self {
        let now = Instant::now();
        Self {
            revision: worker.member.store.revision().into(),
            worker,
            records,
            step_began: now.into(),
            busy_until: now.into(),
            room_checked: now.into(),
        }
    }

    fn step(&self) -> io::Result<()> {
        let (member, now) = (&self.worker.member, Instant::now());
        if now - self.room_checked.get() >= ROOM_CHECK_INTERVAL {
            self.room_checked.set(now);
            if member.backend.lacks_room_for(&self.records) {
                return Err(io::Error::other(
                    "it kept more old data than the volume has free",
                ));
            }
        }
        let revision = member.store.revision();
        if self.revision.replace(revision) != revision {
            self.busy_until.set(now + BUSY_TIME);
        }
        if now < self.busy_until.get() {
            std::thread::sleep(PAUSE_MAX.min(now - self.step_began.get()));
        }
        self.step_began.set(Instant::now());
        self.worker.check_term()
    }
}

impl Supervisor for Worker {
    fn check(&self) -> io::Result<()> {
        self.check_term()
    }

    fn note_failure(&self) {
        self.archive.figures.lock().failures_count += 1;
    }
}

/// A base keeps its blocks on disk while it waits for the bucket, too.
impl Supervisor for Throttle {
    fn check(&self) -> io::Result<()> {
        self.step()
    }

    fn note_failure(&self) {
        self.worker.note_failure();
    }
}
