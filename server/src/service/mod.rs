//! The gRPC services: decode, check, hand down, shape the reply.
//!
//! `router` admits a `Call` by its row in `methods` and passes it to one of the `handlers`, which
//! work on the `member` and may ask the `leader`. `grpc` reads requests and writes replies,
//! `observers` report each call, and `status` has every error that a client can see.

mod call;
pub(crate) mod grpc;
mod handlers;
mod leader;
mod loopback;
mod member;
mod methods;
mod notes;
mod observers;
mod offload;
mod peer_calls;
mod router;
pub(crate) mod status;

pub(crate) use call::Call;
pub(crate) use grpc::meter::{Buffered, Meter};
pub(crate) use handlers::auth::AuthService;
pub(crate) use handlers::enrolment::EnrolmentService;
pub(crate) use handlers::quoin::Top;
pub(crate) use handlers::repair::RepairService;
pub(crate) use handlers::snapshot::SNAPSHOTS_MAX;
pub(crate) use handlers::validate::peer_urls as valid_peer_urls;
pub(crate) use leader::calls::{LeaderCall, LeaderCalls};
pub(crate) use leader::enrolment_call;
pub(crate) use leader::reconfigurer::Reconfigurer;
pub use loopback::Loopback;
pub(crate) use member::context::{Context, RequestLimits};
pub(crate) use member::header::HeaderSource;
pub(crate) use member::lease_id::LeaseIds;
pub use methods::{METHODS, Method};
pub(crate) use observers::sinks::Observers;
pub(crate) use observers::slow::SlowLog;
pub(crate) use peer_calls::{PeerCalls, PeerHandlers};
pub(crate) use router::Router;
