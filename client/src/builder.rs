//! Options beyond [`Config`].
//!
//! The builder's fields are private, so it can gain options without breaking programs.

use std::sync::Arc;
use std::time::Duration;

use crate::Client;
use crate::config::{Config, Credentials};
use crate::endpoint::follow_members;
use crate::error::{BuildError, Error};
use crate::retry::Core;
use crate::tls::{Loaded, Tls};
use crate::token::TokenSource;

/// Builds a [`Client`]; made by [`Client::builder`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientBuilder {
    config: Config,
    tls: Option<Tls>,
    listener: Option<HandshakeListener>,
    sync_interval: Option<Duration>,
}

/// The builder's options in the form that a client keeps.
#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    pub(crate) tls: Option<Loaded>,
    pub(crate) listener: Option<HandshakeListener>,
}

/// See [`ClientBuilder::on_handshake_failure`].
#[derive(Clone)]
pub(crate) struct HandshakeListener(Arc<dyn Fn(&Error) + Send + Sync>);

impl ClientBuilder {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            config,
            tls: None,
            listener: None,
            sync_interval: None,
        }
    }

    /// Uses TLS with these options for every endpoint except `http://` ones.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Logs in as this user, and again whenever the token is rejected. Sets
    /// [`Config::credentials`].
    pub fn user(mut self, name: impl Into<String>, password: impl Into<String>) -> Self {
        self.config.credentials = Some(Credentials {
            name: name.into(),
            password: password.into(),
        });
        self
    }

    /// Calls `listener` with every [`Error::Handshake`], including those that no call
    /// reports because another member answers or the call keeps trying. It must not block.
    pub fn on_handshake_failure(
        mut self,
        listener: impl Fn(&Error) + Send + Sync + 'static,
    ) -> Self {
        self.listener = Some(HandshakeListener(Arc::new(listener)));
        self
    }

    /// Runs [`Client::sync_endpoints`] in the background: at once, and then after each
    /// `interval` (at least 100 ms). After a failure the configured endpoints are tried again
    /// too, so a DNS name among them finds a cluster whose members have all moved.
    pub fn follow_members(mut self, interval: Duration) -> Self {
        self.sync_interval = Some(interval);
        self
    }

    /// Checks the endpoints and reads the certificates; connections are opened by the first
    /// calls. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// An endpoint, a certificate or a key cannot be used.
    pub fn build(self) -> Result<Client, BuildError> {
        let tls = self.tls.as_ref().map(Tls::load).transpose();
        let options = Options {
            tls: tls.map_err(|reason| BuildError::Tls { reason })?,
            listener: self.listener,
        };
        let core = Core::new(self.config, options, TokenSource::default())?;
        if let Some(interval) = self.sync_interval {
            tokio::spawn(follow_members(Arc::downgrade(&core), interval));
        }
        Ok(Client::over(core))
    }
}

impl HandshakeListener {
    pub(crate) fn notify(&self, error: &Error) {
        (self.0)(error);
    }
}

impl std::fmt::Debug for HandshakeListener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HandshakeListener")
    }
}
