//! Whether the leader that openraft names is still in contact.
//!
//! openraft goes on naming the leader of the last term it saw while pre-votes
//! fail, and a leader goes on leading without its followers. A member that is
//! cut off must say that it knows no leader: clients ask for it, and leases
//! must not be judged by a leader that was replaced. So a leader counts only
//! if it was heard of within an election timeout, and this member itself only
//! if a quorum answered it within that time.
//!
//! A follower also loses contact when the leader's process is gone: see
//! [`crate::leadership::election`].

use std::time::Duration;

use openraft::type_config::TypeConfigExt;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::protocol::types::TypeConfig;

/// Looks per election timeout at whether contact was lost.
const LOOKS_PER_TIMEOUT: u32 = 4;

/// A member and when it was heard of in its role as leader.
type Heard = (u64, Instant);

/// Contact to the leader; written and read on the raft thread.
#[derive(Debug)]
pub(crate) struct Contact {
    silence_max: Duration,
    heard: Mutex<Option<Heard>>,
    /// The leader before the one in `heard`.
    previous: Mutex<Option<Heard>>,
    /// The member in `heard`, if one of its connections has closed since its last message.
    closed: watch::Sender<Option<u64>>,
    /// What was in `heard` when a dial to that leader failed.
    lost: Mutex<Option<Heard>>,
    /// Notified like `news`, for the election timer.
    regained: Notify,
    /// The term that this member was last seen to lead, and since when.
    led: Mutex<Option<(u64, Instant)>>,
    /// Told when a member is heard of that was not the last time.
    pub(crate) news: Notify,
}

impl Contact {
    pub(crate) fn new(silence_max: Duration) -> Self {
        Self {
            silence_max,
            heard: Mutex::new(None),
            previous: Mutex::new(None),
            closed: watch::Sender::new(None),
            lost: Mutex::new(None),
            regained: Notify::new(),
            led: Mutex::new(None),
            news: Notify::new(),
        }
    }

    /// A member acted as leader: it sent entries or a heartbeat.
    pub(crate) fn note(&self, member: u64) {
        let known = self.is_recent(member);
        let before = self.heard.lock().replace((member, Instant::now()));
        if before.is_some_and(|(who, _)| who != member) {
            *self.previous.lock() = before;
        }
        self.closed
            .send_if_modified(|closed| closed.take().is_some());
        if !known {
            *self.lost.lock() = None;
            self.regained.notify_one();
            self.news.notify_one();
        }
    }

    /// A connection has closed on which `member` had acted as leader.
    pub(crate) fn note_closed(&self, member: u64) {
        if self.is_recent(member) {
            self.closed.send_replace(Some(member));
        }
    }

    /// Resolves to the leader while a connection from it is closed and nothing has come since.
    pub(crate) async fn disconnected(&self) -> u64 {
        let mut closed = self.closed.subscribe();
        loop {
            let member = *closed.borrow_and_update();
            if let Some(member) = member.filter(|member| self.is_recent(*member)) {
                return member;
            }
            // The sender lives in `self`.
            let _ = closed.changed().await;
        }
    }

    /// Ends the contact to `member`, unless a message from it has come since its connection closed.
    pub(crate) fn lose(&self, member: u64) -> bool {
        let is_lost = *self.closed.borrow() == Some(member);
        if is_lost {
            let heard = self.heard.lock().take();
            *self.lost.lock() = heard;
            self.news.notify_one();
        }
        is_lost
    }

    /// The leader that was given up by [`Self::lose`], until it would count as silent anyway.
    pub(crate) fn lost(&self) -> Option<u64> {
        let (member, at) = (*self.lost.lock())?;
        self.is_fresh(at).then_some(member)
    }

    /// The member that has acted as leader not long ago.
    pub(crate) fn leader(&self) -> Option<u64> {
        let (member, at) = (*self.heard.lock())?;
        self.is_fresh(at).then_some(member)
    }

    /// Resolves when there is such a member.
    pub(crate) async fn regained(&self) {
        while self.leader().is_none() {
            self.regained.notified().await;
        }
    }

    /// When `member`, a recent leader, will have been silent for an election timeout.
    pub(crate) fn silent_at(&self, member: u64) -> Instant {
        let leaders = [*self.heard.lock(), *self.previous.lock()];
        let last = leaders.into_iter().flatten().find(|(id, _)| *id == member);
        last.map_or_else(Instant::now, |(_, at)| at + self.silence_max)
    }

    /// The member was heard of in its role as leader not long ago.
    pub(crate) fn is_recent(&self, member: u64) -> bool {
        self.leader() == Some(member)
    }

    /// A quorum answered this member, the leader of `term`, not long ago. To a new leader its
    /// votes are answers; they count once, or one that is cut off then would come and go.
    pub(crate) fn is_followed(&self, term: u64, answered: Option<Instant>) -> bool {
        let mut led = self.led.lock();
        let known = led.filter(|(last, _)| *last == term);
        let (_, since) = *led.insert(known.unwrap_or_else(|| (term, Instant::now())));
        self.is_fresh(answered.unwrap_or(since))
    }

    /// A time so close that nobody can have been replaced since.
    fn is_fresh(&self, at: Instant) -> bool {
        Instant::now() < at + self.silence_max
    }

    /// Waits until it is worth while to look again.
    pub(crate) async fn changed(&self) {
        let look = TypeConfig::sleep(self.silence_max / LOOKS_PER_TIMEOUT);
        tokio::select! {
            () = look => {}
            () = self.news.notified() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_member_heard_of_last_counts() {
        let contact = Contact::new(Duration::from_secs(60));
        assert!(!contact.is_recent(1));
        contact.note(1);
        assert!(contact.is_recent(1));
        contact.note(2);
        assert!(contact.is_recent(2) && !contact.is_recent(1));
        let silent = Contact::new(Duration::ZERO);
        silent.note(1);
        assert!(!silent.is_recent(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_nobody_ever_answered_is_none_for_good_after_a_while() {
        let contact = Contact::new(Duration::from_secs(1));
        assert!((0..3).all(|_| contact.is_followed(4, None)));
        TypeConfig::sleep(Duration::from_secs(2)).await;
        assert!((0..3).all(|_| !contact.is_followed(4, None)));
        assert!(contact.is_followed(4, Some(Instant::now())));
        assert!(contact.is_followed(5, None));
    }
}
