//! Reads a continuous backup: the spans that it covers, and the state at any point of them.
//!
//! A [`Catalog`] is the listing of one timeline, and [`choose`] picks among an archive's. A
//! [`Reader`] fetches and checks objects. A [`Past`] is a base with the segments up to a
//! [`Target`]; it becomes a snapshot file in a few sequential passes, without a store.

mod catalog;
mod choice;
mod error;
mod past;
mod reader;
mod route;
mod rows;

pub use catalog::{Catalog, Span};
pub use choice::{Target, choose};
pub use error::{ArchiveError, Fault};
pub use past::Past;
pub use reader::Reader;
