//! The Watch service over [`quoin_state::watch`].
//!
//! `request` reads what clients ask, `response` shapes what they are told,
//! `stream` runs both over one bidirectional call without a task of its own,
//! `frames` encodes its output and bounds what the transport holds of it,
//! `leader_loss` tells streams that insist on a leader when there is none.

mod frames;
mod leader_loss;
mod permit;
mod request;
mod response;
mod service;
mod stream;

#[cfg(test)]
mod tests;

pub(crate) use service::WatchService;
