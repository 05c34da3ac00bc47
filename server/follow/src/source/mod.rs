//! The other cluster, as a root client of its public API sees it.

mod calls;
mod congestion;
mod connection;
mod link;
mod prepared;
mod wire;

mod auth;
pub(crate) mod barrier;
pub(crate) mod census;
pub(crate) mod fence;
pub(crate) mod lookout;
pub(crate) mod lull;
mod outliers;
mod split;
mod spool;

pub(crate) use auth::{has_same_auth, is_auth_on};
pub(crate) use calls::path;
pub use congestion::Congestion;
pub(crate) use connection::Connection;
pub use link::Source;
pub(crate) use link::{Link, Prefer};
pub(crate) use prepared::Prepared;
pub(crate) use spool::Spool;
pub use wire::{
    CLIENT_VERSION, Call, DELIVERY_TIMEOUT, Dial, MESSAGE_BYTES_MAX, Opaque, PROMOTION_KEY,
    Replies, Wire, WireError,
};
