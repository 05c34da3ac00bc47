//! The verbs with which an operator decides what the cluster cannot know.

use quoin_failpoint::failpoint;
use quoin_proto::quoinapipb::finding::Kind;
use quoin_state::moving::MoveStep;
use tokio::time::{Duration, Instant, timeout};

use super::verb::Verb;
use crate::error::Result;
use crate::member::step;
use crate::source::Prefer;

/// More revisions than a source makes in a day at 10,000 a second.
const BUMP_REVISION: u32 = 1_000_000_000;

/// A few rounds of the leader's guard.
const FENCE_TIMEOUT: Duration = Duration::from_secs(5);

impl Verb {
    pub(super) async fn promote(&mut self) -> Result<()> {
        let local = self.local.clone();
        if local.is_following_well()
            && let Ok(link) = local.link()
            && let Ok(source) = link.connect(Prefer::Leader).await
            && source.revision().await.is_ok()
        {
            self.note(
                Kind::Failure,
                format!(
                    "the source answers at {}; `quoinctl move cut` loses nothing",
                    source.endpoint
                ),
            );
            return Ok(());
        }
        let (figures, revision) = (local.figures.borrow().clone(), local.revision());
        let since = figures
            .current_at
            .map_or("at an unknown time".to_owned(), |at| {
                format!("{} s ago", at.elapsed().as_secs())
            });
        let known = match figures.source_revision - revision {
            ..=0 => String::new(),
            count => format!(", at least up to revision {}", revision + count),
        };
        self.note(
            Kind::Obstacle,
            format!(
                "all that the source did after revision {revision} is lost{known}; this cluster \
             was last seen current {since}"
            ),
        );
        self.note(
            Kind::Warning,
            "the source, or a cluster that it follows, may still take writes; stop it if you can",
        );
        let bump = match self.request.bump_revision {
            0 => BUMP_REVISION,
            given => given,
        };
        if revision + i64::from(bump) <= figures.source_revision {
            self.note(
                Kind::Failure,
                format!(
                    "the source had reached revision {}; raise --bump-revision",
                    figures.source_revision
                ),
            );
        }
        if self.may_go_on() {
            step(|| {
                failpoint!("move-before-promote");
            })
            .await;
            local.commit(MoveStep::Promote(bump)).await?;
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

    pub(super) async fn reopen(&mut self) -> Result<()> {
        self.note(
            Kind::Obstacle,
            "the standby may take writes; stop it for good before you reopen this cluster \
             with --force",
        );
        if self.may_go_on() {
            self.local.commit(MoveStep::Reopen(())).await?;
            self.note(Kind::Ok, "this cluster takes writes again");
        }
        Ok(())
    }

    pub(super) async fn finish(&mut self) -> Result<()> {
        self.local.commit(MoveStep::Close(String::new())).await?;
        let (closed, mut figures) = (Instant::now(), self.local.figures.subscribe());
        let confirmed = timeout(
            FENCE_TIMEOUT,
            figures.wait_for(|it| it.current_at > Some(closed)),
        )
        .await
        .is_ok();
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
