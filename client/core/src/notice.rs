//! Notices of connection changes and retries, and the listeners that receive them.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::error::Error;

/// Something that the client has handled by itself; see [`crate::ClientBuilder::on_notice`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Notice<'a> {
    /// Calls go to this member from now on.
    #[non_exhaustive]
    Connected {
        /// As configured.
        endpoint: &'a str,
        /// The address behind the endpoint; `None` for a Unix socket.
        address: Option<SocketAddr>,
    },
    /// A dial or a probe has failed.
    #[non_exhaustive]
    NotServing {
        /// As configured.
        endpoint: &'a str,
        /// The cause.
        error: &'a Error,
    },
    /// A call is sent again.
    #[non_exhaustive]
    Retrying {
        /// The failure of its last attempt.
        error: &'a Error,
    },
}

pub(crate) type Listener = Arc<dyn Fn(Notice<'_>) + Send + Sync>;

/// The callbacks of one client.
#[derive(Clone, Default)]
pub(crate) struct Listeners {
    pub(crate) all: Option<Listener>,
    pub(crate) handshakes: Option<Listener>,
}

impl Listeners {
    pub(crate) fn tell(&self, notice: Notice<'_>) {
        tracing::debug!(?notice);
        self.all
            .iter()
            .chain(&self.handshakes)
            .for_each(|listener| listener(notice));
    }
}

impl std::fmt::Debug for Listeners {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Listeners")
    }
}
