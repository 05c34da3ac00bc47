//! The replicated state machine: what each committed command does.
//!
//! Everything here runs on every member, in log order, and must come to the
//! same result on all of them: no clock, no randomness, no local settings
//! except those that decide what is *answered* rather than what is *done*.
//! One Raft entry is one [`quoin_store::mvcc::WriteTransaction`]: its changes and
//! its log id become visible, and later durable, in one step.

mod applier;
mod archive;
mod authorize;
mod brief;
mod compaction;
mod epochs;
mod followed;
mod foreign;
mod kv;
mod long;
mod moving;
mod parts;
mod pin_limit;
mod query;
mod revert;
mod snapshot;
mod staged;
mod state;
mod tally;
mod txn;
mod writes;

pub use applier::Applier;
pub use brief::{Brief, Key};
pub use compaction::{CompactionWatch, HoldPressure, Pace, run_compactions};
pub use foreign::PLACEHOLDER_TTL;
pub use long::{LONG_READ_KEYS_COUNT, is_long_range, is_long_txn};
pub use parts::Parts;
pub use pin_limit::PinLimit;
pub use query::range_query;
pub use snapshot::SmallStateError;
pub use snapshot::applied;
pub use state::State;
pub use tally::Tally;
pub use txn::{branches_at, read_only_txn};

#[cfg(test)]
mod tests;
