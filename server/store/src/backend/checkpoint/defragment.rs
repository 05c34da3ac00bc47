//! A defragmentation that somebody ordered, in steps between everything else.
//!
//! First checkpoints that collect until nothing is left to collect, which answer
//! whoever waits for one; then a move of the state at full speed. Between two
//! steps the thread looks at its orders: an installation takes the place of the
//! move, a stop ends it. The move ends however much is written beside it, because
//! after each checkpoint twice of what that added is copied before the next.
//!
//! Without room for a move, the files shrink in place. Either way a pass of the scrub at full speed
//! follows, because a failing disk may take writes that it cannot read back. It also tells whether
//! data under a rotated key is left in place. A repair orders that pass alone.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quoin_base::error_chain::error_chain;
use tokio::sync::oneshot;

use super::checkpointer::{Checkpointer, room_for};
use super::collect::{Effort, FULL_PERCENT};
use super::recycle::{RETRY_PAUSE, Step};
use super::scrub::{Pass, may_be_postponed};
use crate::backend::error::Error;
use crate::backend::format::position::Recovered;
use crate::backend::view::cold::ColdStore;

/// Who waits for a defragmentation.
pub(super) type Waiter = oneshot::Sender<Result<(), Error>>;

/// One under way.
#[derive(Debug)]
pub(super) struct Defragmentation {
    waiters: Vec<Waiter>,
    phase: Phase,
    /// Only the verification was ordered, so the metrics do not count it.
    is_read_back: bool,
    started: Instant,
    /// The allocated size when it began, which the size at its end does not exceed.
    began_bytes: u64,
    /// Of all blocks, when the files were last shrunk in place.
    shrunk_at_bytes: u64,
    /// The error that made the move give up, which otherwise does so for want of room.
    move_error: Option<Error>,
}

/// How far it is.
#[derive(Debug)]
enum Phase {
    /// Blocks are packed anew; they held so many bytes before the last step.
    Collect { before_bytes: u64 },
    /// One more checkpoint, for what the last one made removable.
    Settle,
    /// The state moves.
    Move,
    /// The state is read back.
    Verify(Verification),
}

#[derive(Debug)]
struct Verification {
    /// `None` before the first step, and during one.
    pass: Option<Pass>,
    files: Files,
    /// The reads that had met damage when it began.
    failures_before: u64,
}

/// What a verification reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Files {
    /// Written since the order, so nothing in them has an older key or format.
    New,
    /// They have shrunk in place.
    Kept,
    /// The same, and the verification has met data under a rotated key.
    KeptWithOlderKey,
}

impl Checkpointer {
    /// Begins one, for these waiters. They are refused if its checkpoint would stop the member.
    pub(super) fn begin_defragmentation(&mut self, waiters: Vec<Waiter>) -> Result<(), Error> {
        let needed_bytes = self.room_to_write(&self.shared.view.load());
        let available_bytes = self.make_room();
        if let Err(error) = available_bytes.and_then(|it| self.shared.check_space(it, needed_bytes))
        {
            for waiter in waiters {
                let _ = waiter.send(Err(error.clone()));
            }
            return Ok(());
        }
        self.show_defragmenting(true);
        self.defragmentation = Some(self.new_defragmentation(waiters));
        // A move under way may have sealed blocks with a key that has been rotated since.
        if self.shared.config.cipher.is_some() {
            self.abandon_recycling()?;
        }
        Ok(())
    }

    /// Whether [`Self::begin_read_back`] may be called now.
    pub(super) fn admits_read_back(&self) -> bool {
        self.defragmentation.iter().all(|it| it.is_read_back)
    }

    /// Begins only the verification, of files that are new, or joins the one under way.
    pub(super) fn begin_read_back(&mut self, waiters: Vec<Waiter>) {
        assert!(self.admits_read_back());
        if let Some(running) = &mut self.defragmentation {
            return running.waiters.extend(waiters);
        }
        self.defragmentation = Some(Defragmentation {
            is_read_back: true,
            ..self.new_defragmentation(waiters)
        });
        self.verify_new_files();
    }

    fn new_defragmentation(&self, waiters: Vec<Waiter>) -> Defragmentation {
        Defragmentation {
            waiters,
            is_read_back: false,
            started: Instant::now(),
            shrunk_at_bytes: u64::MAX,
            move_error: None,
            began_bytes: self.shared.space.sizes(self.hot_bytes()).allocated_bytes,
            phase: Phase::Collect {
                before_bytes: u64::MAX,
            },
        }
    }

    fn hot_bytes(&self) -> u64 {
        self.shared.unwritten_stored_bytes.load(Ordering::Acquire) as u64
    }

    /// An installation does what the move was for, unless its transfer may predate a new key.
    pub(super) fn note_installed(&mut self) {
        self.note_replaced();
        let is_sealed = self.shared.config.cipher.is_some();
        if let Some(running) = &mut self.defragmentation
            && is_sealed
            && !running.is_read_back
        {
            running.phase = Phase::Settle;
        }
    }

