//! The leader's rounds: commit an intent, upload segments, replace the head, commit the mark.
//!
//! A crash may follow any step. The next round, of whichever leader, lists the timeline and goes on
//! from the end of its chain, or uploads a base if its store can no longer continue that.

use std::sync::{Arc, atomic::Ordering};
use std::time::Duration;

use quoin_archive::{Head, Kind, Object, Stamp, Timeline};
use quoin_failpoint::failpoint;
use quoin_state::cluster::ArchiveStep;
use quoin_store::mvcc::{Feed, FeedError, change_set::Position};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::chain::{Chain, Survey};
use super::{error::Error, monitor, worker::Worker};

/// The pause after a failed round doubles between these.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(3));

/// A round that is asked for early begins no sooner than this after the last one.
const SPACING: Duration = Duration::from_millis(100);

/// The leader lists its timeline at least this often, to find lost and expired objects.
const SURVEY_INTERVAL: Duration = Duration::from_secs(3600);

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
    archive.caught_up.send_replace(Some(Position::default()));
    loop {
        let (began, position) = (Instant::now(), worker.member.store.read().position());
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
                    archive.caught_up.send_replace(Some(position));
                    sleep_until(began + SPACING).await;
                    let _ =
                        timeout_at(began + archive.config.interval, archive.wake.notified()).await;
                }
            }
            Err(error) => {
                if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                    logged = Some(Instant::now());
                    let url = &archive.config.url;
                    tracing::warn!(%url, error, "cannot archive; writes go on, and it is retried");
                }
                chain.send_replace(None);
                archive.caught_up.send_replace(None);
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
        let is_caught_up = match self.extend(&chain).await {
            Err(Error::Archive(quoin_archive::Error::Feed(FeedError::Compacted(_)))) => {
                self.rebase(chain.timeline, chain.head).await?;
                false
            }
            extended => extended?,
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
        let retention = self
            .worker
            .archive
            .config
            .retention
            .unwrap_or(Duration::MAX);
        self.next_survey = Instant::now() + SURVEY_INTERVAL.min(retention / 4);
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
        }
        let head = Head {
            cluster_id: mark.cluster_id,
            first_revision: mark.first_revision,
            start: survey.start(archive.now(), archive.config.retention),
            end: survey.furthest().max(mark.archived),
        };
        if survey.head != Some(head) {
            self.write_head(&timeline, head).await?;
        }
        let chain = survey.into_chain(timeline.clone(), head);
        let reached = chain.as_ref().map(|chain| chain.last.to);
        if reached < mark.archived && !mark.is_in_gap {
            tracing::warn!(
                found_revision = reached.unwrap_or_default().revision,
                archived_revision = mark.archived.unwrap_or_default().revision,
                "the archive lacks objects that were uploaded; all members must share one \
                 directory or bucket, and nothing else may delete from it"
            );
        }
        self.chain.send_replace(chain.clone());
        match chain {
            Some(chain) => Ok(chain),
            None => self.rebase(timeline, head).await,
        }
    }

    /// Lists this cluster's timeline, after it has begun a new one if it must.
    async fn survey(&self) -> Result<(Timeline, Survey), Error> {
        let Worker {
            member, archive, ..
        } = self.worker;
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
        let began = Instant::now();
        let measured = self.worker.measure(view).await?;
        let cost = began.elapsed();
        self.commit(&timeline, ArchiveStep::Intend(to)).await?;
        let base = Object {
            to,
            from,
            time,
            kind: Kind::Base,
            bytes: 0,
        };
        let uploaded = self
            .worker
            .upload_base(timeline.clone(), base, measured)
            .await;
        if uploaded.is_err() {
            // A storage without room for a base must not keep the leader reading its whole store.
            sleep(FAILED_BASE_PAUSE_FACTOR * cost).await;
        }
        let chain = Chain::new(timeline, head, uploaded?);
        self.chain.send_replace(Some(chain.clone()));
        Ok(chain)
    }

    /// Uploads segments, and returns whether they reach the present.
    async fn extend(&self, chain: &Chain) -> Result<bool, Error> {
        let Worker {
            member, archive, ..
        } = self.worker;
        let feed = Feed::open(&member.store, &member.store.read(), chain.last.to);
        let feed = feed.map_err(quoin_archive::Error::from)?;
        let end = feed.end();
        if end == chain.last.to {
            return Ok(true);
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
        self.update(|chain| segments.iter().for_each(|segment| chain.push(*segment)));
        Ok(segments.last().is_some_and(|last| last.to == end))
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
