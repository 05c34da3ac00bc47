//! Why an operation on a timeline failed.

use std::io;

use quoin_store::{etcd_file::ExportError, mvcc::FeedError};

/// A failure to list, read or write a timeline.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The directory or bucket failed.
    #[error("cannot {operation} {name}")]
    Storage {
        /// The operation, as a verb.
        operation: &'static str,
        /// The object or folder.
        name: String,
        /// The storage's answer.
        source: io::Error,
    },
    /// A later release wrote the timeline.
    #[error("timeline {timeline} has format {format}; use a later release of Quoin")]
    Format {
        /// The timeline's id.
        timeline: String,
        /// The format that its head names.
        format: u64,
    },
    /// The member's changes cannot be read.
    #[error(transparent)]
    Feed(#[from] FeedError),
    /// The member's state cannot be read.
    #[error(transparent)]
    Export(#[from] ExportError),
}

impl Error {
    /// Wraps a failed operation of the storage; for `map_err`.
    pub fn storage(operation: &'static str, name: &str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Storage {
            operation,
            name: name.to_owned(),
            source,
        }
    }
}
