//! Tells two processes with one member id apart: the member is the one at its peer URL.
//!
//! Each process draws a random id, and names it in its welcomes and introductions.

use std::collections::HashMap;

use parking_lot::Mutex;
use quoin_failpoint::planted;
use tokio::sync::watch;

/// The process id of a release that has none.
pub(super) const UNNAMED: u64 = 0;

/// What a process knows of its right to act as its member. It only rises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Presence {
    Unchecked,
    /// Nothing answers at the member's URLs, and this process has other settings than the member.
    Elsewhere,
    /// Nothing answers there, and it has the member's settings, as behind a one-way link.
    Presumed,
    /// A dial to the member's URL has reached it.
    Confirmed,
}

/// This process, and those of its peers.
pub(crate) struct Processes {
    pub(super) own: u64,
    presence: watch::Sender<Presence>,
    /// The process that answered the last dial to each member; no entry after a failed dial.
    answering: Mutex<HashMap<u64, u64>>,
}

fn ignores_clones() -> bool {
    planted!("raft-clone-unnoticed")
}

impl Processes {
    pub(crate) fn new(presence: Presence) -> Self {
        Self {
            own: rand::random::<u64>().max(UNNAMED + 1),
            presence: watch::Sender::new(if ignores_clones() {
                Presence::Confirmed
            } else {
                presence
            }),
            answering: Mutex::default(),
        }
    }

    /// Records `presence`, unless a higher one is known.
    pub(crate) fn raise(&self, presence: Presence) {
        self.presence.send_if_modified(|known| {
            let is_higher = presence > *known;
            *known = presence.max(*known);
            is_higher
        });
    }

    /// Waits until at least `least` is known.
    pub(crate) async fn presence(&self, least: Presence) -> Presence {
        let mut presence = self.presence.subscribe();
        let reached = presence.wait_for(|known| *known >= least).await;
        // The sender lives in `self`.
        reached.map_or(least, |known| *known)
    }

    pub(super) fn note_dial(&self, member: u64, answered: Option<u64>) {
        match answered {
            Some(process) => self.answering.lock().insert(member, process),
            None => self.answering.lock().remove(&member),
        };
    }

    /// Whether another process than `process` answered the last dial to `member`.
    pub(super) fn is_displaced(&self, member: u64, process: u64) -> bool {
        let answering = self.answering.lock();
        answering.get(&member).is_some_and(|it| *it != process) && !ignores_clones()
    }
}
