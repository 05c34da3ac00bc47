//! The exchange that keeps clones and forked members off a connection.
//!
//! The side that sends the requests introduces itself first, and waits for the answer. Each side
//! checks the other's claim, because only the one that is further ahead may have the proof.
//!
//! A member that was merely behind then can fork later, by an election. So a new introduction goes
//! ahead of the first request after each change of the vote, of each pre-vote and of each snapshot.
//! Both sides read frames in order, so these cost no round trip.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::Class;
use super::dial::{Dialer, Framed};
use super::frame::{Frame, FrameError, Kind, OutFrame};
use super::peers::Shared;
use super::processes::UNNAMED;
use crate::history::History;
use crate::protocol::entry_codec::CodecError;
use crate::protocol::introduction::{Claim, Introduction, Objection};
use crate::protocol::types::Vote;

/// Why a connection must not be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum IntroductionError {
    #[error("refused: {0}")]
    Objection(#[from] Objection),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("introduction: {0}")]
    Codec(#[from] CodecError),
    #[error("unexpected {0:?}")]
    Unexpected(Kind),
    #[error("the peer did not answer the introduction in time")]
    Timeout,
}

fn frame(shared: &Shared, kind: Kind, claim: Claim, objection: Option<Objection>) -> OutFrame {
    let introduction = Introduction {
        process: shared.processes.own,
        objection,
        claim,
    };
    OutFrame::new(kind, 0, introduction.encode())
}

/// The side of a connection that sends the requests.
pub(super) struct Requester {
    shared: Arc<Shared>,
    peer: u64,
    process: u64,
    /// `None` with a peer of an older release.
    history: Option<Arc<History>>,
    /// This member's vote at its last introduction.
    vote: Mutex<Option<Vote>>,
    /// The peer's last claim.
    claim: Mutex<Claim>,
}

impl Requester {
    /// Runs the first exchange.
    pub(super) async fn introduce(
        shared: &Arc<Shared>,
        peer: u64,
        framed: &mut Framed,
    ) -> Result<Self, IntroductionError> {
        let history = shared.history.clone().filter(|_| framed.process != UNNAMED);
        let requester = Self {
            shared: Arc::clone(shared),
            peer,
            process: framed.process,
            vote: Mutex::new(history.as_ref().and_then(|history| history.vote())),
            history,
            claim: Mutex::default(),
        };
        if let Some(history) = &requester.history {
            let theirs = requester
                .ask(framed, history.full_claim().await, None)
                .await?;
            let is_forked = history.contradicts_in_full(peer, &theirs.claim).await;
            if is_forked && theirs.objection.is_none() {
                // The peer may stop before it answers.
                let objection = Some(Objection::Forked);
                let _ = requester.ask(framed, history.claim(), objection).await;
            }
            requester.settle(history, theirs, is_forked)?;
        }
        Ok(requester)
    }

    async fn ask(
        &self,
        framed: &mut Framed,
        claim: Claim,
        objection: Option<Objection>,
    ) -> Result<Introduction, IntroductionError> {
        let question = frame(&self.shared, Kind::Introduce, claim, objection);
        let answer = async {
            framed.writer.write(&[question]).await?;
            framed.reader.next().await
        };
        let answer = timeout(self.shared.timing.dead_after, answer).await;
        let answer = answer.map_err(|_| IntroductionError::Timeout)??;
        framed.exchanges_count += 1;
        match answer.kind {
            Kind::IntroduceReply => Ok(Introduction::decode(answer.payload)?),
            other => Err(IntroductionError::Unexpected(other)),
        }
    }

    fn settle(
        &self,
        history: &History,
        theirs: Introduction,
        is_forked: bool,
    ) -> Result<(), Objection> {
        if theirs.objection == Some(Objection::Cloned) {
            (self.shared.on_cloned)();
            return Err(Objection::Cloned);
        }
        let is_forked = is_forked || theirs.objection.is_some();
        history.settle_claim(self.peer, &theirs.claim, is_forked)?;
        *self.claim.lock() = theirs.claim;
        Ok(())
    }

    /// Puts an introduction ahead of `frames` if one is due.
    pub(super) fn precede(&self, frames: &mut Vec<OutFrame>) -> Result<(), Objection> {
        let Some(history) = &self.history else {
            return Ok(());
        };
        let vote = history.vote();
        let needs_one = |it: &OutFrame| matches!(it.kind, Kind::PreVote | Kind::SnapshotBegin);
        if std::mem::replace(&mut *self.vote.lock(), vote) != vote || frames.iter().any(needs_one) {
            // The exchange on the next connection tells the peer, and decides who stops.
            history.settle(
                self.peer,
                false,
                history.contradicts(self.peer, &self.claim.lock()),
            )?;
            frames.insert(
                0,
                frame(&self.shared, Kind::Introduce, history.claim(), None),
            );
        }
        Ok(())
    }

    /// Checks a frame of the peer, and returns it unless it answers an introduction.
    pub(super) fn receive(&self, frame: Frame) -> Result<Option<Frame>, IntroductionError> {
        if self.shared.processes.is_displaced(self.peer, self.process) {
            return Err(Objection::Cloned.into());
        }
        let (Kind::IntroduceReply, Some(history)) = (frame.kind, &self.history) else {
            return Ok(Some(frame));
        };
        let theirs = Introduction::decode(frame.payload)?;
        let is_forked = history.contradicts(self.peer, &theirs.claim);
        self.settle(history, theirs, is_forked)?;
        Ok(None)
    }
}

/// The side of a connection that answers the requests.
pub(super) struct Responder<'a> {
    shared: &'a Arc<Shared>,
    peer: u64,
    /// The peer's process id, once it has introduced itself.
    pub(super) process: u64,
    objection: Option<Objection>,
}

