//! The leader's rounds: commit an intent, upload segments, replace the head, commit the mark.
//!
//! A crash may follow any step. The next round, of whichever leader, lists the timeline and goes on
//! from the end of its chain, or uploads a base if its store can no longer continue that.

use std::sync::{Arc, atomic::Ordering};
use std::time::Duration;

use quoin_archive::{Head, Kind, Object, Stamp, Timeline};
use quoin_failpoint::failpoint;
use quoin_state::cluster::ArchiveStep;
use quoin_store::mvcc::{Feed, FeedError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::chain::{Chain, Survey};
use super::{error::Error, monitor, worker::Worker};

/// The pause after a failed round doubles between these.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(3));

/// A round that is asked for early begins no sooner than this after the last one.
const SPACING: Duration = Duration::from_millis(100);

/// The leader lists its timeline after this many intervals, to find lost and expired objects.
const INTERVALS_PER_SURVEY: u32 = 30;

/// After a failed base, the leader pauses this many times as long as it took to measure it.
const FAILED_BASE_PAUSE_FACTOR: u32 = 5;

/// A lasting failure is logged this often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

struct Rounds<'a> {
    worker: &'a Worker,
    term: u64,
    /// `None` until a survey, and again after a failure. `upkeep` replaces the base in it.
    chain: &'a watch::Sender<Option<Chain>>,
    next_survey: Instant,
}

/// Runs until dropped.
pub(super) async fn run(worker: &Worker, term: u64, chain: &watch::Sender<Option<Chain>>) {
    let archive = &worker.archive;
    let mut rounds = Rounds {
        worker,
        term,
        chain,
        next_survey: Instant::now(),
    };
    let (mut pause, mut logged) = (RETRY_PAUSES.0, None::<Instant>);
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
                pause = RETRY_PAUSES.0;
                if is_caught_up {
                    rounds.pause_after(began).await;
                }
            }
            Err(error) => {
                if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                    logged = Some(Instant::now());
                    let url = &archive.config.url;
                    tracing::warn!(%url, error, "cannot archive; writes go on, and it is retried");
                }
                chain.send_replace(None);
                sleep(pause).await;
                pause = RETRY_PAUSES.1.min(2 * pause);
            }
        }
    }
}