    /// A move or an installation has replaced the files. They are left to the scrub, unless a
    /// caller waits or the old ones were damaged.
    fn note_replaced(&mut self) {
        self.scrub.note_replaced();
        self.note_rewritten();
        if self.defragmentation.is_some() {
            self.verify_new_files();
        } else if self.cold.iter().any(|it| it.damage().is_some()) {
            self.begin_read_back(Vec::new());
        }
    }

    fn note_rewritten(&self) {
        let running = self.defragmentation.as_ref();
        let bytes_max = running.map_or(u64::MAX, |running| running.began_bytes);
        let space = &self.shared.space;
        space.note_rewritten(self.hot_bytes(), bytes_max);
    }

    fn verify_new_files(&mut self) {
        match (self.verification_of(Files::New), &mut self.defragmentation) {
            (Some(verification), Some(running)) => running.phase = verification,
            _ => self.succeed(),
        }
    }

    /// `None` if the state is not on a disk.
    fn verification_of(&self, files: Files) -> Option<Phase> {
        let cold = self.cold.as_ref().filter(|_| self.is_on_disk())?;
        Some(Phase::Verify(Verification {
            pass: None,
            files,
            failures_before: cold.failures_count(),
        }))
    }

    fn succeed(&mut self) {
        self.shared.is_verified.store(true, Ordering::Relaxed);
        self.end_defragmentation(&Ok(()));
    }

    /// Tells who waits, if anybody does.
    pub(super) fn end_defragmentation(&mut self, result: &Result<(), Error>) {
        let Some(Defragmentation {
            waiters,
            started,
            is_read_back,
            ..
        }) = self.defragmentation.take()
        else {
            return;
        };
        if !is_read_back {
            let config = &self.shared.config;
            config.observe(|disk| &disk.backend_defrag_duration_seconds, started);
            self.show_defragmenting(false);
        }
        for waiter in waiters {
            // One that went away does not want to know.
            let _ = waiter.send(result.clone());
        }
    }

    fn show_defragmenting(&self, is_running: bool) {
        if let Some(metrics) = &self.shared.config.metrics {
            metrics.defrag_inflight.set(i64::from(is_running));
        }
    }

    /// Whether the next checkpoint is one that collects.
    pub(super) fn is_collecting(&self) -> bool {
        let phase = self.defragmentation.as_ref().map(|running| &running.phase);
        matches!(phase, Some(Phase::Collect { .. } | Phase::Settle))
    }

    /// A checkpoint that collects, and what follows when it was the last.
    pub(super) async fn collect_step(&mut self) -> Result<Recovered, Error> {
        let position = self.checkpoint(STEP).await?;
        let Some(running) = &mut self.defragmentation else {
            return Ok(position);
        };
        let mut collector = self.shared.collector.lock();
        let now_bytes = collector.total_bytes();
        let has_work = collector.has_work(STEP);
        drop(collector);
        match running.phase {
            Phase::Collect { before_bytes } if has_work && now_bytes < before_bytes => {
                running.phase = Phase::Collect {
                    before_bytes: now_bytes,
                };
            }
            Phase::Collect { .. } => running.phase = Phase::Settle,
            Phase::Settle => {
                running.phase = Phase::Move;
                if !self.begin_ordered_move()? {
                    // No room for a second copy.
                    self.shrink_in_place()?;
                }
            }
            Phase::Move | Phase::Verify(_) => {}
        }
        Ok(position)
    }

    fn begin_ordered_move(&mut self) -> Result<bool, Error> {
        if let Some(running) = &mut self.defragmentation {
            running.move_error = None;
        }
        let is_begun = self.begin_recycling()?;
        if let Some(recycling) = &mut self.recycling {
            recycling.is_ordered = true;
            recycling.next_step = Instant::now();
        }
        Ok(is_begun)
    }

    /// The move gives up, because it could not read the state, or create the new one.
    pub(super) fn note_unmovable(&mut self, error: Error) {
        if let Some(running) = &mut self.defragmentation {
            running.move_error = Some(error);
        }
    }

    /// Goes on after a step of the move.
    pub(super) fn note_moved(&mut self, step: Step) -> Result<(), Error> {
        match step {
            Step::Going => Ok(()),
            Step::Moved => {
                self.note_replaced();
                Ok(())
            }
            Step::GivenUp if self.defragmentation.is_some() && !self.is_verifying() => {
                self.shrink_in_place()
            }
            Step::GivenUp => Ok(()),
        }
    }

