//! The verbs with which an operator decides what the cluster cannot know.

use quoin_failpoint::failpoint;
use quoin_proto::quoinapipb::{MovePhase, MoveStatusResponse, finding::Kind};
use quoin_state::cluster::{ArchiveMark, archive_note, archive_note::Standing};
use quoin_state::moving::{MoveStep, PROMOTION_BUMP, PROMOTION_BUMP_MAX};
use quoin_state::replica::SurvivorNote;
use quoin_store::etcd_file::Provenance;
use tokio::time::{Duration, Instant, timeout, timeout_at};

use super::verb::{Verb, Work};
use crate::error::{Error, FENCED_SOURCE, Result};
use crate::inbound::{is_own_successor, is_restored_source, old_copy};
use crate::member::{Concern, Figures, step};
use crate::outbound::{closing, last_shared};
use crate::source::{Link, Prefer, path};
use crate::{notes::Note, release, rival, writer};

/// A lost source must not delay the failover for longer.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(2);

/// A few rounds of the leader's guard.
const FENCE_TIMEOUT: Duration = Duration::from_secs(5);

impl Verb {
    pub(super) async fn promote(&mut self) -> Result<()> {
        let local = self.local.clone();
        // A promotion would fence or depose only one half.
        local.link.iter().try_for_each(Link::refuse_split)?;
        if let Some(place) = self.find_live_source().await {
            let advice = match local.has_concern(Concern::FencedSource) {
                true => format!("{FENCED_SOURCE}. If that standby is lost for good"),
                false => "`quoinctl move cut` loses nothing. If that fails".to_owned(),
            };
            let text = format!(
                "the source answers {place}; {advice}, stop the source and repeat this command"
            );
            self.note(Kind::Failure, text);
            return Ok(());
        }
        if timeout(SUCCESSOR_TIMEOUT, self.is_source_a_current_copy()).await == Ok(Some(true)) {
            let text = "the source follows a cluster that still answers, so a promotion would \
                        split the brain; save this cluster's snapshot and start it again from \
                        empty data directories, or stop that cluster and repeat this command";
            self.note(Kind::Failure, text);
            return Ok(());
        }
        // The leader first commits all that it has received.
        let _intake = local.intake.lock().await;
        let (figures, revision) = (local.figures.borrow().clone(), local.revision());
        self.note_loss(&figures)?;
        let problem = crate::status::of(&local).problem;
        let is_source_answering = !problem.is_empty() && self.is_source_answering().await;
        if is_source_answering {
            let text = format!(
                "a cluster answers in the source's place, or at least accepts connections, and \
                 may have reused earlier revisions, so save its snapshot; the problem is: {problem}"
            );
            self.note(Kind::Warning, text);
        }
        for obstacle in local.own_obstacles() {
            self.note(Kind::Warning, obstacle);
        }
        let has_rival = self.note_rival(is_source_answering).await;
        let bump = self.choose_bump(revision, &figures, has_rival).await;
        if self.may_go_on() {
            step(|| {
                failpoint!("move-before-promote");
            })
            .await;
            self.decide();
            let differs = local.has_diverged() || Note::Difference.is_set(&local);
            if let Some(kept) = old_copy::whole_revision(&local)
                && local.mark().is_of_etcd()
                && !Note::KeptRevision.is_set(&local)
            {
                last_shared::note(&local, kept).await?;
            }
            if local.phase() == MovePhase::Seeding {
                old_copy::restore(&local, bump).await?;
            }
            Note::Drill.set(&local, local.link.is_none()).await?;
            release::note_undeposed(&local).await?;
            // Each start from a copy of the volume would otherwise pass for a new promotion.
            if local.link.is_some() && !local.mark().is_of_etcd() {
                writer::name_promotion(&local).await?;
            }
            self.commit(MoveStep::Promote(bump)).await?;
            if differs && local.mark().is_of_etcd() {
                // The guard compares only the last revision that the two seem to share.
                Note::Difference
                    .write(&local, last_shared::OTHER_HISTORY)
                    .await?;
            }
            local.report(None);
            let revision = local.mark().cut_revision + i64::from(bump);
            self.note(
                Kind::Ok,
                format!(
                    "this cluster takes the writes from revision {revision}; its history is \
                 compacted, so clients list again"
                ),
            );
        }
        Ok(())
    }

    /// Where a source answers that this cluster follows well. The leader's open stream can outlive
    /// the way for new connections.
    async fn find_live_source(&self) -> Option<String> {
        let (local, began) = (&self.local, Instant::now());
        let link = local.link.as_ref().filter(|_| local.is_following_well())?;
        if let Ok(source) = link.connect_to_any_half(Prefer::Leader).await
            && source.revision().await.is_ok()
        {
            return Some(format!("at {}", source.endpoint));
        }
        let mut figures = local.figures.subscribe();
        let news = figures.wait_for(|it| it.current_at > Some(began) || !it.problem.is_empty());
        let news = timeout_at(began + SUCCESSOR_TIMEOUT, news)
            .await
            .ok()?
            .ok()?;
        news.problem
            .is_empty()
            .then(|| "on the leader's open connection".to_owned())
    }

