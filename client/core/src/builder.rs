//! Options beyond [`Config`].
//!
//! The builder's fields are private, so it can gain options without breaking programs.

use std::sync::Arc;
use std::time::Duration;

use crate::Client;
use crate::config::{Config, Credentials};
use crate::endpoint::follow_members;
use crate::error::{BuildError, Error};
use crate::notice::{Listeners, Notice};
use crate::retry::Core;
use crate::tls::{Loaded, Tls};
use crate::token::{CredentialSource, TokenSource};

/// Builds a [`Client`]; made by [`Client::builder`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientBuilder {
    config: Config,
    tls: Option<Tls>,
    options: Options,
    sync_interval: Option<Duration>,
}

/// The builder's options in the form that a client keeps.
#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    pub(crate) tls: Option<Loaded>,
    pub(crate) listeners: Listeners,
    pub(crate) credentials: Option<CredentialSource>,
    pub(crate) is_inspection: bool,
}

impl ClientBuilder {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            config,
            tls: None,
            options: Options::default(),
            sync_interval: None,
        }
    }

    /// Uses TLS with these options for every endpoint except `http://` ones.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Also reaches a Quoin member that has had no quorum since its start, and is silent to other
    /// clients. It answers [`Client::status`], [`Client::member_list`], [`Client::links`] and
    /// [`Client::metrics`], and refuses other calls as if it had no leader.
    pub fn for_inspection(mut self) -> Self {
        self.options.is_inspection = true;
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

    /// Like [`ClientBuilder::user`], for a password that rotates. The client calls `source` at each
    /// login, on a thread that may block. Its error fails the call with [`Error::Credentials`].
    pub fn credentials_from(
        mut self,
        source: impl Fn() -> std::io::Result<Credentials> + Send + Sync + 'static,
    ) -> Self {
        self.options.credentials = Some(CredentialSource(Arc::new(source)));
        self
    }

    /// Calls `listener` at each change of member, failed dial or probe, and retry, for example to
    /// count them. It must neither block nor panic.
    pub fn on_notice(mut self, listener: impl Fn(Notice<'_>) + Send + Sync + 'static) -> Self {
        self.options.listeners.all = Some(Arc::new(listener));
        self
    }

    /// Calls `listener` with every [`Error::Handshake`], including those that no call
    /// reports because another member answers or the call keeps trying. It must not block.
    pub fn on_handshake_failure(
        mut self,
        listener: impl Fn(&Error) + Send + Sync + 'static,
    ) -> Self {
        self.options.listeners.handshakes = Some(Arc::new(move |notice| {
            if let Notice::NotServing { error, .. } = notice
                && matches!(error, Error::Handshake { .. })
            {
                listener(error);
            }
        }));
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
            ..self.options
        };
        let core = Core::new(self.config, options, TokenSource::default())?;
        if let Some(interval) = self.sync_interval {
            tokio::spawn(follow_members(Arc::downgrade(&core), interval));
        }
        Ok(Client::over(core))
    }
}