impl Rounds<'_> {
    /// Returns whether the archive has all changes from before the round.
    async fn round(&mut self) -> Result<bool, Error> {
        let chain = self.checked_chain().await?;
        let is_caught_up = match self.upload_changes(&chain).await {
            Err(Error::Archive(quoin_archive::Error::Feed(FeedError::Compacted(_)))) => {
                self.rebase(chain.timeline, chain.head).await?;
                false
            }
            uploaded => {
                let (segments, is_caught_up) = uploaded?;
                self.update(|chain| chain.extend(&segments));
                is_caught_up
            }
        };
        self.record_progress().await?;
        Ok(is_caught_up)
    }

    async fn checked_chain(&mut self) -> Result<Chain, Error> {
        let known = self.chain.borrow().clone();
        if let Some(chain) = known
            && Instant::now() < self.next_survey
            && chain.timeline.id() == self.worker.member.mark().timeline
        {
            let checked = self
                .worker
                .run(|_| Ok(chain.is_in_place()?.then_some(chain)));
            if let Some(chain) = checked.await? {
                return Ok(chain);
            }
        }
        let config = &self.worker.archive.config;
        let period_max = config.retention.unwrap_or(Duration::MAX) / 4;
        self.next_survey = Instant::now() + period_max.min(INTERVALS_PER_SURVEY * config.interval);
        self.resume().await
    }

    /// Finds the chain in the storage, or begins one.
    async fn resume(&self) -> Result<Chain, Error> {
        let Worker {
            member, archive, ..
        } = self.worker;
        member.gate.pass().await?;
        let (timeline, survey) = self.survey().await?;
        let mark = member.mark();
        if let Some(archived) = mark.archived {
            monitor::add_time_marks(member, archive, archived);
        } else if !mark.distrusted.is_empty() {
            let old = Timeline::new(Arc::clone(&archive.target.storage), &mark.distrusted);
            self.worker.run(move |_| Ok(old.distrust()?)).await?;
        }
        let objects = survey.unbroken();
        let reached = objects.last().map(|last| last.to);
        let horizon = survey.horizon(archive.now(), archive.config.retention);
        let head = Head {
            cluster_id: mark.cluster_id,
            first_revision: mark.first_revision,
            start: survey.start().max(horizon),
            end: survey
                .head
                .and_then(|head| head.end)
                .max(reached)
                .max(mark.archived),
        };
        if survey.head != Some(head) {
            self.write_head(&timeline, head).await?;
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
            return self.rebase(timeline, head).await;
        };
        let mut chain = Chain::new(timeline, head, *base);
        chain.horizon = horizon;
        chain.extend(segments);
        self.chain.send_replace(Some(chain.clone()));
        Ok(chain)
    }

    /// Lists this cluster's timeline, after it has begun a new one if it must.
    async fn survey(&self) -> Result<(Timeline, Survey), Error> {
        let Worker {
            member, archive, ..
        } = self.worker;
        let mut has_begun = false;
        loop {
            let mark = member.mark();
            if !mark.timeline.is_empty() && !archive.must_branch.load(Ordering::Relaxed) {
                let timeline = Timeline::new(Arc::clone(&archive.target.storage), &mark.timeline);
                let listed = timeline.clone();
                let survey = self.worker.run(move |_| Ok(Survey::take(&listed)?)).await?;
                if survey.furthest() <= mark.intended {
                    return Ok((timeline, survey));
                }
            }
            if std::mem::replace(&mut has_begun, true) {
                return Err(Error::ForeignObjects);
            }
            member.check_releases()?;
            let id = Timeline::new_id(archive.now());
            member
                .commit(self.term, &mark.timeline, ArchiveStep::Begin(id.clone()))
                .await?;
            archive.must_branch.store(false, Ordering::Relaxed);
            match mark.timeline.as_str() {
                "" => tracing::info!(timeline = id, "began a timeline in the archive"),
                old => tracing::warn!(
                    timeline = id,
                    old,
                    "began a timeline in the archive, since this cluster's history has forked"
                ),
            }
        }
    }

    /// Begins a chain with a base of the present state.
    async fn rebase(&self, timeline: Timeline, head: Head) -> Result<Chain, Error> {
        let Worker {
            member, archive, ..
        } = self.worker;
        self.chain.send_replace(None);
        // A storage that refuses writes fails here, before history is held and the store is read.
        self.write_head(&timeline, head).await?;
        self.commit(&timeline, ArchiveStep::Rebase(())).await?;
        let view = member.store.read();
        let (to, from, time) = (view.position(), head.end.unwrap_or_default(), archive.now());
        self.commit(&timeline, ArchiveStep::Intend(to)).await?;
        let base = Object {
            to,
            from,
            time,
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
        self.chain.send_replace(Some(chain.clone()));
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
            // The first round after the base meets a lasting error again, and reports it.
            if round.await.unwrap_or(true) {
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
        let stamps = {
            let mut backlog = archive.backlog.lock();
            backlog.extend([Stamp {
                position: end,
                time: archive.now(),
            }]);
            backlog.stamps().to_vec()
        };
        self.commit(&chain.timeline, ArchiveStep::Intend(end))
            .await?;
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
        let Some(chain) = self.chain.borrow().clone() else {
            return Ok(());
        };
        let head = Head {
            start: chain.head.start.or(Some(chain.base.to)),
            end: chain.head.end.max(Some(chain.last.to)),
            ..chain.head
        };
        if head != chain.head {
            self.write_head(&chain.timeline, head).await?;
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
        self.chain
            .send_if_modified(|chain| chain.as_mut().map(change).is_some());
    }

    async fn write_head(&self, timeline: &Timeline, head: Head) -> Result<(), Error> {
        let timeline = timeline.clone();
        self.worker
            .run(move |_| Ok(timeline.write_head(head)?))
            .await
    }

    async fn commit(&self, timeline: &Timeline, step: ArchiveStep) -> Result<(), Error> {
        self.worker
            .member
            .commit(self.term, timeline.id(), step)
            .await
    }
}
