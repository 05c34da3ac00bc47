//! Follows a running etcd or Quoin, and takes its writes over.
//!
//! The phase is replicated (`quoin_state::moving`). In each term the leader runs sessions (`lead`):
//! `inbound` copies the source, and after a cut `outbound` guards the old one. The operator's
//! `verbs` run beside them. Every member decides in `forward` where a client's call goes. This
//! crate opens no socket: it reaches the `source` through [`Dial`]. Reasons:
//! docs/decisions/0009-live-move.md.
//!
//! Apply refuses clients' writes unless the phase is open (`apply/moving`), and lease expiry and
//! automatic compaction pause (`Phases` in `replica/terms`).
//!
//! 1. The leader's session (`lead`) opens a stream of the source's changes (`source/spool`): a
//!    watch of an etcd, or a Quoin's `feed`. It commits a snapshot's records (`inbound/seed`), and
//!    then the stream. It polls an etcd for leases and users (`inbound/polls`).
//! 2. Each member sends its clients' writes to etcd, and waits for their revisions in its own log
//!    (`forward`).
//! 3. `verbs/cut` commits the intent, fences and drains the source, and commits `Open`.
//! 4. `outbound/guard` keeps etcd fenced. For a rollback, `outbound/mirror` replays the later
//!    revisions there.

mod error;
mod users;

mod source;
mod tail;

mod hashes;
mod likeness;
mod member;
mod notes;
mod question;
mod rival;
mod session;
mod spent;
mod writer;

mod inbound;
mod outbound;
mod redials;
mod release;
mod verbs;

mod feed;
mod forward;
mod lead;
mod mover;
mod status;
mod vigil;

pub use error::{Error, Refusal};
pub use forward::Forwarder;
pub use mover::Mover;
pub use source::{
    CLIENT_VERSION, Call, Congestion, DELIVERY_TIMEOUT, Dial, MESSAGE_BYTES_MAX, Opaque,
    PROMOTION_KEY, Replies, Source, Wire, WireError,
};
pub use writer::is_question;
