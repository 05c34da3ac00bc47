//! What other members ask of this one: one session per accepted connection.
//!
//! Append streams and snapshots have a task each, fed through bounded queues
//! in order; everything else is answered by a short task of its own, of which
//! a bounded number runs. A forwarded request is served only if this member
//! leads: it is never sent on, so two members cannot bounce it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quoin_failpoint::failpoint;
use tokio::sync::{Semaphore, mpsc, watch};

use super::appends::{self, AppendStream};
use super::votes;
use crate::core::membership::CAUGHT_UP_ENTRIES;
use crate::core::{Core, install, repair};
use crate::protocol::quorum::is_quorum;
use crate::protocol::report::Report;
use crate::protocol::rpc::{self, AppendRequest, Forwarded, SnapshotBegin, SnapshotReply};
use crate::protocol::types::Vote;
use crate::replication::notices::Notice;
use crate::replication::pipeline::WINDOW_REQUESTS_MAX;
use crate::snapshot::{Receiver, WINDOW_CHUNKS_MAX};
use crate::state_machine::StateMachine;
use crate::transport::frame::{Frame, Kind};
use crate::transport::{Outbox, Service, Session, send};

/// Makes sessions.
pub(crate) struct Incoming<S: StateMachine> {
    core: Arc<Core<S>>,
}

impl<S: StateMachine> Incoming<S> {
    pub(crate) fn new(core: Arc<Core<S>>) -> Self {
        Self { core }
    }
}

impl<S: StateMachine> Clone for Incoming<S> {
    fn clone(&self) -> Self {
        Self {
            core: Arc::clone(&self.core),
        }
    }
}

impl<S: StateMachine> Service for Incoming<S> {
    type Session = PeerSession<S>;

    fn session(&self, peer: u64, outbox: Outbox) -> PeerSession<S> {
        PeerSession {
            core: Arc::clone(&self.core),
            peer,
            outbox,
            streams: HashMap::new(),
            slots: Arc::new(Semaphore::new(REQUESTS_MAX)),
            has_led: false,
        }
    }
}

/// One accepted connection.
pub(crate) struct PeerSession<S: StateMachine> {
    core: Arc<Core<S>>,
    peer: u64,
    outbox: Outbox,
    streams: HashMap<u64, Feed>,
    slots: Arc<Semaphore>,
    /// The peer has acted as leader on this connection.
    has_led: bool,
}

impl<S: StateMachine> Drop for PeerSession<S> {
    fn drop(&mut self) {
        if self.has_led {
            self.core.contact.note_closed(self.peer);
        }
    }
}

/// Where the frames of a stream go.
enum Feed {
    Append(mpsc::Sender<AppendRequest>, watch::Sender<Notice>),
    Snapshot(mpsc::Sender<Frame>),
}

impl<S: StateMachine> Session for PeerSession<S> {
    async fn handle(&mut self, frame: Frame) -> Result<(), String> {
        if self.core.shared.is_removed(self.peer) {
            // Its next connection is refused with the reason.
            return Err(format!("member {:x} was removed", self.peer));
        }
        if matches!(
            frame.kind,
            Kind::Append | Kind::Heartbeat | Kind::SnapshotChunk
        ) {
            self.has_led = true;
        }
        if frame.kind == Kind::SnapshotChunk {
            self.core.contact.note(self.peer);
        }
        match frame.kind {
            Kind::Append => self.append(frame).await,
            Kind::SnapshotBegin | Kind::SnapshotChunk | Kind::SnapshotEnd => {
                self.snapshot(frame).await
            }
            Kind::StreamEnd => {
                self.streams.remove(&frame.id);
                Ok(())
            }
            Kind::Notice => {
                let notice = Notice::decode(frame.payload).map_err(|error| error.to_string())?;
                if let Some(Feed::Append(_, notices)) = self.streams.get(&frame.id) {
                    notices.send_replace(notice);
                }
                Ok(())
            }
            Kind::Probe
            | Kind::Heartbeat
            | Kind::Vote
            | Kind::PreVote
            | Kind::Transfer
            | Kind::Propose
            | Kind::ReadIndex
            | Kind::Request
            | Kind::AskSnapshot => self.request(frame).await,
            other => Err(format!("unexpected {other:?} from member {:x}", self.peer)),
        }
    }
}

