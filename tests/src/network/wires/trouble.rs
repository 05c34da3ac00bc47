//! What can be wrong with a wire, in one direction at a time.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Who says something, or hears it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// Everybody who is no member.
    Clients,
    /// The member at this position.
    Member(usize),
}

/// What the first one says to the second one.
pub type Way = (End, End);

/// One kind of trouble.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Trouble {
    /// Nothing arrives until it is over, as if packets were lost and sent again.
    /// Whoever dials meanwhile hears nothing either.
    Hold,
    /// Connections that the way's first end dials are closed, open ones included. Those that
    /// the second end dials carry bytes in both directions.
    Refuse,
    /// All arrives, later.
    Line(Line),
    /// Of a piece only a part arrives, and the connection ends. In percent of all
    /// pieces.
    Cut(u32),
    /// A bit of a piece is another one. In percent of all pieces.
    Flip(u32),
    /// A piece does not arrive, and the connection ends: what was asked has been
    /// done, and nobody is told. In percent of all pieces.
    Swallow(u32),
    /// So many percent of each piece, from its end, are discarded, and the connection stays
    /// open. At 100 that is whole frames as a rule.
    Discard(u32),
}

/// A line that is long, bad, or narrow.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Line {
    /// Later by at least so much.
    pub delay: Duration,
    /// And by up to so much more.
    pub jitter: Duration,
    /// Pieces in a hundred that are lost. They are sent again after
    /// [`RETRANSMISSION`], and what comes behind them waits.
    pub loss_percent: u32,
    /// Bytes in a second.
    pub rate: Option<u64>,
}

/// TCP's shortest time until it sends again, on Linux.
pub const RETRANSMISSION: Duration = Duration::from_millis(200);

/// Trouble that has been made, until it is lifted.
#[derive(Debug)]
pub struct Laid {
    /// Of this trouble alone.
    pub(super) id: u64,
    pub(super) ways: BTreeSet<Way>,
    pub(super) trouble: Trouble,
    /// How often it was met.
    pub(super) bites: AtomicU64,
}

impl Laid {
    /// How often it did something: pieces held, delayed, flipped or lost, and
    /// connections that waited.
    #[must_use]
    pub fn bites(&self) -> u64 {
        self.bites.load(Ordering::Relaxed)
    }

    pub(super) fn bite(&self) {
        self.bites.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn holds(&self, way: Way) -> bool {
        self.trouble == Trouble::Hold && self.ways.contains(&way)
    }
}

impl Line {
    /// When a piece of this length arrives that is sent at once, with the first
    /// moment at which the line is free again in `free_after`.
    pub(super) fn takes(&self, bytes: usize, free_after: &mut Duration) -> Duration {
        let mut takes = self.delay;
        if !self.jitter.is_zero() {
            takes += self.jitter.mul_f64(rand::random_range(0.0..1.0));
        }
        let mut again = RETRANSMISSION;
        // Four losses in a row are rare enough to be the end of it.
        for _ in 0..4 {
            if !chance(self.loss_percent) {
                break;
            }
            takes += again;
            again *= 2;
        }
        if let Some(rate) = self.rate {
            let seconds = bytes as f64 / rate.max(1) as f64;
            *free_after += Duration::from_secs_f64(seconds);
            takes += *free_after;
        }
        takes
    }
}

/// True in so many of a hundred cases.
pub(super) fn chance(percent: u32) -> bool {
    percent > 0 && rand::random_range(0..100) < percent
}
