//! The leader's rounds: commit an intent, upload segments, replace the head, commit the mark.
//!
//! A crash may follow any step. The next round, of whichever leader, lists the timeline and goes on
//! from the end of its chain, or uploads a base if its store can no longer continue that.

use std::sync::Arc;
use std::time::Duration;

use quoin_archive::{Head, Kind, Object, Timeline};
use quoin_base::backoff::Backoff;
use quoin_failpoint::failpoint;
use quoin_state::cluster::ArchiveStep;
use quoin_store::mvcc::{Feed, FeedError, change_set::Position};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::chain::{Chain, Repair};
use super::{error::Error, fork, monitor, standby_record, worker::Worker};

/// The pauses after failed rounds.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(3));

/// A round that is asked for early begins no sooner than this after the last one.
const SPACING: Duration = Duration::from_millis(100);

/// The leader lists its timeline after this many intervals, to find lost and foreign objects.
const INTERVALS_PER_SURVEY: u32 = 30;

/// After a failed base, the leader pauses this many times as long as it took to measure it.
const FAILED_BASE_PAUSE_FACTOR: u32 = 5;

/// A lasting failure is logged this often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

struct Rounds<'a> {
    worker: &'a Worker,
    /// No survey has begun in this term.
    is_first_survey: bool,
    next_survey: Instant,
    /// The chain that the last failed round has dropped.
    dropped: Option<Chain>,
}

/// Runs until dropped.
pub(super) async fn run(worker: &Worker) {
    let archive = &worker.archive;
    let mut rounds = Rounds {
        worker,
        is_first_survey: true,
        next_survey: Instant::now(),
        dropped: None,
    };
    let (mut backoff, mut logged) = (RETRIES, None::<Instant>);
    loop {
        let began = Instant::now();
        let outcome = rounds
            .round()
            .await
            .map_err(|error| archive.count_failure(&error));
        match outcome {
            Ok(is_caught_up) => {
                if logged.take().is_some() {
                    tracing::info!("the archive works again");
                }
                backoff.reset();
                if is_caught_up {
                    rounds.pause_after(began).await;
                }
            }
            Err(error) => {
                if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                    logged = Some(Instant::now());
                    let url = &archive.config.url;
                    let if_full = "give it more room; nothing expires while it takes no writes";
                    tracing::warn!(
                        %url,
                        error,
                        if_full,
                        "cannot archive; writes go on, and it is retried"
                    );
                }
                rounds.dropped = worker.chain.send_replace(None).or(rounds.dropped.take());
                sleep(backoff.next_pause()).await;
            }
        }
    }
}

impl Drop for Rounds<'_> {
    fn drop(&mut self) {
        *self.worker.archive.unconfirmed_since.lock() = None;
    }
}