    /// What is left to do where the state cannot move.
    fn shrink_in_place(&mut self) -> Result<(), Error> {
        if let Some(cold) = &self.cold {
            cold.reclaim()?;
            self.shared.space.note_disk(cold.disk_bytes());
        }
        let mut collector = self.shared.collector.lock();
        let (bytes, has_work) = (collector.total_bytes(), collector.has_work(STEP));
        let dead_bytes = bytes - collector.live_bytes();
        let is_sound = self.cold.iter().all(|it| it.damage().is_none());
        drop(collector);
        let verification = self.verification_of(Files::Kept);
        match &mut self.defragmentation {
            // The collection had run out of room, and the holes have made some.
            Some(running) if has_work && bytes < running.shrunk_at_bytes => {
                running.shrunk_at_bytes = bytes;
                running.phase = Phase::Collect {
                    before_bytes: bytes,
                };
            }
            // A checkpoint has put the repacking off for want of room.
            Some(running)
                if is_sound
                    && dead_bytes > 0
                    && self.collect_not_before > Some(running.started + RETRY_PAUSE) =>
            {
                let available_bytes = self.shared.available_bytes()?;
                let needed_bytes = available_bytes + room_for(0);
                self.end_defragmentation(&self.shared.check_space(available_bytes, needed_bytes));
            }
            running => match running.as_mut().zip(verification) {
                Some((running, verification)) => running.phase = verification,
                None => self.note_replaced(),
            },
        }
        Ok(())
    }

    /// Whether [`Self::verify_step`] is due.
    pub(super) fn is_verifying(&self) -> bool {
        let phase = self.defragmentation.as_ref().map(|running| &running.phase);
        matches!(phase, Some(Phase::Verify(_)))
    }

    /// Reads some of the state back, and ends the defragmentation once its result is known.
    pub(super) fn verify_step(&mut self) -> Result<(), Error> {
        let cold = self.cold.clone().expect("only a stored state is verified");
        let pass = self.verification().pass.take();
        let mut pass = pass.map_or_else(|| self.begin_pass(&cold), Ok)?;
        let cipher = self.shared.config.cipher.clone();
        let older_key_uses = || cipher.as_ref().map(|it| it.older_key_uses());
        let uses_before = older_key_uses();
        if let Err(error) = self.check_for_a_step(&cold, &mut pass) {
            // After a checksum error sled refuses every call until it is reopened.
            cold.engine()?.drop_caches()?;
            tracing::error!(error = error_chain(&error), "cannot read the state back");
            if !may_be_postponed(&error) {
                cold.unreadable(error.clone());
            }
            self.end_defragmentation(&Err(error));
            return Ok(());
        }
        let verification = self.verification();
        if verification.files == Files::Kept && older_key_uses() != uses_before {
            verification.files = Files::KeptWithOlderKey;
        }
        let files = verification.files;
        let is_decided = files == Files::KeptWithOlderKey && cold.damage().is_none();
        if pass.has_ended() {
            if let Err(damage) = cold.note_verified(verification.failures_before) {
                self.end_defragmentation(&Err(damage));
                return Ok(());
            }
        } else if !is_decided {
            verification.pass = Some(pass);
            return Ok(());
        }
        match files {
            Files::New => self.succeed(),
            Files::KeptWithOlderKey => {
                self.refuse_unmoved("encrypt all data with the newest key");
            }
            Files::Kept if self.is_outdated() => {
                self.refuse_unmoved("convert the state to the new format");
            }
            Files::Kept => {
                self.note_rewritten();
                self.succeed();
            }
        }
        Ok(())
    }

    fn verification(&mut self) -> &mut Verification {
        match self.defragmentation.as_mut().map(|it| &mut it.phase) {
            Some(Phase::Verify(verification)) => verification,
            _ => unreachable!("only its own step ends a verification"),
        }
    }

    /// Bounded in time too, because checkpoints wait meanwhile, and a long step counts as a hang.
    fn check_for_a_step(&mut self, cold: &Arc<ColdStore>, pass: &mut Pass) -> Result<(), Error> {
        let (began, mut bytes) = (Instant::now(), 0);
        while !pass.has_ended() && bytes < STEP.budget_bytes && began.elapsed() < VERIFY_STEP_MAX {
            bytes += self.check_some(cold, pass, 1)?;
        }
        Ok(())
    }

    /// Fails the defragmentation, because the operator expects of it what only a move does.
    fn refuse_unmoved(&mut self, undone: &'static str) {
        let move_error = (self.defragmentation.as_mut()).and_then(|it| it.move_error.take());
        let error = move_error.unwrap_or_else(|| Error::NotDefragmented {
            path: self.shared.state.root().to_owned(),
            needed_bytes: self.room_for_move(),
            undone,
        });
        self.end_defragmentation(&Err(error));
    }
}

/// Rewritten or read back per step: bounds what an engine holds back, and what others wait for.
const STEP: Effort = Effort {
    budget_bytes: 32 << 20,
    live_percent_min: FULL_PERCENT,
};
const VERIFY_STEP_MAX: Duration = Duration::from_millis(250);
