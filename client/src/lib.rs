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
//! This crate turns on rustls's provider aws-lc-rs. A service that uses another one, such as ring,
//! depends on `quoin-client-core` instead, which has the same items; see [`Tls::provider`].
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

#[doc(inline)]
pub use quoin_client_core::*;