impl<'a> Responder<'a> {
    pub(super) fn new(shared: &'a Arc<Shared>, peer: u64) -> Self {
        Self {
            shared,
            peer,
            process: UNNAMED,
            objection: None,
        }
    }

    /// Answers an introduction. After an objection the peer closes the connection.
    pub(super) async fn answer(&mut self, payload: Bytes) -> Result<OutFrame, IntroductionError> {
        let unknown = IntroductionError::Unexpected(Kind::Introduce);
        let history = self.shared.history.as_ref().ok_or(unknown)?;
        let theirs = Introduction::decode(payload)?;
        // Votes and heartbeats wait behind the later ones, so those read no disk.
        let is_first = std::mem::replace(&mut self.process, theirs.process) == UNNAMED;
        let (is_forked, claim) = match is_first {
            true => tokio::join!(
                history.contradicts_in_full(self.peer, &theirs.claim),
                history.full_claim()
            ),
            false => (
                history.contradicts(self.peer, &theirs.claim),
                history.claim(),
            ),
        };
        let is_forked = is_forked || theirs.objection == Some(Objection::Forked);
        // A clone's history must not stop a member.
        let settle = |()| history.settle_claim(self.peer, &theirs.claim, is_forked);
        self.objection = self.check().await.and_then(settle).err();
        Ok(frame(
            self.shared,
            Kind::IntroduceReply,
            claim,
            self.objection,
        ))
    }

    /// Whether the peer's next frame may be handled.
    pub(super) async fn check(&self) -> Result<(), Objection> {
        let (shared, peer) = (self.shared, self.peer);
        if let Some(objection) = self.objection {
            return Err(objection);
        }
        if !shared.processes.is_displaced(peer, self.process) {
            return Ok(());
        }
        // The member may have restarted since the last dial, so only a new one is proof.
        let urls = (shared.urls_of)(peer);
        let mut dialer = Dialer::new(Arc::clone(shared), peer, Class::Control, false);
        match timeout(shared.timing.connect_timeout, Box::pin(dialer.dial(&urls))).await {
            Ok(Ok(_)) if shared.processes.is_displaced(peer, self.process) => {
                tracing::error!(
                    "remote-peer-id" = format!("{peer:x}"),
                    "refused a second process with the id of a member; stop the one that runs on \
                     a copy of that member's data directory"
                );
                return Err(Objection::Cloned);
            }
            Ok(_) => {}
            Err(_) => shared.processes.note_dial(peer, None),
        }
        Ok(())
    }
}

/// Dials this member's own `urls`: whether this process answers there, if any with its id does.
pub(crate) async fn answers_at(shared: &Arc<Shared>, urls: &[String]) -> Option<bool> {
    let own = shared.own.member_id;
    let mut dialer = Dialer::new(Arc::clone(shared), own, Class::Control, false);
    dialer.dial(urls).await.ok()?;
    Some(!shared.processes.is_displaced(own, shared.processes.own))
}
