//! Why a round of the archive failed. The leader logs it and tries again.

use quoin_state::proposal::{ProposalError, ReadError};

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Archive(#[from] quoin_archive::Error),
    #[error(transparent)]
    Unusable(#[from] quoin_archive::Unusable),
    #[error(transparent)]
    Restore(#[from] Box<quoin_offline::archive::ArchiveError>),
    #[error("the storage lacks objects that this cluster has uploaded")]
    Lost,
    #[error("an unattended restore would not choose this cluster's timeline")]
    NotChosen,
    #[error("cannot commit the archive's progress")]
    Proposal(#[from] ProposalError),
    #[error("cannot confirm the leadership")]
    Barrier(#[from] ReadError),
    #[error("member {0:x} runs a release without the archive; upgrade it")]
    Outdated(u64),
    #[error("the segments before the base could not be uploaded")]
    Interrupted,
    #[error("the timeline has ended meanwhile")]
    Ended,
    #[error("another process has changed the archive's owner meanwhile")]
    OwnerChanged,
    #[error("cannot start a thread")]
    Thread,
}