impl Rounds<'_> {
    /// Returns whether the archive has all changes from before the round.
    async fn round(&mut self) -> Result<bool, Error> {
        let unconfirmed_since = &self.worker.archive.unconfirmed_since;
        unconfirmed_since.lock().get_or_insert_with(Instant::now);
        self.distrust_at_tie().await?;
        let mut chain = self.checked_chain().await?;
        // The lag counts from the mark, so it misses lost segments that cannot be uploaded again.
        if Some(chain.last.to) >= self.worker.member.mark().archived {
            *unconfirmed_since.lock() = None;
        }
        if let Some(Repair::Gap(reached)) = self.worker.repair_of(&chain) {
            chain = self.rebase(chain.timeline, chain.head, reached).await?;
        }
        let uploaded = match self.upload_changes(&chain).await {
            Err(Error::Archive(quoin_archive::Error::Feed(FeedError::Compacted(_)))) => None,
            // No segment leads to a lost base that lay after the last change.
            Ok((segments, _)) if segments.is_empty() && Some(chain.last.to) < chain.head.end => {
                None
            }
            uploaded => Some(uploaded?),
        };
        let is_caught_up = match uploaded {
            Some((segments, is_caught_up)) => {
                self.update(|chain| chain.extend(&segments));
                is_caught_up
            }
            None => {
                self.rebase(chain.timeline, chain.head, chain.last.to)
                    .await?;
                false
            }
        };
        self.record_progress().await?;
        *unconfirmed_since.lock() = None;
        Ok(is_caught_up)
    }

    /// An operator ends a tie without naming the wrong member, and may restart all. So the storage
    /// remembers it, and the first survey after it leaves the timeline.
    async fn distrust_at_tie(&mut self) -> Result<(), Error> {
        let Worker {
            member, archive, ..
        } = self.worker;
        let (id, is_tied) = (member.mark().timeline, member.alarms.is_tied());
        if !archive.has_seen_tie(&id, is_tied) {
            return Ok(());
        }
        let timeline = Timeline::new(Arc::clone(&archive.target.storage), &id);
        self.worker.run(move |_| Ok(timeline.distrust()?)).await?;
        if !is_tied {
            self.next_survey = Instant::now();
        }
        Ok(())
    }

    async fn checked_chain(&mut self) -> Result<Chain, Error> {
        let known = self.worker.chain.borrow().clone();
        let asked = self
            .worker
            .requests
            .lock()
            .repair
            .take_if(|(_, it)| *it == Repair::Survey);
        if let Some(chain) = known
            && asked.is_none()
            && Instant::now() < self.next_survey
            && chain.timeline.id() == self.worker.member.mark().timeline
        {
            let checked = self.worker.run(|worker| {
                let is_in_place =
                    chain.is_in_place()? && standby_record::is_in_place(&worker, &chain.timeline)?;
                Ok(is_in_place.then_some(chain))
            });
            if let Some(chain) = checked.await? {
                return Ok(chain);
            }
        }
        let config = &self.worker.archive.config;
        self.next_survey = Instant::now() + INTERVALS_PER_SURVEY * config.interval;
        self.resume().await
    }

    /// Finds the chain in the storage, or begins one.
    async fn resume(&mut self) -> Result<Chain, Error> {
        let Worker {
            member, archive, ..
        } = self.worker;
        member.gate.pass().await?;
        // The name of a new timeline and the ages of the marks depend on the time.
        member.time().await;
        // This member may have applied the backlog late. It corrects its lag before it calls the
        // storage, which may be down.
        if std::mem::take(&mut self.is_first_survey) {
            if let Some(archived) = member.mark().archived {
                monitor::add_time_marks(member, archive, archived);
            }
            standby_record::confirm_early(self.worker).await;
        }
        let (timeline, survey) = fork::survey(self.worker).await?;
        standby_record::precede_uploads(self.worker, &timeline).await;
        let mark = member.mark();
        if mark.archived.is_none() && !mark.distrusted.is_empty() {
            let old = Timeline::new(Arc::clone(&archive.target.storage), &mark.distrusted);
            self.worker.run(move |_| Ok(old.distrust()?)).await?;
        }
        let objects = survey.unbroken();
        let reached = objects.last().map(|last| last.to);
        let found = survey.head.clone().unwrap_or_default();
        let mut head = Head {
            cluster_id: mark.cluster_id,
            first_revision: mark.first_revision,
            start: survey
                .start()
                .map(|start| self.after_expiry(start, objects.first())),
            end: found.end.max(reached).max(mark.archived),
            lineage: found.lineage,
        };
        if survey.head.as_ref() != Some(&head) {
            head = self.write_head(&timeline, head).await?;
        }
        if reached < mark.archived && !mark.is_in_gap {
            tracing::warn!(
                found_revision = reached.unwrap_or_default().revision,
                archived_revision = mark.archived.unwrap_or_default().revision,
                "the archive lacks objects that were uploaded; all members must share one \
                 directory or bucket, and nothing else may delete from it"
            );
        }
        let [base, segments @ ..] = &objects[..] else {
            let from = head.end.unwrap_or_default();
            return self.rebase(timeline, head, from).await;
        };
        let mut chain = Chain::new(timeline, head, *base);
        chain.extend(segments);
        let known = self.worker.chain.send_replace(Some(chain.clone()));
        if (known.or(self.dropped.take())).is_some_and(|it| chain.has_shrunk_from(&it)) {
            self.worker.requests.lock().is_check_due = true;
        }
        Ok(chain)
    }

    /// Raises `start` to the base that expiry has kept, unless the storage has lost even `newest`.
    fn after_expiry(&self, start: Position, newest: Option<&Object>) -> Position {
        let kept = self.worker.requests.lock().start;
        start.max(
            kept.filter(|_| kept <= newest.map(|it| it.to))
                .unwrap_or_default(),
        )
    }

    /// Begins a chain with a base of the present state. Whole objects reach `from`.
    async fn rebase(&self, timeline: Timeline, head: Head, from: Position) -> Result<Chain, Error> {
        let member = &self.worker.member;
        self.worker.chain.send_replace(None);
        self.worker.requests.lock().stored_epoch = None;
        // A storage that refuses writes fails here, before history is held and the store is read.
        let head = self.write_head(&timeline, head).await?;
        self.commit(&timeline, ArchiveStep::Rebase(())).await?;
        let view = member.store.read();
        let (to, time) = (view.position(), member.time().await);
        let base = Object {
            to,
            from,
            time,
            epoch: self.worker.intend(&timeline, to).await?,
            kind: Kind::Base,
            bytes: 0,
        };
        let (mut chain, base_ended) = (
            Chain::new(timeline.clone(), head, base),
            CancellationToken::new(),
        );
        let upload = async {
            let (_ends_segments, began) = (base_ended.drop_guard_ref(), Instant::now());
            let measured = self.worker.measure(view).await?;
            let cost = began.elapsed();
            let uploaded = self.worker.upload_base(timeline, base, measured).await;
            if uploaded.is_err() {
                // A storage without room for a base must not keep the leader reading its store.
                base_ended.cancel();
                sleep(FAILED_BASE_PAUSE_FACTOR * cost).await;
            }
            uploaded
        };
        let (uploaded, ()) = tokio::join!(upload, self.extend_until(&mut chain, &base_ended));
        chain.base = uploaded?;
        self.worker.chain.send_replace(Some(chain.clone()));
        Ok(chain)
    }

    /// Uploads segments and moves the hold while the chain's base is under way. Otherwise a store
    /// that reaches the hold's limit faster than it uploads a base could never close its gap.
    async fn extend_until(&self, chain: &mut Chain, base_ended: &CancellationToken) {
        while !base_ended.is_cancelled() {
            let began = Instant::now();
            let round = async {
                let (segments, is_caught_up) = self.upload_changes(chain).await?;
                chain.extend(&segments);
                if let Some(last) = segments.last() {
                    self.commit(&chain.timeline, ArchiveStep::Hold(last.to.revision))
                        .await?;
                }
                Ok::<_, Error>(is_caught_up)
            };
            // The first round after the base meets a lasting error again, and logs it.
            let outcome = round
                .await
                .map_err(|it| self.worker.archive.count_failure(&it));
            if outcome.unwrap_or(true) {
                base_ended
                    .run_until_cancelled(self.pause_after(began))
                    .await;
            }
        }
    }

    /// Returns the new segments, and whether they reach the present.
    async fn upload_changes(&self, chain: &Chain) -> Result<(Vec<Object>, bool), Error> {
        let Worker {
            member, archive, ..
        } = self.worker;
        let feed = Feed::open(&member.store, &member.store.read(), chain.last.to);
        let feed = feed.map_err(quoin_archive::Error::from)?;
        let end = feed.end();
        if end == chain.last.to {
            return Ok((Vec::new(), true));
        }
        member.time().await;
        let mut stamps = {
            let mut backlog = archive.backlog.lock();
            let own = member.clock.split();
            backlog.observe(end, archive.now(), own);
            backlog.stamps()
        };
        if Some(chain.last.to) < member.mark().archived {
            // The backlog has dropped the stamps of changes that are uploaded again.
            let mut marks = monitor::time_marks(member, archive, chain.last.to);
            marks.retain(|mark| {
                stamps
                    .first()
                    .is_some_and(|it| mark.position <= it.position)
            });
            stamps.splice(..0, marks);
        }
        let timeline = chain.timeline.clone();
        let segments = self
            .worker
            .upload_segments(timeline, feed, chain.last.to, stamps)
            .await?;
        let is_caught_up = segments.last().is_some_and(|last| last.to == end);
        Ok((segments, is_caught_up))
    }

    /// Brings the head and then the mark up to the chain's end.
    async fn record_progress(&self) -> Result<(), Error> {
        let Some(chain) = self.worker.chain.borrow().clone() else {
            return Ok(());
        };
        let head = Head {
            start: Some(
                self.after_expiry(chain.head.start.unwrap_or(chain.base.to), Some(&chain.base)),
            ),
            end: chain.head.end.max(Some(chain.last.to)),
            ..chain.head.clone()
        };
        if head != chain.head
            || chain.base.epoch.max(chain.last.epoch) > head.point().map(|it| it.epoch)
        {
            let head = self.write_head(&chain.timeline, head).await?;
            self.update(|chain| chain.head = head);
        }
        let mark = self.worker.member.mark();
        if mark.archived < Some(chain.last.to) || mark.is_in_gap {
            failpoint!("archive-before-mark");
            self.commit(&chain.timeline, ArchiveStep::Archived(chain.last.to))
                .await?;
        }
        Ok(())
    }

    /// Waits until the round after the one that `began` is due.
    async fn pause_after(&self, began: Instant) {
        let archive = &self.worker.archive;
        sleep_until(began + SPACING).await;
        let _ = timeout_at(began + archive.config.interval, archive.wake.notified()).await;
    }

    fn update(&self, change: impl FnOnce(&mut Chain)) {
        self.worker
            .chain
            .send_if_modified(|chain| chain.as_mut().map(change).is_some());
    }

    /// Returns `head` with the lineage that was written.
    async fn write_head(&self, timeline: &Timeline, head: Head) -> Result<Head, Error> {
        let (timeline, lineage) = (timeline.clone(), self.worker.member.lineage());
        let head = Head { lineage, ..head };
        self.worker
            .run(move |_| Ok(timeline.write_head(&head).map(|()| head)?))
            .await
    }

    async fn commit(&self, timeline: &Timeline, step: ArchiveStep) -> Result<(), Error> {
        self.worker
            .member
            .commit(self.worker.term, timeline.id(), step)
            .await
    }
}
