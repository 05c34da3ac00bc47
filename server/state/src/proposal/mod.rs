//! The way of a request into the replicated log and of its outcome back.
//!
//! [`Proposer`] takes commands, packs all that wait into one Raft entry
//! ([`frame`]), and hands the entry to Raft. Whichever member applies the
//! entry passes the outcomes of its own batches to the [`Registry`], which
//! wakes the requests that wait. [`ReadGate`] is the counterpart for
//! linearizable reads: one read-index round for all that wait.
//!
//! Replies travel by registry, not through Raft's own response, because a
//! follower answers its own clients after its own apply, as etcd does.

pub(crate) mod applied;
mod coalescing;
mod envelope;
mod fair_queue;
pub mod frame;
mod lost;
pub mod nesting;
pub(crate) mod outcome;
pub(crate) mod proposer;
pub(crate) mod read_gate;
mod reads;
pub(crate) mod registry;
pub mod stages;
mod window;

pub use applied::Applied;
pub use coalescing::Coalescing;
pub(crate) use envelope::ForeignChanges;
pub use envelope::{
    CHANGES_MESSAGE_BYTES_MAX, Envelope, REVERT_BYTES_MAX, REVERT_KEYS_MAX,
    REVERT_MESSAGE_BYTES_MAX,
};
pub use lost::failing_lost_entries;
pub use outcome::{ApplyError, Outcome, Reply};
pub use proposer::{LeaderView, Limits, ProposalError, ProposeFn, Proposer, Refusal};
pub use read_gate::{ReadError, ReadGate, ReadIndexFn};
pub use reads::{KeysReply, PairsField, ReadList, Reads};
pub use registry::Registry;
pub use stages::{Passage, RequestStages, Times};
pub use window::DelayFn;