impl<S: StateMachine> PeerSession<S> {
    async fn append(&mut self, frame: Frame) -> Result<(), String> {
        let request = rpc::decode_append(frame.payload).map_err(|error| error.to_string())?;
        note_leader(&self.core, self.peer, &request)?;
        if !self.streams.contains_key(&frame.id) {
            self.check_streams()?;
            // Room for the leader's whole window, so that pings are read behind a slow disk.
            let (feed, requests) = mpsc::channel(WINDOW_REQUESTS_MAX);
            let (notify, notices) = watch::channel(Notice::default());
            self.streams.insert(frame.id, Feed::Append(feed, notify));
            let stream = AppendStream {
                id: frame.id,
                vote: request.vote,
                requests,
                notices,
                outbox: self.outbox.clone(),
            };
            tokio::spawn(stream.run(Arc::clone(&self.core)));
        }
        if let Some(Feed::Append(feed, _)) = self.streams.get(&frame.id) {
            // A stream that has ended refuses; its end is on the way already.
            let _ = feed.send(request).await;
        }
        Ok(())
    }

    async fn snapshot(&mut self, frame: Frame) -> Result<(), String> {
        if frame.kind == Kind::SnapshotBegin {
            self.check_streams()?;
            let (feed, frames) = mpsc::channel(WINDOW_CHUNKS_MAX + 2);
            let (core, outbox) = (Arc::clone(&self.core), self.outbox.clone());
            let (id, peer) = (frame.id, self.peer);
            self.streams.insert(id, Feed::Snapshot(feed));
            tokio::spawn(async move {
                let reply = match receive(&core, peer, frame, frames, &outbox).await {
                    Ok(reply) => reply,
                    Err(reason) => {
                        core.metrics().snapshots_receive_failed.add(1);
                        core.metrics()
                            .with_sender(peer, |peer| peer.snapshots_receive_failed.add(1));
                        let peer = format!("{peer:x}");
                        tracing::warn!(peer, reason, "gave up receiving a snapshot");
                        SnapshotReply::Rejected(reason)
                    }
                };
                send(&outbox, Kind::SnapshotReply, id, reply.encode()).await;
            });
            return Ok(());
        }
        if let Some(Feed::Snapshot(feed)) = self.streams.get(&frame.id) {
            let _ = feed.send(frame).await;
        }
        Ok(())
    }

    fn check_streams(&mut self) -> Result<(), String> {
        self.streams.retain(|_, feed| match feed {
            Feed::Append(feed, _) => !feed.is_closed(),
            Feed::Snapshot(feed) => !feed.is_closed(),
        });
        if self.streams.len() >= STREAMS_MAX {
            return Err(format!("member {:x} has too many open streams", self.peer));
        }
        Ok(())
    }

    async fn request(&mut self, frame: Frame) -> Result<(), String> {
        let slot = Arc::clone(&self.slots).acquire_owned().await;
        let slot = slot.map_err(|error| error.to_string())?;
        let (core, outbox, id) = (Arc::clone(&self.core), self.outbox.clone(), frame.id);
        let peer = self.peer;
        tokio::spawn(async move {
            let (kind, head) = match answer(&core, peer, frame).await {
                Ok(answer) => answer,
                Err(reason) => (Kind::Failed, rpc::encode_text(&reason)),
            };
            send(&outbox, kind, id, head).await;
            drop(slot);
        });
        Ok(())
    }
}

/// Only who was elected replicates, sends snapshots and hands over (Raft, figure 2): openraft
/// takes that for granted, and panics otherwise.
fn check_leader<S: StateMachine>(core: &Core<S>, vote: &Vote) -> Result<(), String> {
    check_sender(core, vote, true, "acts as leader without being elected")
}

/// Only who is not elected yet asks for votes.
fn check_candidate<S: StateMachine>(core: &Core<S>, vote: &Vote) -> Result<(), String> {
    check_sender(core, vote, false, "asks for a vote that it says it has won")
}

/// A peer that leads or stands for election says so in its own name: openraft takes a
/// request with this member's vote for one of its own, and panics.
fn check_sender<S: StateMachine>(
    core: &Core<S>,
    vote: &Vote,
    elected: bool,
    wrong: &str,
) -> Result<(), String> {
    let term = vote.leader_id.term;
    if vote.leader_id.voted_for == core.shared.member_id {
        return Err(format!("a peer speaks for this member in term {term}"));
    }
    match vote.committed == elected {
        true => Ok(()),
        false => Err(format!("a peer {wrong} in term {term}")),
    }
}

