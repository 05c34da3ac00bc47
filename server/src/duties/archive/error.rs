//! Why a round of the archive failed. The leader logs it and tries again.

use quoin_state::proposal::{ProposalError, ReadError};
use quoin_store::encryption;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Archive(#[from] quoin_archive::Error),
    #[error(transparent)]
    Key(#[from] encryption::Error),
    #[error("cannot commit the archive's progress")]
    Proposal(#[from] ProposalError),
    #[error("cannot confirm the leadership")]
    Barrier(#[from] ReadError),
    #[error("member {0:x} runs a release without the archive; upgrade it")]
    Outdated(u64),
    #[error("the segments before the base could not be uploaded")]
    Interrupted,
    #[error("the storage lists objects in a timeline that has just begun")]
    ForeignObjects,
    #[error("cannot start a thread")]
    Thread,
}
