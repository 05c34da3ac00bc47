//! Delays that all links and disks have for a whole round, whatever faults strike.

use std::time::Duration;

use clap::ValueEnum;

/// Where the members of a round are placed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Delays {
    /// Loopback and the machine's own disk.
    #[default]
    None,
    /// Round trips of 2 ms, syncs of 2 ms.
    Zones,
    /// Round trips of 60 ms, syncs of 2 ms.
    Regions,
    /// Round trips of 2 ms, syncs of 15 ms.
    SlowDisks,
}

impl Delays {
    /// The element of `choices` for a round. The seed's lowest bit is left out, because it
    /// decides the snapshot flags.
    #[must_use]
    pub fn draw(seed: u64, choices: &[Self]) -> Self {
        let position = (seed / 2).checked_rem(choices.len() as u64);
        position.map_or(Self::None, |position| choices[position as usize])
    }

    /// Added to each round trip between two members.
    #[must_use]
    pub fn round_trip(self) -> Duration {
        Duration::from_millis(match self {
            Self::None => 0,
            Self::Zones | Self::SlowDisks => 2,
            Self::Regions => 60,
        })
    }

    /// Added to each sync.
    #[must_use]
    pub fn sync(self) -> Duration {
        Duration::from_millis(match self {
            Self::None => 0,
            Self::Zones | Self::Regions => 2,
            Self::SlowDisks => 15,
        })
    }
}
