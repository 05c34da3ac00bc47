//! What a loss of power takes.

use crate::simulation::random::Random;

/// One way of losing power.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loss {
    /// What becomes of data that was not synced.
    pub(super) what: What,
    /// Bytes that are written as a whole or not at all.
    pub(super) unit_bytes: usize,
    /// What becomes of names whose directory was not synced.
    pub(super) names: What,
    /// Which of them depend on each other.
    pub(super) order: Order,
}

/// How much survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum What {
    /// Nothing: it never left the memory.
    Drop,
    /// All of it.
    Keep,
    /// Parts, at random.
    Mix,
}

/// The order in which names become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// One journal for all, of which a prefix survives, as on ext4 and XFS.
    Journal,
    /// Each directory by itself: what POSIX promises.
    ByDirectory,
}

impl Loss {
    pub(super) fn choose(random: &mut Random) -> Self {
        let what = |random: &mut Random| match random.below(8) {
            0 | 1 => What::Drop,
            2 => What::Keep,
            _ => What::Mix,
        };
        Self {
            what: what(random),
            unit_bytes: random.pick(&[512, 4096]).unwrap_or(4096),
            names: what(random),
            order: match random.chance(500) {
                true => Order::Journal,
                false => Order::ByDirectory,
            },
        }
    }
}