/// Counts a message as contact with a leader, unless this member has seen a later term.
fn note_leader<S: StateMachine>(
    core: &Core<S>,
    peer: u64,
    request: &AppendRequest,
) -> Result<(), String> {
    check_leader(core, &request.vote)?;
    let checked = core.history.check_append(peer, request);
    checked.map_err(|objection| objection.to_string())?;
    if request.vote.leader_id.term >= core.log_store.latest_term() {
        core.contact.note(peer);
    }
    Ok(())
}

fn report<S: StateMachine>(core: &Core<S>) -> Report {
    let shared = &core.shared;
    let (stored, leader) = (core.membership(), core.contact.leader());
    let loses_large = |id| shared.conditions.loses_large(id);
    let is_reached = |id| core.sync_time(id).is_some() && !loses_large(id);
    let works = |id| is_reached(id) && core.sync_time(id) < Some(core.config.election_timeout);
    let committed = core.log_store.committed().map_or(0, |id| id.index);
    let delays = *shared.conditions.own.lock();
    let is_applying = !shared.is_apply_paused.load(Ordering::Relaxed)
        && delays.present < core.config.election_timeout
        && committed < shared.applied.load(Ordering::Acquire) + CAUGHT_UP_ENTRIES;
    Report {
        priority: core.config.leader_priority,
        is_leading: core.leading().is_some(),
        is_ready: shared.stands() && is_applying && is_quorum(stored.membership(), is_reached),
        has_other_quorum: leader.is_some()
            && is_quorum(stored.membership(), |id| Some(id) != leader && works(id)),
        loses_large: stored.nodes().any(|(id, _)| loses_large(*id)),
        sync: core.log_store.sync_time(),
        misses_leader: leader.is_some_and(|id| shared.conditions.is_unreachable(id)),
        delay_max: delays.recent_max,
        commit_wait: delays.commit_wait,
    }
}

async fn answer<S: StateMachine>(
    core: &Arc<Core<S>>,
    peer: u64,
    frame: Frame,
) -> Result<(Kind, Bytes), String> {
    let payload = frame.payload;
    let text = |error: &dyn std::fmt::Display| error.to_string();
    match frame.kind {
        Kind::Probe => {
            let padding = payload.slice(..payload.len().min(PADDING_BYTES_MAX));
            Ok((
                Kind::Report,
                [report(core).encode(), padding].concat().into(),
            ))
        }
        Kind::Heartbeat => {
            let request = rpc::decode_append(payload).map_err(|error| text(&error))?;
            note_leader(core, peer, &request)?;
            let result = appends::heartbeat(core, request).await?;
            Ok((Kind::HeartbeatReply, rpc::encode_append_result(&result)))
        }
        Kind::Vote | Kind::PreVote => {
            let request = rpc::decode_vote_request(payload).map_err(|error| text(&error))?;
            check_candidate(core, &request.vote)?;
            let checked = core.history.amnesia.check_election(request.last_log_id);
            checked.map_err(|error| text(&error))?;
            let response = match frame.kind {
                Kind::Vote => votes::vote(core, request).await?,
                _ => votes::pre_vote(core, request).await?,
            };
            Ok((Kind::VoteReply, rpc::encode_vote_response(&response)))
        }
        Kind::Transfer => {
            let request = rpc::decode_transfer(payload).map_err(|error| text(&error))?;
            check_leader(core, request.from_leader())?;
            if *request.to_node_id() == core.shared.member_id && !core.shared.stands() {
                return Err("does not stand for election".into());
            }
            let response = core.raft.handle_transfer_leader(request).await;
            let response = response.map_err(|error| text(&error))?;
            Ok((
                Kind::TransferReply,
                rpc::encode_transfer_response(&response),
            ))
        }
        Kind::Propose => Ok((
            Kind::ProposeReply,
            core.propose_here(payload).await.encode(),
        )),
        Kind::ReadIndex => Ok((
            Kind::ReadIndexReply,
            core.read_index_here(peer, payload).await.encode(),
        )),
        Kind::Request => Ok((
            Kind::RequestReply,
            request_here(core, payload).await.encode(),
        )),
        Kind::AskSnapshot => Ok((
            Kind::AskSnapshotReply,
            repair::send_snapshot(core, peer, payload).await.encode(),
        )),
        other => Err(format!("unexpected {other:?}")),
    }
}

