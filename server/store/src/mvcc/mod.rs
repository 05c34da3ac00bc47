//! Multi-version keys: the rules of revisions over a backend of records.
//!
//! Every request that changes anything gets the next main revision, and every
//! version stays readable until compaction. The index (in memory) says which
//! record answers a read; records (in the backend) are encoded pairs, passed on
//! without being decoded. This module returns events; it never calls watch or
//! lease. It knows no clock, no task and no network: same calls, same state.
//!
//! Entry points: [`Store`], [`ReadTransaction`], [`WriteTransaction`].
//!
//! A start scans the key rows with read-ahead (`backend/engine/read_ahead`), and then sorts and
//! merges them into the index on several threads (`index_builder`). A compaction enters only the
//! subtrees that can lose a change, and combines its hash from kept checksums (`live_checksums`). A
//! large delete's tombstones stay packed until the checkpoint (`backend/view/tombstone_run`).

pub mod change_set;
mod error;
mod event;
mod key_info;
pub mod lineage;
pub mod record;

mod generation;
mod history;
mod index_builder;
mod key_index;
mod key_sort;
mod key_tree;
mod sorted_keys;
mod sorted_run;
mod tree_index;
mod undo;

mod changes;
mod compaction;
mod compaction_hash;
mod count;
mod crc;
mod epoch;
mod feed;
mod hash;
mod hold;
mod journal;
mod kept;
mod listing;
mod live_checksums;
mod parallel;
mod past;
mod range;
mod read_transaction;
mod scan;
mod sort;
mod store;
mod write_transaction;

#[cfg(test)]
mod tests;

pub use changes::{Changes, ChangesQuery};
pub use compaction::{CompactionProgress, compacted_row};
pub use error::Error;
pub use event::{Commit, Event, EventKind, REVISION_EVENTS_MAX};
pub use feed::{Feed, FeedError};
pub use hash::HashKv;
pub use journal::Journal;
pub(crate) use kept::KeptHistory;
pub use key_info::KeyInfo;
pub use listing::VisitEntry;
pub use past::Difference;
pub use range::{RangeQuery, RangeResult, RevisionFilter, SortOrder, SortTarget};
pub use read_transaction::ReadTransaction;
pub use scan::{HistoryPin, Scan, Totals};
pub use store::Store;
pub use write_transaction::{Deleted, Previous, WriteTransaction};