    /// Whether this cluster has left the history of a source that itself follows well.
    async fn is_source_a_current_copy(&self) -> Option<bool> {
        let link = self
            .local
            .link
            .as_ref()
            .filter(|_| self.local.has_diverged())?;
        let source = link.shared_now().await.ok()?;
        let status: MoveStatusResponse = source.call(path::MOVE_STATUS, &()).await.ok()?;
        Some(
            release::is_current_copy(&status)
                && status.source_cluster_id != self.local.cluster_id
                && status.problem.is_empty(),
        )
    }

    /// How far the promotion skips beyond `revision`, to pass all that clients may have seen.
    async fn choose_bump(&mut self, revision: i64, figures: &Figures, has_rival: bool) -> u32 {
        let has_forked = self.note_fork();
        let deferred = self.note_survivor(Kind::Obstacle, "the default bump is over two billion");
        let bump = match self.request.bump_revision {
            0 if has_rival || has_forked => deferred.unwrap_or(PROMOTION_BUMP_MAX),
            0 => deferred.unwrap_or(PROMOTION_BUMP),
            given => given,
        };
        let is_in_reach = figures.source_revision - revision < i64::from(u32::MAX);
        let bump = bump
            .checked_add(self.note_restored_source(revision).await)
            .filter(|_| is_in_reach)
            .unwrap_or_else(|| {
                let text =
                    "a promotion cannot skip that far; restart all watchers, or they miss writes";
                self.note(Kind::Obstacle, text);
                u32::MAX
            });
        // A watch that resumes at the very revision of the compaction is not cancelled.
        let is_behind = is_in_reach && revision < figures.source_revision;
        if is_behind && revision + i64::from(bump) <= figures.source_revision + 1 {
            self.note(
                Kind::Failure,
                format!(
                    "the source had reached revision {}; raise --bump-revision",
                    figures.source_revision
                ),
            );
        }
        bump
    }

    /// Whether a standby of this cluster or of its source is known to have been promoted.
    async fn note_rival(&mut self, is_source_answering: bool) -> bool {
        let sibling = async || {
            let source = self.local.link.as_ref()?.shared_now().await.ok()?;
            let status: MoveStatusResponse = source.call(path::MOVE_STATUS, &()).await.ok()?;
            let text = "another standby of the source was promoted; unless that is lost, stop \
                        here, and follow it from empty data directories";
            (status.phase() == MovePhase::Deposed || rival::is_named_in(&status.problem))
                .then(|| (Kind::Obstacle, text.to_owned()))
        };
        let finding = match rival::finding(&self.local) {
            None if is_source_answering && !self.local.mark().is_of_etcd() => {
                timeout(SUCCESSOR_TIMEOUT, sibling()).await.ok().flatten()
            }
            own => own,
        };
        finding.map(|(kind, text)| self.note(kind, text)).is_some()
    }

    /// Whether this standby may run on older volumes, which know nothing of an earlier promotion.
    fn note_fork(&mut self) -> bool {
        let local = &self.local;
        let timeline = ArchiveMark::read(&local.backend.read(), local.cluster_id).timeline;
        let is_recovered = Provenance::source_of(&local.backend.read()).is_some();
        let has_forked = Standing::read(&local.cluster, &timeline) == Standing::Guest
            && (is_recovered || archive_note::has_parent(&local.cluster, &timeline));
        if has_forked {
            let text = "this cluster's archive may have writes that its volumes lack; if \
                        `quoinctl archive list` shows an earlier promotion, restore that instead";
            self.note(Kind::Obstacle, text);
        }
        has_forked
    }

    /// The bump that a forced start or a recovery has left to a promotion.
    pub(super) fn note_survivor(&mut self, kind: Kind, advice: &str) -> Option<u32> {
        let bump = SurvivorNote::read(&self.local.mark(), &self.local.cluster)?.bump;
        let text = format!(
            "this cluster has returned from members that may have missed a promotion or a \
             cutover, and the writes since. Clients may know their revisions, so {advice}"
        );
        self.note(kind, text);
        Some(bump)
    }

    async fn is_source_answering(&self) -> bool {
        match &self.local.link {
            Some(link) => timeout(SUCCESSOR_TIMEOUT, link.is_answered()).await == Ok(true),
            None => false,
        }
    }

    /// Names a source that has restored itself, and returns how far beyond `revision` it is.
    async fn note_restored_source(&mut self, revision: i64) -> u32 {
        let find = async {
            let cluster = self.local.link.as_ref()?.connect_successor().await?;
            let is_restored = is_restored_source(&self.local, &cluster).await.ok()?;
            let effect = match is_own_successor(&self.local, &cluster).await.ok()? {
                true => "stop it, because a promotion leaves it running",
                false => "a promotion deposes it",
            };
            is_restored.then_some((cluster.revision().await.ok()?, cluster.endpoint, effect))
        };
        let Ok(Some((reached, endpoint, effect))) = timeout(SUCCESSOR_TIMEOUT, find).await else {
            return self.note_lost_restore(revision);
        };
        let text = format!(
            "the source was restored from its archive, and is at revision {reached} at \
             {endpoint}; {effect}, and loses its writes since the restore"
        );
        self.note(Kind::Obstacle, text);
        u32::try_from((reached - revision).max(0)).unwrap_or(u32::MAX)
    }