async fn request_here<S: StateMachine>(core: &Core<S>, payload: Bytes) -> Forwarded {
    if !core.is_leader() && !core.handler.is_for_any_member(&payload) {
        return Forwarded::Refused("not the leader".into());
    }
    match core.handler.handle(payload).await {
        Ok(bytes) => Forwarded::Done(bytes),
        Err(text) => Forwarded::Failed(text),
    }
}

async fn receive<S: StateMachine>(
    core: &Arc<Core<S>>,
    peer: u64,
    begin: Frame,
    mut frames: mpsc::Receiver<Frame>,
    outbox: &Outbox,
) -> Result<SnapshotReply, String> {
    let stream = begin.id;
    let SnapshotBegin { vote, id, meta } =
        SnapshotBegin::decode(begin.payload).map_err(|error| error.to_string())?;
    check_leader(core, &vote)?;
    if meta
        .last_log_id
        .is_some_and(|last| last.leader_id.term > vote.leader_id.term)
    {
        return Err("the snapshot is newer than its sender's vote".into());
    }
    if meta.last_membership.log_id().as_ref() > meta.last_log_id.as_ref() {
        return Err("the snapshot is older than its membership".into());
    }
    let committed = rpc::empty_append(vote, meta.last_log_id);
    let checked = core.history.check_append(peer, &committed);
    checked.map_err(|objection| objection.to_string())?;
    if let Some(place) = core.repair.take_place(peer) {
        let blocking = core.config.blocking.clone();
        let receiver = Receiver::new(vote, meta, place.sink, blocking);
        repair::receive(receiver, place.arrived, stream, frames, outbox).await?;
        core.metrics()
            .with_sender(peer, |peer| peer.snapshots_received.add(1));
        return own_vote(core).await.map(SnapshotReply::Done);
    }
    let mut attempt = core.stages.attempt().await;
    let unneeded = tokio::select! {
        biased;
        unneeded = install::answer_if_unneeded(core, vote, &meta) => unneeded?,
        // The answer may wait for a disk that hangs, and attempts must not pile up behind it.
        () = attempt.superseded() => return Err("the sender began again".into()),
    };
    if let Some(vote) = unneeded {
        return Ok(SnapshotReply::Done(vote));
    }
    let mut receiver = match attempt.take(peer, id) {
        Some(receiver) => receiver.under(vote),
        None => {
            failpoint!("raft-receive-before-stage", |text| Err(text));
            let sink = core.receive_snapshot().await?;
            Receiver::new(vote, meta, sink, core.config.blocking.clone())
        }
    };
    let accepted = SnapshotReply::Accepted(receiver.next()).encode();
    send(outbox, Kind::SnapshotReply, stream, accepted).await;
    loop {
        let frame = tokio::select! {
            frame = frames.recv() => frame,
            () = attempt.superseded() => None,
        };
        let Some(frame) = frame else {
            let next = receiver.next();
            attempt.leave(peer, id, receiver);
            return Err(format!("the sender went away, kept up to chunk {next}"));
        };
        match frame.kind {
            Kind::SnapshotChunk => {
                let sequence = receiver.write(frame.payload).await?;
                let reply = SnapshotReply::Written(sequence);
                send(outbox, Kind::SnapshotReply, stream, reply.encode()).await;
            }
            Kind::SnapshotEnd => {
                let (vote, meta, sink) = receiver.finish(frame.payload)?;
                let vote = install::install(core, vote, meta, sink).await?;
                core.metrics()
                    .with_sender(peer, |peer| peer.snapshots_received.add(1));
                return Ok(SnapshotReply::Done(vote));
            }
            other => return Err(format!("unexpected {other:?}")),
        }
    }
}

async fn own_vote<S: StateMachine>(core: &Core<S>) -> Result<Vote, String> {
    let vote = core.raft.with_raft_state(|state| *state.vote_ref()).await;
    vote.map_err(|error| error.to_string())
}

/// Open streams per connection: one per term and leader, with room for a
/// burst of elections.
const STREAMS_MAX: usize = 64;
/// Requests per connection being answered; reading waits above it.
const REQUESTS_MAX: usize = 4096;
/// Bytes of a probe that its answer repeats.
const PADDING_BYTES_MAX: usize = 16 << 10;
