//! The version of a state, in its meta row and in the manifest of its snapshot stream.
//!
//! These versions have one layout. A state gets the lowest one that keeps out the releases which
//! would ignore one of its rows.

/// What a release must know to open a state. 1 had no digest, and 4 marks a sealed meta row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[repr(u32)]
pub(crate) enum StateVersion {
    #[default]
    Plain = 2,
    /// The state has `AUTH_ENFORCED_ROW`.
    Auth = 3,
    /// The state has `MOVE_ROW`.
    Move = 5,
    /// The state has `LEVEL_ROW`.
    Epochs = 6,
    /// That row has `BLOCK_FILE_LEVEL`.
    BlockFile = 7,
}

impl StateVersion {
    pub(crate) const LATEST: u32 = Self::BlockFile as u32;

    pub(crate) fn from_number(number: u32) -> Option<Self> {
        let all = [
            Self::Plain,
            Self::Auth,
            Self::Move,
            Self::Epochs,
            Self::BlockFile,
        ];
        all.into_iter().find(|version| *version as u32 == number)
    }
}
