//! Watch: changes of keys as they happen, and as they happened.
//!
//! Apply publishes the events of each revision to the [`Hub`]. A watcher is
//! either live, and gets each revision as it is handed out, or it lags, and
//! reads what it lacks by revision: from a ring of recent revisions, or from
//! the store. Whatever does not fit a bounded queue turns live watchers into
//! lagging ones, never into lost events; so memory is bounded by [`Config`] and
//! every watcher sees each matching event once, in order, revisions unbroken.
//!
//! Queued events are charged to a budget (`account`) and taken back from streams that do not read
//! (`eviction`). A large response leaves in chunks (`transfer`), and whatever part of it is not in
//! memory is read from the store (`piece`, `loader`).
//!
//! In reading order: what a client wishes (`watcher`), what is shared between
//! watchers (`event`, `event_ring`), who wants a key (`group`), what waits for a
//! client (`queue`), who moves it all (`worker`, `catch_up`), the two ends
//! (`hub`, `stream`). Nothing here knows gRPC.

mod config;
mod history;
mod response;
mod watcher;

mod event;
mod event_ring;
mod fragment;
mod group;
mod piece;
mod transfer;

mod account;
mod eviction;
mod queue;
mod sending;

mod catch_up;
mod inbox;
mod laggards;
mod loader;
mod lookups;
mod progress;
mod touched;
mod worker;

mod hub;
mod metrics;
mod stream;

#[cfg(test)]
mod contract;
// Not `cfg(test)`: the tests of the server use it too.
#[doc(hidden)]
#[expect(clippy::unwrap_used, reason = "a failing test is its error path")]
#[cfg_attr(not(test), expect(dead_code, reason = "they use only a part"))]
pub mod testing;
#[cfg(test)]
mod tests;

pub use config::Config;
pub use history::{Changes, ChangesLimits, History, HistoryError};
pub use hub::Hub;
pub use inbox::Published;
pub use metrics::MetricsSnapshot;
pub use response::{Body, Refusal, Response, StreamError};
pub use stream::WatchStream;
pub use watcher::Create;
