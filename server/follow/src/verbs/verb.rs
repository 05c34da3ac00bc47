//! A verb under way: its request, its findings so far, and the leader's session.

use std::sync::atomic::{AtomicBool, Ordering};
use std::{future::pending, sync::Arc, time::Duration};

use quoin_proto::quoinapipb::{Finding, MoveRequest, MoveResponse, finding::Kind};
use quoin_state::moving::{MoveCommand, MoveStep};
use quoin_state::proposal::ProposalError;
use tokio::sync::{SetOnce, watch};

use crate::error::{Error, Result, within};
use crate::{inbound::Following, member::Local, outbound::Guarding, session::Session};

/// How long a verb waits for the leader's session to get somewhere.
pub(super) const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// How far the leader's current session has come.
#[derive(Clone, Debug, Default)]
pub(crate) enum Work {
    #[default]
    None,
    Attached(Session),
    Following(Arc<Following>),
    Guarding(Arc<Guarding>),
    /// The old Quoin knows that this cluster has opened.
    Released(Session),
}

pub(crate) struct Verb {
    pub(crate) local: Arc<Local>,
    /// The Raft term in which this member leads.
    pub(crate) term: u64,
    pub(crate) work: watch::Receiver<Work>,
    pub(crate) request: MoveRequest,
    /// The operator wants reverse replication after the cut, and so an etcd without a fence.
    pub(crate) replicates_back: bool,
    pub(crate) response: MoveResponse,
    pub(crate) interruption: Arc<Interruption>,
}

/// The way in which a later verb ends this one.
#[derive(Debug, Default)]
pub(crate) struct Interruption {
    /// The name of that verb.
    pub(super) by: SetOnce<&'static str>,
    is_decided: AtomicBool,
}

impl Interruption {
    pub(super) fn is_decided(&self) -> bool {
        self.is_decided.load(Ordering::Relaxed)
    }

    /// Resolves when the verb is to be dropped, which is never after [`Verb::decide`].
    pub(super) async fn drops(&self) -> Error {
        let name = self.by.wait().await;
        match self.is_decided() {
            true => pending().await,
            false => Error::EndedBy(name),
        }
    }
}

impl Work {
    fn is_running(&self) -> bool {
        let session = match self {
            Self::None => return false,
            Self::Attached(session) | Self::Released(session) => session,
            Self::Following(following) => &following.session,
            Self::Guarding(guarding) => &guarding.session,
        };
        !session.ended.is_cancelled()
    }
}

impl Verb {
    pub(super) fn note(&mut self, kind: Kind, text: impl Into<String>) {
        let finding = Finding {
            kind: kind.into(),
            text: text.into(),
        };
        if !self.response.findings.contains(&finding) {
            self.response.findings.push(finding);
        }
    }

    pub(super) fn may_go_on(&self) -> bool {
        let stops = |it: &Finding| {
            it.kind() == Kind::Failure || it.kind() == Kind::Obstacle && !self.request.force
        };
        !self.response.findings.iter().any(stops)
    }

    /// From here on, a later verb waits for this one. The next step can take effect although its
    /// caller is dropped, and the operator must learn whether it has.
    pub(super) fn decide(&self) {
        self.interruption.is_decided.store(true, Ordering::Relaxed);
    }

    /// Commits a step that depends on no session. Under a later leader, it is void.
    pub(super) async fn commit(&self, step: MoveStep) -> Result<()> {
        self.decide();
        self.commit_in(self.term, step).await
    }

    /// Waits until the log has applied or lost the steps of earlier verbs that have timed out.
    pub(super) async fn drain(&self) -> Result<()> {
        // No entry has the term 0, so the step only takes its place behind those.
        match self.commit_in(0, MoveStep::Attach(())).await {
            Err(Error::Proposal(ProposalError::Apply(_))) => Ok(()),
            result => result,
        }
    }

    async fn commit_in(&self, term: u64, step: MoveStep) -> Result<()> {
        let command = MoveCommand {
            term: Some(term),
            session: None,
            step: Some(step),
        };
        Ok(self.local.submit(command).await?)
    }

    pub(super) fn pause_max(&self) -> Duration {
        match self.request.pause_millis_max {
            0 => PAUSE_MAX,
            millis => Duration::from_millis(millis.into()),
        }
    }

    pub(super) fn set_pause(&mut self, pause: Duration) {
        self.response.pause_micros = u64::try_from(pause.as_micros()).unwrap_or(u64::MAX);
    }

    pub(super) fn estimate_pause(&mut self, pause: Duration) {
        self.set_pause(pause);
        let max = self.pause_max();
        if pause > max {
            self.note(
                Kind::Obstacle,
                format!(
                    "writes would pause for about {pause:.1?}, and at most {max:?} is allowed; \
                 raise --max-pause"
                ),
            );
        }
    }

    /// Waits for a running session of which `pick` takes something.
    pub(super) async fn wait_for<T>(
        &mut self,
        what: &'static str,
        pick: fn(&Work) -> Option<T>,
    ) -> Result<T> {
        let found = self
            .work
            .wait_for(|work| work.is_running() && pick(work).is_some());
        let found = within(SESSION_TIMEOUT, what, found).await?;
        found
            .ok()
            .and_then(|work| pick(&work))
            .ok_or(Error::Superseded)
    }

    pub(super) async fn following(&mut self) -> Result<Arc<Following>> {
        self.wait_for("the leader to follow the source", |work| match work {
            Work::Following(it) => Some(Arc::clone(it)),
            _ => None,
        })
        .await
    }

    pub(super) async fn guarding(&mut self) -> Result<Arc<Guarding>> {
        self.wait_for("the leader's session", |work| match work {
            Work::Guarding(it) => Some(Arc::clone(it)),
            _ => None,
        })
        .await
    }

    /// Ends `session`, and waits until the log has decided what became of its commands.
    pub(super) async fn conclude(&self, session: &Session) -> Result<()> {
        session.ended.cancel();
        let decided = self
            .local
            .moving
            .wait_for(|mark| mark.session > session.number);
        within(
            SESSION_TIMEOUT,
            "this cluster's quorum; see `quoinctl move status`",
            decided,
        )
        .await
    }
}
