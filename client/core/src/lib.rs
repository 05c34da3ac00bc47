//! The client for the etcd v3 API, without a cryptography provider for TLS.
//!
//! `quoin-client` exports the same items, adds aws-lc-rs, and has the guide. Cargo unites the
//! features of rustls, which has no default provider once two are on. So libraries, and services
//! that use another provider, depend on this crate; see [`Tls::provider`].

mod builder;
mod config;
mod connection;
mod counted;
mod dial;
mod endpoint;
mod error;
mod executor;
mod namespace;
mod notice;
mod oversize;
mod preface;
mod refusal;
mod retry;
mod task;
mod tls;
mod token;

pub mod api;
pub mod recipe;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use crate::builder::Options;
use crate::namespace::Namespace;
use crate::retry::Core;
use crate::token::TokenSource;

pub use crate::api::auth::Permission;
pub use crate::api::kv::{Delete, Get, Put, RangeStream};
pub use crate::api::lease::LeaseKeeper;
pub use crate::api::maintenance::Snapshot;
pub use crate::api::prefix_end;
pub use crate::api::txn::{Compare, Operation, Txn};
pub use crate::api::watch::{Watch, Watcher};
pub use crate::builder::ClientBuilder;
pub use crate::config::{Config, Credentials};
pub use crate::error::{BuildError, EndpointError, Error, ServerError, ServerErrorKind};
pub use crate::notice::Notice;
pub use crate::tls::{Rejection, Tls};
/// The API's own messages.
pub use quoin_proto as proto;
pub use quoin_proto::etcdserverpb::compare::CompareResult;
pub use quoin_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
pub use quoin_proto::mvccpb::event::EventType;
pub use quoin_proto::mvccpb::{Event, KeyValue};

/// A cluster, as seen by this process.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) core: Arc<Core>,
    pub(crate) namespace: Namespace,
    /// The limit of this handle's calls.
    pub(crate) timeout: Option<Duration>,
}

impl Client {
    /// Checks the configuration; connections are opened by the first calls. Must
    /// be called within a tokio runtime.
    ///
    /// # Errors
    /// No endpoint, or one that cannot be used.
    pub fn new(config: Config) -> Result<Self, EndpointError> {
        Core::new(config, Options::default(), TokenSource::default()).map(Self::over)
    }

    /// Starts building a client with options beyond `config`, such as TLS.
    pub fn builder(config: Config) -> ClientBuilder {
        ClientBuilder::new(config)
    }

    /// A client with the same configuration, options and token for other
    /// endpoints, for example to ask one member about itself.
    ///
    /// # Errors
    /// As for [`Client::new`].
    pub fn with_endpoints<I>(&self, endpoints: I) -> Result<Self, EndpointError>
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        let endpoints = endpoints.into_iter().map(Into::into).collect();
        let config = Config {
            endpoints,
            ..self.core.config.clone()
        };
        let core = Core::new(config, self.core.options.clone(), self.core.token.fork())?;
        Ok(Self {
            core,
            ..self.clone()
        })
    }

    /// A client on the same connections that sees only the keys below `prefix`, without
    /// the prefix. That holds for reads, writes, transactions, watches, the keys of a lease
    /// and all recipes. Namespaces nest.
    ///
    /// Revisions, leases and permissions stay those of the whole cluster. A namespace is no
    /// access control: grant the user a [`Permission::prefix`] for that.
    #[must_use]
    pub fn namespace(&self, prefix: impl AsRef<[u8]>) -> Self {
        Self {
            namespace: self.namespace.nested(prefix.as_ref()),
            ..self.clone()
        }
    }

    /// A client on the same connections whose calls have the limit `timeout` instead of
    /// [`Config::request_timeout`]. It is cheap enough to make for one call. Unlike a timeout
    /// around the call, its error says whether a write may have been executed.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout: Some(timeout),
            ..self.clone()
        }
    }

    /// The configuration in use.
    pub fn config(&self) -> &Config {
        &self.core.config
    }

    /// The endpoints in the order of the configuration. See also
    /// [`Client::current_endpoints`].
    pub fn endpoints(&self) -> impl Iterator<Item = &str> {
        self.core.config.endpoints.iter().map(|name| name.trim())
    }

    pub(crate) fn over(core: Arc<Core>) -> Self {
        let namespace = Namespace::default();
        let timeout = core.config.request_timeout;
        Self {
            core,
            namespace,
            timeout,
        }
    }
}
