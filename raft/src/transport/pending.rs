//! The unanswered requests of one dialled connection, and their deadlines.
//!
//! A peer answers every request once, so a request stays here until its answer comes, even
//! if its caller has stopped waiting. Its deadline is the link's patience plus the time that
//! the slowest supported link needs for all unanswered bytes. In a stream, the deadline of a
//! request starts when the one before it is answered.
//!
//! Time is counted in ticks of the link's timer, so a pause of this process expires nothing.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::frame::{Frame, Kind, OutFrame};
use super::link::{Answer, LinkError};
use super::peers::transfer_time;

/// A frame in the queue of a link.
#[derive(Debug)]
pub(super) struct Outgoing {
    pub(super) frame: OutFrame,
    pub(super) waiter: Waiter,
}

/// Where the answer to a frame goes.
#[derive(Debug)]
pub(super) enum Waiter {
    /// One answer.
    Once(oneshot::Sender<Answer>),
    /// Opens a stream.
    Stream(mpsc::Sender<Answer>),
    /// Goes on with an open stream.
    Open,
    /// Ends a stream.
    Close,
}

impl Waiter {
    pub(super) fn fail(self, error: LinkError) {
        match self {
            Self::Once(sender) => drop(sender.send(Err(error))),
            Self::Stream(sender) => drop(sender.try_send(Err(error))),
            Self::Open | Self::Close => {}
        }
    }

    pub(super) fn is_gone(&self) -> bool {
        match self {
            Self::Once(sender) => sender.is_closed(),
            Self::Stream(sender) => sender.is_closed(),
            Self::Open | Self::Close => true,
        }
    }
}

/// A single request or an open stream.
struct Request {
    waiter: Waiter,
    kind: Kind,
    /// Payload bytes of each unanswered frame, oldest first.
    unanswered: VecDeque<usize>,
    /// Time left for the oldest of them; set at the first tick that sees it.
    left: Option<Duration>,
}

/// Requests by id.
#[derive(Default)]
pub(super) struct Pending(HashMap<u64, Request>);

impl Pending {
    /// Registers who waits for the answer; `None` when the frame must not go out.
    pub(super) fn admit(&mut self, outgoing: Outgoing) -> Option<OutFrame> {
        let Outgoing { frame, waiter } = outgoing;
        match waiter {
            Waiter::Open => {
                let request = self.0.get_mut(&frame.id)?;
                if frame.kind != Kind::Notice {
                    request.unanswered.push_back(frame.payload_bytes());
                }
            }
            // Sent even if nobody waits any more: the peer keeps the stream open until then.
            Waiter::Close => drop(self.0.remove(&frame.id)),
            waiter if waiter.is_gone() => return None,
            waiter if self.0.len() >= PENDING_MAX => {
                waiter.fail(LinkError::NotSent("too many unanswered requests".into()));
                return None;
            }
            waiter => {
                let request = Request {
                    waiter,
                    kind: frame.kind,
                    unanswered: [frame.payload_bytes()].into(),
                    left: None,
                };
                self.0.insert(frame.id, request);
            }
        }
        Some(frame)
    }

    /// Hands an answer to its waiter. Any pong answers all pings.
    pub(super) fn answer(&mut self, frame: Frame) {
        if frame.kind == Kind::Pong {
            for (_, ping) in self.0.extract_if(|_, request| request.kind == Kind::Ping) {
                if let Waiter::Once(sender) = ping.waiter {
                    drop(sender.send(Ok(frame.clone())));
                }
            }
            return;
        }
        let Some(mut request) = self.0.remove(&frame.id) else {
            return;
        };
        let (id, is_last) = (frame.id, frame.kind == Kind::StreamEnd);
        if let Waiter::Once(sender) = request.waiter {
            drop(sender.send(Ok(frame)));
        } else if let Waiter::Stream(sender) = &request.waiter
            && sender.try_send(Ok(frame)).is_ok()
            && !is_last
        {
            request.unanswered.pop_front();
            request.left = None;
            self.0.insert(id, request);
        }
    }

    /// Lets `interval` pass. Returns the kind of a request that has missed its deadline.
    pub(super) fn tick(&mut self, interval: Duration, patience: Duration) -> Option<Kind> {
        self.0.retain(|_, request| {
            matches!(request.waiter, Waiter::Once(_)) || !request.waiter.is_gone()
        });
        let bytes = self.0.values().flat_map(|request| &request.unanswered);
        let allowed = patience + transfer_time(bytes.sum());
        let mut expired = None;
        for request in self.0.values_mut() {
            if request.unanswered.is_empty() {
                continue;
            }
            let left = match (request.left, request.kind) {
                (Some(left), _) => left.saturating_sub(interval),
                (None, Kind::SnapshotBegin | Kind::AskSnapshot) => allowed + SNAPSHOT_TIME_MAX,
                (None, Kind::Propose | Kind::Request) => allowed + APPLY_TIME_MAX,
                (None, _) => allowed,
            };
            request.left = Some(left);
            if left.is_zero() {
                expired = Some(request.kind);
            }
        }
        expired
    }

    /// No request waits and no stream is open.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Some frame that was sent has no answer yet.
    pub(super) fn awaits_answer(&self) -> bool {
        let mut requests = self.0.values();
        requests.any(|request| !request.unanswered.is_empty())
    }

    /// A renewal, a read or another client's call waits for the peer.
    pub(super) fn keeps_client_waiting(&self) -> bool {
        let mut requests = self.0.values();
        requests.any(|request| matches!(request.kind, Kind::Request | Kind::ReadIndex))
    }

    /// Fails every request as lost; returns how many they were.
    pub(super) fn fail_all(&mut self, reason: &str) -> u64 {
        let count = self.0.len() as u64;
        for (_, request) in self.0.drain() {
            request.waiter.fail(LinkError::Lost(reason.to_owned()));
        }
        count
    }
}

/// Unanswered requests per connection; more are refused as not sent.
const PENDING_MAX: usize = 16 << 10;
/// Added to the deadline of a request that the leader answers after it has applied an entry, so
/// that a short election timeout does not end it before the client's request times out.
pub(super) const APPLY_TIME_MAX: Duration = Duration::from_secs(5);
/// Added to the deadline of a request that is answered after a whole transfer or installation.
/// The sender of a snapshot has shorter deadlines for each of its steps.
const SNAPSHOT_TIME_MAX: Duration = Duration::from_secs(6 * 3600);
