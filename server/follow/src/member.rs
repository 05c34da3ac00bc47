//! A member with its source, and the figures that its leader publishes.

use std::{collections::BTreeMap, ops::Deref, time::Duration};

use quoin_base::{budget::Client, error_chain::error_chain};
use quoin_proto::reason::Reason;
use quoin_state::moving::{MoveCommand, MoveMark, MoveStep};
use quoin_state::proposal::{Envelope, ProposalError};
use quoin_state::{cluster::Feature, replica::Replica};
use tokio::{sync::watch, time::Instant};

use crate::error::{Error, Result};
use crate::source::{Link, Source};

/// The interval of the leader's polls.
pub(crate) const TICK: Duration = Duration::from_secs(1);

/// A member with its source.
#[derive(Debug)]
pub(crate) struct Local {
    replica: Replica,
    pub(crate) link: Option<Link>,
    /// Written by the leader's sessions. Other members copy the leader's each second.
    pub(crate) figures: watch::Sender<Figures>,
    /// On the leader: the last member that asked for the figures without having `--follow`, and
    /// when.
    pub(crate) unconfigured: parking_lot::Mutex<Option<(u64, Instant)>>,
    /// The time spent on snapshots since one was last put to use.
    pub(crate) wasted_downloads: parking_lot::Mutex<Duration>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Figures {
    pub(crate) source_revision: i64,
    /// The receiving side has everything that the other had at this time.
    pub(crate) current_at: Option<Instant>,
    pub(crate) activity: String,
    pub(crate) problem: String,
}

/// Shows long work in the status until it is dropped.
pub(crate) struct Activity<'a>(&'a Local);

impl Deref for Local {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl Local {
    pub(crate) fn new(replica: Replica, source: Option<Source>) -> Self {
        assert_eq!(replica.has_source, source.is_some());
        let link = source.map(|it| Link::new(it, replica.cluster_id, replica.moving.clone()));
        Self {
            replica,
            link,
            figures: watch::Sender::default(),
            unconfigured: None.into(),
            wasted_downloads: Duration::ZERO.into(),
        }
    }

    pub(crate) fn link(&self) -> Result<&Link> {
        self.link.as_ref().ok_or(Error::NoSource)
    }

    pub(crate) fn mark(&self) -> std::sync::Arc<MoveMark> {
        self.moving.mark()
    }

    pub(crate) fn revision(&self) -> i64 {
        self.store.revision()
    }

    /// The granted TTL of each lease, by its id.
    pub(crate) fn lease_ttls(&self) -> BTreeMap<i64, i64> {
        let ids = self.lessor.ids().into_iter();
        ids.filter_map(|id| Some((id, self.lessor.ttl(id)?)))
            .collect()
    }

    pub(crate) async fn reached(&self, revision: i64) {
        self.applied
            .wait_until(|| self.revision() >= revision)
            .await;
    }

    /// Whether a leader has work to do at the source.
    pub(crate) fn needs_source(&self) -> bool {
        let mark = self.mark();
        mark.follows() || mark.has_way_back()
    }

    /// Whether the leader knows of nothing that keeps it from following.
    pub(crate) fn is_following_well(&self) -> bool {
        !self.mark().is_halted && self.figures.borrow().problem.is_empty()
    }

    /// Fails if a running member lacks `--follow`.
    pub(crate) fn check_flags(&self) -> Result<()> {
        match *self.unconfigured.lock() {
            Some((id, asked)) if asked.elapsed() < 3 * TICK => Err(Error::Unconfigured(id)),
            _ => Ok(()),
        }
    }

    pub(crate) fn check_releases(&self) -> Result<()> {
        self.require(Feature::Move)
            .map_err(|members| Error::Outdated(members[0].id))
    }

    /// Commits a step that depends on no session.
    pub(crate) async fn commit(&self, step: MoveStep) -> Result<(), ProposalError> {
        self.submit(MoveCommand {
            term: None,
            session: None,
            step: Some(step),
        })
        .await
    }

    pub(crate) async fn submit(&self, command: MoveCommand) -> Result<(), ProposalError> {
        let (reply, _times) = Box::pin(
            self.proposer
                .submit(Client::INTERNAL, Envelope::moving(command)),
        )
        .await?;
        Ok(reply.map(drop)?)
    }

    pub(crate) fn begin(&self, activity: &str) -> Activity<'_> {
        tracing::info!(activity, "a step of the move begins");
        let shown = Activity(self);
        shown.set(activity.to_owned());
        shown
    }

    /// Publishes the leader's problem, or that it has none. Logs each new one.
    pub(crate) fn report(&self, error: Option<&Error>) {
        let mut problem = error.map(|error| error_chain(error)).unwrap_or_default();
        // The source's own advice cannot change, because released standbys match its text.
        if error.and_then(Error::status).and_then(Reason::of) == Some(Reason::Refounded) {
            let first = "this standby may have the only copy, so check the source's volumes first";
            problem = format!("{first}: {problem}");
        }
        if !problem.is_empty() && self.figures.borrow().problem != problem {
            tracing::warn!(
                problem,
                "the move does not advance; see `quoinctl move status`"
            );
        }
        self.figures
            .send_modify(|figures| figures.problem = problem);
    }

    pub(crate) fn note_current(&self, at: Instant) {
        self.figures
            .send_modify(|figures| figures.current_at = Some(at));
    }

    pub(crate) fn note_source_revision(&self, revision: i64) {
        self.figures
            .send_modify(|figures| figures.source_revision = revision);
    }
}

impl Activity<'_> {
    pub(crate) fn set(&self, text: String) {
        self.0
            .figures
            .send_modify(|figures| figures.activity = text);
    }
}

impl Drop for Activity<'_> {
    fn drop(&mut self) {
        self.set(String::new());
    }
}

/// Passes a failpoint on another thread, so that a pause there holds only this step.
pub(crate) async fn step(failpoint: fn()) {
    if quoin_failpoint::is_built_in() {
        let _ = quoin_base::blocking::spawn(failpoint).await;
    }
}
