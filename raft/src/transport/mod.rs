//! Connections between members: who talks to whom over what bytes.
//!
//! `Transport` gives ordered byte streams (the server's sockets, or memory with faults); all
//! framing, checksums, handshakes, reconnecting and timeouts are above it, so
//! every implementation exercises the same code. A member dials one
//! connection per peer and `Class`, lazily; answers come back on the
//! connection the request went out on. A peer that cannot be dialled is asked to call back.
//!
//! Every member probes every other one (`leadership/probes`) for its round trip, sync time and
//! priority (`conditions`). A peer that cannot be dialled calls back (`callback`). Pings carry
//! frame counts, so a link notices lost frames (`meter`), and every request has a deadline
//! (`pending`); either ends in a new connection. A member that applies a removal closes that peer's
//! connections and refuses the next, which stops the peer.
//!
//! A connection begins with introductions (`introductions`), which reveal a forked history or a
//! second process of one member (`core/presence`).

mod admission;
mod callback;
mod dial;
mod early;
pub mod enrolment;
pub(crate) mod frame;
mod handshake;
mod introductions;
mod link;
mod listener;
pub mod memory;
mod meter;
mod peers;
mod pending;
mod processes;
mod resolver;
mod roster;
mod silence;
mod tcp;
mod unfinished;
pub(crate) mod vectored;

use std::fmt;
use std::io;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

pub use admission::UNFINISHED_MAX;
pub(crate) use callback::Callbacks;
pub use early::{answer_during, callers_during};
pub use handshake::refuse;
pub(crate) use handshake::{Identity, greeting_again};
pub(crate) use introductions::answers_at;
pub(crate) use link::{Link, LinkError, Stream};
pub(crate) use listener::{Outbox, Service, Session, accept_loop, send};
pub(crate) use peers::{Peers, Shared as PeersShared, Timing};
pub(crate) use processes::{Presence, Processes};
pub use roster::{Roster, RosterError, ask_roster};
pub use tcp::{TcpDialer, TcpTransport};
pub use unfinished::{PendingHandshakes, Slot};

/// A source of ordered, reliable byte streams between members.
///
/// Obligations: bytes arrive in order and unchanged or the connection breaks;
/// a connection may stall for any time; `connect` and `accept` may be called
/// at the same time and are cancel safe.
pub trait Transport: Send + Sync + 'static {
    /// Opens a connection to a peer URL. A scheme that the transport cannot honour is an error.
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Connection>>;

    /// The next connection somebody else opened. Reads nothing from it.
    fn accept(&self) -> BoxFuture<'_, io::Result<Accepted>>;
}

/// An accepted connection whose transport handshake, if it has one, is still to run.
pub struct Accepted {
    /// The remote address: `host:port`, or the path of a unix socket.
    pub address: String,
    /// Runs in the connection's own task. It has its own deadline, and logs its own failure.
    pub handshake: BoxFuture<'static, io::Result<Connection>>,
}

impl From<Connection> for Accepted {
    fn from(connection: Connection) -> Self {
        Self {
            address: connection.address.clone(),
            handshake: Box::pin(std::future::ready(Ok(connection))),
        }
    }
}

impl fmt::Debug for Accepted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Accepted from {}", self.address)
    }
}

/// The two directions of a connection.
pub struct Connection {
    /// Bytes from the other side.
    pub reader: Box<dyn AsyncRead + Send + Unpin>,
    /// Bytes to the other side.
    pub writer: Box<dyn AsyncWrite + Send + Unpin>,
    /// The other side's address, for logs.
    pub address: String,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Connection with {}", self.address)
    }
}

/// What a connection carries. Separate connections keep heartbeats and votes
/// from waiting behind bulk data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub(crate) enum Class {
    /// Heartbeats, votes, read indexes: small and urgent.
    Control = 1,
    /// Log entries and forwarded proposals.
    Bulk = 2,
    /// Snapshots.
    Snapshot = 3,
}

impl Class {
    /// Its name in logs.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Bulk => "bulk",
            Self::Snapshot => "snapshot",
        }
    }

    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            1 => Some(Self::Control),
            2 => Some(Self::Bulk),
            3 => Some(Self::Snapshot),
            _ => None,
        }
    }
}

/// `host:port` of a peer URL, for in-process transports, to which schemes mean nothing.
pub fn address_of(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.split('/').next().unwrap_or(rest)
}

#[cfg(test)]
pub(crate) mod contract;
#[cfg(test)]
mod loss_tests;
