//! The handshake of an accepted peer connection: plain text or TLS, told by its first byte.
//!
//! It runs in the connection's own task. `quoin_raft` bounds how many are unfinished.

use std::io;
use std::net::SocketAddr;

use quoin_raft::RosterError;
use quoin_raft::transport::{Connection, refuse};
use quoin_tls::{
    Acceptor, Cause, HANDSHAKE_TIMEOUT, HandshakeError, RefusalLog, is_handshake_start,
};
use tokio::io::AsyncBufReadExt as _;
use tokio::time::timeout;

use super::schemes::PLAIN_PEER_ADVICE;
use super::stream::{self, Socket};

/// The connections that one peer port admits.
#[derive(Clone)]
pub(super) struct Policy {
    /// A listen URL of the port has a scheme without TLS.
    pub(super) allows_plain: bool,
    /// Present if a listen URL of the port has a scheme with TLS.
    pub(super) tls: Option<Acceptor>,
    pub(super) refusals: RefusalLog,
}

impl Policy {
    /// `remote` is `None` on a unix socket.
    pub(super) async fn handshake(
        self,
        socket: Socket,
        remote: Option<SocketAddr>,
        address: String,
    ) -> io::Result<Connection> {
        let refused = |error: HandshakeError| {
            self.refusals.report(remote, &error);
            io::Error::from(error)
        };
        let mut socket = stream::buffered(socket);
        let first = timeout(HANDSHAKE_TIMEOUT, socket.fill_buf()).await??;
        let first = *first.first().ok_or(io::ErrorKind::UnexpectedEof)?;
        if is_handshake_start(first) {
            let Some(acceptor) = &self.tls else {
                let text = format!("{TLS_ON_PLAIN_TEXT}. {PLAIN_PEER_ADVICE}");
                return Err(refused(HandshakeError::new(Cause::PlainText, text)));
            };
            let secured = acceptor
                .accept(socket, remote.map(|remote| remote.ip()))
                .await;
            return Ok(stream::secure(secured.map_err(refused)?, address));
        }
        let read = socket.buffer().to_vec();
        let connection = stream::plain(socket.into_inner(), read, address);
        if self.allows_plain {
            return Ok(connection);
        }
        let error = refused(HandshakeError::new(Cause::PlainText, PLAIN_ON_TLS_TEXT));
        timeout(HANDSHAKE_TIMEOUT, refuse(connection, PLAIN_ON_TLS_TEXT)).await?;
        Err(error)
    }
}

/// Whether a member's TLS port has refused a question that was sent in plain text. The
/// peer protocol's refusal has only a text, which members of other releases compare too.
pub(crate) fn wants_tls(error: &RosterError) -> bool {
    error.to_string().contains(PLAIN_ON_TLS_TEXT)
}

const TLS_ON_PLAIN_TEXT: &str =
    "a peer dialled with TLS, but --listen-peer-urls has only plain text on this port";
const PLAIN_ON_TLS_TEXT: &str = "tls: first record does not look like a TLS handshake: plain \
                                 text was sent to a TLS peer port; the peer URL must begin with \
                                 https:// or unixs://";
