//! Work on data directories while no member runs on them.
//!
//! A member that is not founded empty is made here: [`NewDirectory`] writes a
//! data directory from a snapshot stream, in such a way that a crash leaves
//! either all of it or nothing. What a lost cluster left is looked at without
//! changing it: [`Plan`] says what each directory holds, which is the freshest and
//! whether anything acknowledged can be missing, and makes a new cluster of it.
//! [`EtcdPlan`] does the same for what an etcd cluster left, and [`adopt_etcd_data`] converts
//! one etcd's directory in place. Used by `quoinctl` and `main`; everything blocks.
//!
//! Restore, import and recovery make a directory with a state from a snapshot stream, and a log
//! that begins after it (`directory`). Recovery reads the old directories without changing them
//! (`plan`): it reads each log up to any damage (`wal::Examination`), applies it to a copy of the
//! state, and derives from the quorum size which writes can be missing (`verdict`, whose one rule
//! serves import and adoption too). Every working copy is an `scratch`: private, sealed, and
//! removed on a signal too (`unfinished`).
//!
//! `adopt` converts an etcd's directory before the member starts; renaming etcd's `member` is the
//! commit point. `etcd_replay` applies the tail of etcd's log (`etcd_file/log`) with the members'
//! applier, and `etcd_plan` picks the freshest of several sources. `etcd_file/history` derives
//! etcd's voters from its Raft snapshot and log.

mod adopt;
pub mod archive;
mod bump;
mod directory;
mod directory_lock;
mod dispute;
mod error;
mod etcd;
mod etcd_agreement;
mod etcd_member;
mod etcd_plan;
mod etcd_refusal;
mod etcd_replay;
mod etcd_request;
mod export;
mod fork;
mod founder;
pub mod identity;
pub mod identity_error;
pub mod pairing;
mod place;
mod plan;
mod progress;
mod recover;
pub mod redundancy;
mod replay;
mod restarted;
mod scratch;
mod set_aside;
mod state;
mod survivor;
mod unfinished;
mod upkeep;
mod verdict;

pub use adopt::adopt_etcd_data;
pub use bump::bump_in_place;
pub use directory::NewDirectory;
pub use error::OfflineError;
pub use etcd::{EtcdError, EtcdSource, HashCheck, etcd_file_status};
pub use etcd_plan::EtcdPlan;
pub use export::StateExport;
pub use founder::Founder;
pub use place::discard_log_made_for;
pub use plan::{Plan, Source};
pub use progress::{Progress, Told};
pub use recover::Recovery;
pub use restarted::Restarted;
pub use set_aside::{set_aside_in, set_aside_log_of};
pub use survivor::{Position, Report};
pub use unfinished::{Unfinished, discard_unfinished_on_signal};
pub use upkeep::{defragment_directory, etcd_file_hash};
pub use verdict::{Electorate, Verdict};

pub use quoin_store::encryption::{BackupWriter, KeyFile, create_key_file, rotate_key_file};
pub use quoin_store::etcd_file::{
    Changes, EtcdFile, ExportError, FileStatus, Import, ImportError, WalCheck,
};
pub use quoin_store::mvcc::HashKv;

#[cfg(test)]
mod etcd_tests;
#[cfg(test)]
mod tests;
