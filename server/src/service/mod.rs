//! The gRPC services: decode, check, hand down, shape the reply.
//!
//! One file per service of the API. `Router` admits a call by its row in
//! `methods` and hands the handler a `Call`; `status` has every error a client can see,
//! `validate` what is wrong with a request before anything is done, `Context` what services
//! stand on.

mod accounting;
mod audit;
mod auth;
mod authorization;
mod beside;
mod call;
mod cluster;
mod compression;
mod concurrency;
mod context;
pub(crate) mod deadline;
mod downgrade;
mod features;
mod header;
mod health;
mod inline_time;
mod keys_reply;
mod kv;
mod leader_calls;
mod lease;
mod lease_id;
mod lease_lists;
mod loopback;
mod maintenance;
mod meter;
mod methods;
mod notes;
mod observation;
mod pieces;
mod quoin;
mod quota;
mod range_stream;
mod reconfigure_call;
mod reconfigurer;
mod repair;
mod reply;
mod request_body;
mod router;
mod sinks;
mod slow;
mod snapshot;
pub(crate) mod status;
mod streaming;
mod subject;
mod unary;
mod validate;
mod watch;

pub(crate) use call::Call;
pub(crate) use context::{Context, RequestLimits};
pub(crate) use header::HeaderSource;
pub(crate) use leader_calls::{LeaderCall, LeaderCalls};
pub(crate) use lease_id::LeaseIds;
pub use loopback::Loopback;
pub(crate) use meter::{Buffered, Meter};
pub use methods::{METHODS, Method};
pub(crate) use quoin::{PeerCalls, Top};
pub(crate) use reconfigurer::Reconfigurer;
pub(crate) use router::Router;
pub(crate) use sinks::Observers;
pub(crate) use slow::SlowLog;
pub(crate) use snapshot::SNAPSHOTS_MAX;
