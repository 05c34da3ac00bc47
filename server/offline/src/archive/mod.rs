//! Reads a continuous backup: the spans that it covers, and the state at any point of them.
//!
//! A [`Catalog`] is the listing of one timeline, and [`choose`] picks among an archive's. A
//! [`Reader`] fetches and checks objects. A [`Past`] is a base with the segments up to a
//! [`Target`]; it becomes a snapshot file in a few sequential passes, without a store.

mod catalog;
mod choice;
mod claim;
mod descent;
mod error;
mod founding;
mod inheritance;
mod latecomers;
mod moment;
mod pairs;
mod past;
mod probe;
mod reader;
mod replica;
mod role;
mod route;
mod rows;
mod seen;
mod source;
mod standby;
mod succession;
mod verify;
mod versions;

pub use catalog::{Catalog, Span};
pub use choice::{Target, choose, is_own_time};
pub use descent::{Sequel, are_related, view_from};
pub use error::{ArchiveError, Fault};
pub(crate) use founding::PROMOTION_BUMP_MAX;
pub use founding::{FoundingError, History, REVISION_BUMP};
pub use inheritance::{Inheritance, Wanted};
pub use latecomers::{LateObjects, Latecomer, Succession, is_unknown_predecessor, latecomers_of};
pub use past::Past;
pub use probe::{Probed, probe};
pub use quoin_store::mvcc::change_set::Position;
pub use reader::Reader;
pub use role::Role;
pub use seen::Seen;
pub use succession::{bequeath, owner_of, owner_to_replace};
pub use verify::{Verified, verify};
pub use versions::Versions;

#[cfg(test)]
mod tests;
