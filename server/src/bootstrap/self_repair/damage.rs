//! Tells damaged files from the other causes of a failed start, which a new copy would not cure.

use std::io::ErrorKind;

use quoin_base::config::ServerConfig;
use quoin_offline::{identity, identity_error::IdentityError, pairing};
use quoin_state::{agreement::QuarantineError, apply::SmallStateError};
use quoin_store::mvcc;
use serde::{Deserialize, Serialize};

use crate::bootstrap::start_error::StartError;

/// What was damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Cause {
    Log,
    State,
    /// The small files that tie the other two to a member.
    Identity,
}

impl Cause {
    pub(super) const NAMED: [(Self, &str); 3] = [
        (Self::Log, "log"),
        (Self::State, "state"),
        (Self::Identity, "identity"),
    ];

    pub(crate) fn of(config: &ServerConfig, error: &StartError) -> Option<Self> {
        use quoin_raft::Error::{Corrupt, Wal};
        // Two volumes that do not fit each other are more often a wrong mount.
        let has_one_volume = config.wal_directory == config.member_directory().join("wal");
        match error {
            StartError::Raft(Wal(quoin_raft::WalError::Corruption { .. })) => Some(Self::Log),
            StartError::Raft(Corrupt { what: "log", .. }) if has_one_volume => Some(Self::Log),
            // Any other directory without a log is more often a missing mount.
            StartError::LogMissing { .. } => {
                pairing::is_own_directory(&config.member_directory(), &config.wal_directory)
                    .then_some(Self::Log)
            }
            StartError::Raft(Corrupt { what: "state", .. })
            | StartError::Quarantine(QuarantineError::Damaged { .. }) => Some(Self::State),
            StartError::Backend(error)
            | StartError::Store(mvcc::Error::Backend(error))
            | StartError::SmallState(SmallStateError::Store(mvcc::Error::Backend(error))) => {
                error.is_proven_damage().then_some(Self::State)
            }
            StartError::Identity(IdentityError::Damaged { .. }) => Some(Self::Identity),
            StartError::Encryption(error) => error.is_damaged_keyring().then_some(Self::Identity),
            StartError::Pairing(error) if error.kind() == ErrorKind::InvalidData => {
                has_one_volume.then_some(Self::Identity)
            }
            _ => None,
        }
    }
}

/// For a directory without an identity. If it has run with the log beside it, both volumes are
/// there, and the file was lost.
pub(crate) fn check_never_ran(config: &ServerConfig) -> Result<(), IdentityError> {
    let member = config.member_directory();
    if config.extended().repairs_itself && pairing::is_own_directory(&member, &config.wal_directory)
    {
        return Err(IdentityError::Damaged {
            path: member.join(identity::FILE_NAME).display().to_string(),
            reason: "the file is missing".to_owned(),
        });
    }
    Ok(())
}
