//! Client for the etcd v3 API: works with Quoin and with etcd.
//!
//! # Embedding guide
//!
//! A [`Client`] is a handle: build one per cluster, clone it freely. It opens
//! connections when they are needed, stays with one member while that works and
//! moves on when it does not.
//!
//! ```no_run
//! # async fn example() -> Result<(), quoin_client::Error> {
//! use quoin_client::{Client, Config, Get};
//!
//! let client = Client::new(Config::new(["10.0.0.1:2379", "10.0.0.2:2379"]))?;
//! client.put(("config/size", "3")).await?;
//! assert_eq!(client.get_text("config/size").await?.as_deref(), Some("3"));
//! let reply = client.get(Get::prefix("config/")).await?;
//! for pair in reply.kvs {
//!     println!("{:?} = {:?}", pair.key_str(), pair.value_str());
//! }
//! # Ok(())
//! # }
//! ```
//!
//! **Requests** are values with named options ([`Get`], [`Put`], [`Delete`],
//! [`Txn`], [`Watch`]); rarer calls take the API's own message. Replies are the
//! API's messages, in [`proto`]. Constructors such as [`Get::key`] take owned keys and
//! do not copy them. A borrowed key converts into a request: `client.get(name)`,
//! `Get::from(name).for_prefix()`, `Put::from((name, value))`, [`Compare::key`].
//!
//! **Errors** ([`Error`]) say whether a call may have been executed.
//! Reads are repeated on other members by themselves; a write only where it
//! certainly was not executed ([`Error::certainly_not_executed`]). After any
//! other failure of a write, read before writing again, or make the write
//! conditional with a [`Txn`]. Refusals are matched by
//! [`Error::server_kind`]:
//!
//! ```no_run
//! # async fn example(client: quoin_client::Client) -> Result<(), quoin_client::Error> {
//! use quoin_client::{Get, ServerErrorKind};
//!
//! match client.get(Get::key("a").revision(5)).await {
//!     Err(error) if error.server_kind() == Some(ServerErrorKind::Compacted) => {}
//!     other => drop(other?),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! **Watchers** share a stream and survive members and connections. They leave a member
//! that has lost its leader, and resume after the last revision delivered, so nothing is lost and
//! nothing comes twice. One that compaction overtakes ends with [`Error::Compacted`], and one whose
//! cluster was restored with [`Error::HistoryChanged`]. Its user then reads the current state and
//! watches from the revision of that read plus one.
//!
//! **Leases** are kept alive in the background by a [`LeaseKeeper`], which also
//! tells when the lease is lost. Act on it: the keys are gone.
//!
//! **Recipes** are built on these: [`recipe::Session`] for locks and elections that also
//! work together with etcd's clients, [`Client::transact`] for read-modify-write over several
//! keys, and [`recipe::PrefixCache`] for a local copy that stays current.
//!
//! **TLS** and all further options are set through [`Client::builder`]:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use quoin_client::{Client, Config, Tls};
//!
//! let tls = Tls::new()
//!     .ca_file("ca.crt")
//!     .identity_files("client.crt", "client.key");
//! let client = Client::builder(Config::new(["https://10.0.0.1:2379"]))
//!     .tls(tls)
//!     .user("app", "secret")
//!     .build()?;
//! client.login().await?;
//! # Ok(())
//! # }
//! ```
//!
//! `https://` and `unixs://` endpoints always use TLS, without options against the
//! system's trust store; `http://` ones never do; `host:port` and `unix://` ones do
//! if [`Tls`] options are given. A rejected certificate, the server's or the
//! client's, fails a call at once with [`Error::Handshake`], which names the cause.
//!
//! **Authentication** needs a user and password, or a client certificate whose common
//! name is a user. The client logs in with its first call, and again when the token
//! has expired or is stale, or when authentication is enabled later. Calls, watchers
//! and lease keepers carry on with the new token, and concurrent calls share one
//! login. A watcher whose permission is revoked ends with an error of the kind
//! [`ServerErrorKind::PermissionDenied`] (Quoin; etcd checks only when a watch is
//! created). `Debug` output holds no password, token or private key.
//!
//! **Runtime**: any tokio runtime with time and net enabled. Watchers, keepers and
//! caches own background tasks, which end when they are dropped.

mod builder;
mod config;
mod connection;
mod counted;
mod dial;
mod endpoint;
mod error;
mod namespace;
mod notice;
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