    /// The same for one that no longer answers.
    fn note_lost_restore(&mut self, revision: i64) -> u32 {
        let seen = Note::BumpedRevision.number(&self.local);
        let Some(reached) = seen.filter(|it| *it > revision) else {
            let text = "if a restored source or another standby has taken writes meanwhile, \
                        --bump-revision must pass its revisions too";
            self.note(Kind::Warning, text);
            return 0;
        };
        let text = format!(
            "a cluster in the source's place had reached revision {reached}; its writes are lost"
        );
        self.note(Kind::Obstacle, text);
        u32::try_from(reached - revision).unwrap_or(u32::MAX)
    }

    fn note_loss(&mut self, figures: &Figures) -> Result<()> {
        let kept = Note::KeptRevision.number(&self.local);
        let revision = kept
            .or(old_copy::whole_revision(&self.local))
            .ok_or(Error::NoCopy)?;
        let since = figures
            .current_at
            .map_or("at an unknown time".to_owned(), |at| {
                format!("{} s ago", at.elapsed().as_secs())
            });
        let known = match figures.source_revision > revision {
            true => format!(", at least up to revision {}", figures.source_revision),
            false => String::new(),
        };
        let loss = match self.local.has_diverged() {
            // The source has used this cluster's last revisions a second time.
            true => format!(
                "all that the source did since it diverged is lost{known}. That can include \
                 revisions up to {revision}, so save its snapshot and compare all keys"
            ),
            false => format!("all that the source did after revision {revision} is lost{known}"),
        };
        let text = format!("{loss}; this cluster was last seen current {since}");
        self.note(Kind::Obstacle, text);
        if Note::SourceTimeline.is_set(&self.local) {
            let text = "the source has an archive; if `quoinctl archive list URL` shows a later \
                        revision there, a restore loses less";
            self.note(Kind::Warning, text);
        }
        if revision < self.local.revision() {
            let text = "a newer copy is unfinished; the keys that it has changed get their \
                        values of that revision back, with a new mod revision";
            self.note(Kind::Warning, text);
        }
        if !known.is_empty() && self.local.auth.is_enforced() {
            let text = "users and roles are copied first, so they may be from a later revision";
            self.note(Kind::Warning, text);
        }
        self.note(
            Kind::Warning,
            "the source, or a cluster that it follows, may still take writes; stop it if you can",
        );
        if self.local.link.is_none() {
            let text = "without --follow this is a drill, which never deposes the source";
            self.note(Kind::Warning, text);
        }
        Ok(())
    }

    pub(super) async fn reopen(&mut self) -> Result<()> {
        self.note(
            Kind::Obstacle,
            "the standby may take writes; stop it for good before you reopen this cluster \
             with --force",
        );
        self.note(
            Kind::Warning,
            "this cluster lacks the standby's writes and revisions; restart the clients that have \
             used it",
        );
        self.note_survivor(Kind::Obstacle, "restart those that watch");
        if self.may_go_on() {
            self.commit(MoveStep::Reopen(())).await?;
            self.note(Kind::Ok, "this cluster takes writes again");
        }
        Ok(())
    }

    /// Takes the operator's word that the source of a promoted cluster will not return.
    pub(super) async fn give_up_source(&mut self) -> Result<()> {
        if let Some(link) = &self.local.link {
            // The promotion has deposed one half at most.
            link.check_split(&link.connect_all().await).await?;
        }
        let problem = self.local.figures.borrow().problem.clone();
        let is_released = matches!(*self.work.borrow(), Work::Released(_)) && problem.is_empty();
        if !is_released && self.is_source_answering().await {
            self.note(
                Kind::Failure,
                "the old source answers, and is not deposed by this cluster; stop it for good first",
            );
            return Ok(());
        }
        self.decide();
        release::note_settled(&self.local).await?;
        self.local.report(None);
        self.note(
            Kind::Ok,
            "the failover is complete, and this cluster needs no --follow",
        );
        Ok(())
    }

    pub(super) async fn finish(&mut self) -> Result<()> {
        // A report of stray revisions or of another history stays until --follow is removed.
        let mark = self.local.mark();
        if mark.stray_revision == 0 && (!mark.is_halted || mark.has_way_back()) {
            self.commit(closing(&self.local, "")).await?;
        }
        let (closed, mut figures) = (Instant::now(), self.local.figures.subscribe());
        let confirmed = timeout(
            FENCE_TIMEOUT,
            figures.wait_for(|it| it.current_at > Some(closed)),
        )
        .await
        .is_ok();
        if let Some(split) = self.local.split_problem() {
            self.note(
                Kind::Warning,
                format!("the way back is closed, but {split}"),
            );
            return Ok(());
        }
        match confirmed {
            true => self.note(Kind::Ok, "the way back is closed, and etcd is fenced"),
            false => self.note(
                Kind::Warning,
                "the way back is closed; etcd has not confirmed its fence, so make sure that it is \
     stopped",
            ),
        }
        Ok(())
    }
}
