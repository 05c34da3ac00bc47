//! Follows a running etcd or Quoin, and takes its writes over.
//!
//! The phase is replicated (`quoin_state::moving`). In each term the leader runs sessions (`lead`):
//! `inbound` copies the source, and after a cut `outbound` guards the old one. The operator's
//! `verbs` run beside them. Every member decides in `forward` where a client's call goes. This
//! crate opens no socket: it reaches the `source` through [`Dial`]. Reasons:
//! docs/decisions/0009-live-move.md.

mod error;
mod source;
mod tail;

mod member;
mod session;

mod inbound;
mod outbound;
mod verbs;

mod feed;
mod forward;
mod lead;
mod mover;
mod status;

pub use error::{Error, Refusal};
pub use forward::Forwarder;
pub use mover::Mover;
pub use source::{
    CLIENT_VERSION, Call, Dial, MESSAGE_BYTES_MAX, Opaque, Replies, Source, Wire, WireError,
};
