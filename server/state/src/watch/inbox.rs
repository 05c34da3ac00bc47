//! What apply has published and the hub's worker has not yet taken.
//!
//! Apply must never wait, so this queue never refuses: past its bounds, or
//! where nobody watches, it forgets what it holds and remembers only up to
//! which revision. The worker sees the gap and lets every watcher read that
//! part from the store.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use quoin_base::key_range::KeyRange;
use quoin_store::mvcc::{Event, REVISION_EVENTS_MAX};

/// As [`REVISION_EVENTS_MAX`] in bytes, and the bytes that the worker takes at once.
const REVISION_BYTES_MAX: usize = 4 << 20;

/// One revision, as apply hands it to the hub.
#[derive(Debug)]
pub struct Published {
    pub(super) revision: i64,
    /// In order of the sub revision; none if they are `omitted`.
    pub(super) events: Arc<[Event]>,
    /// Memory of the above and the below.
    pub(super) bytes: usize,
    /// Of a revision too large to be kept: a range around its keys. Only the watchers of that
    /// range need to read it from the store.
    pub(super) omitted: Option<KeyRange>,
    /// When the inbox took it.
    pub(super) at: Option<Instant>,
}

impl Published {
    /// Takes the events of a revision out of `events`, unless they are too many to be kept.
    pub fn take(revision: i64, events: &mut Vec<Event>) -> Self {
        Self::omitting(revision, events).unwrap_or_else(|| {
            let events: Arc<[Event]> = events.drain(..).collect();
            Self::whole(revision, events)
        })
    }

    pub(super) fn whole(revision: i64, events: Arc<[Event]>) -> Self {
        Self {
            revision,
            bytes: memory_bytes(&events),
            events,
            omitted: None,
            at: None,
        }
    }

    /// The summary of a revision that is too large.
    fn omitting(revision: i64, events: &[Event]) -> Option<Self> {
        if events.len() <= REVISION_EVENTS_MAX && memory_bytes(events) <= REVISION_BYTES_MAX {
            return None;
        }
        let omitted = hull(events)?;
        Some(Self {
            revision,
            events: Arc::new([]),
            bytes: size_of::<Self>() + key_bytes(&omitted),
            omitted: Some(omitted),
            at: None,
        })
    }
}

impl From<(i64, Arc<[Event]>)> for Published {
    fn from((revision, events): (i64, Arc<[Event]>)) -> Self {
        Self::omitting(revision, &events).unwrap_or_else(|| Self::whole(revision, events))
    }
}

/// The smallest range around the keys of `events`.
pub(super) fn hull(events: &[Event]) -> Option<KeyRange> {
    let keys = || events.iter().map(|event| &event.key[..]);
    // Copies: a key would keep its record's arena.
    let start = Bytes::copy_from_slice(keys().min()?);
    let end = Bytes::from([keys().max()?, &[0]].concat());
    Some(KeyRange::Until { start, end })
}

/// Bytes of the keys that bound `range`.
pub(super) fn key_bytes(range: &KeyRange) -> usize {
    match range {
        KeyRange::One(key) | KeyRange::From(key) => key.len(),
        KeyRange::Until { start, end } => start.len() + end.len(),
    }
}

fn memory_bytes(events: &[Event]) -> usize {
    let of_event = |event: &Event| size_of::<Event>() + event.key.len() + event.record.len();
    events.iter().map(of_event).sum()
}

/// Published revisions without a hole, ending at `last`.
#[derive(Debug)]
pub(super) struct Inbox {
    queued: VecDeque<Published>,
    /// Memory of `queued`.
    bytes: usize,
    /// Events of `queued`. An omitted revision counts as one.
    events_count: usize,
    /// Last revision published.
    last: i64,
    /// The store was replaced since the worker last looked.
    is_restored: bool,
    /// When the oldest revision was published that an overflow has dropped since then.
    overflow: Option<Instant>,
    /// Watchers in existence. Counted here, so that a publication either sees
    /// a watcher or happens before that watcher reads the store's revision.
    listeners_count: usize,
    revisions_max: usize,
    bytes_max: usize,
}

impl Inbox {
    pub(super) fn new(last: i64, revisions_max: usize, bytes_max: usize) -> Self {
        let queued = VecDeque::new();
        Self {
            queued,
            bytes: 0,
            events_count: 0,
            last,
            is_restored: false,
            overflow: None,
            listeners_count: 0,
            revisions_max,
            bytes_max,
        }
    }

    /// Adds the next revisions; true if the worker should be woken.
    pub(super) fn publish(&mut self, commits: Vec<impl Into<Published>>) -> bool {
        let at = self.has_listeners().then(Instant::now);
        for published in commits.into_iter().map(Into::into) {
            let revision = published.revision;
            if revision <= self.last {
                // Part of a snapshot installed meanwhile.
                continue;
            }
            if revision != self.last + 1 {
                self.forget();
            }
            self.last = revision;
            if self.listeners_count == 0 {
                self.forget();
                continue;
            }
            self.bytes += published.bytes;
            self.events_count += published.events.len().max(1);
            self.queued.push_back(Published { at, ..published });
            if self.bytes > self.bytes_max || self.queued.len() > self.revisions_max {
                self.overflow = self.overflow.or(self.oldest());
                self.forget();
            }
        }
        self.listeners_count > 0
    }

    /// Everything up to `revision` exists without having been published; true
    /// if the worker should be woken.
    pub(super) fn skip_to(&mut self, revision: i64) -> bool {
        let is_news = revision > self.last;
        if is_news {
            self.forget();
            self.last = revision;
        }
        is_news && self.has_listeners()
    }

    /// The store was replaced by one at `revision`, which may be older: nothing that was
    /// published before holds any more. True if the worker should be woken.
    pub(super) fn restore(&mut self, revision: i64) -> bool {
        self.forget();
        self.last = revision;
        self.is_restored = true;
        self.has_listeners()
    }

    pub(super) fn has_listeners(&self) -> bool {
        self.listeners_count > 0
    }

    pub(super) fn add_listener(&mut self) {
        self.listeners_count += 1;
    }

    pub(super) fn remove_listener(&mut self) {
        debug_assert!(self.listeners_count > 0);
        self.listeners_count = self.listeners_count.saturating_sub(1);
        if self.listeners_count == 0 {
            self.forget();
        }
    }

    /// Takes the oldest revisions, up to the one that reaches `events_max`; also returns the
    /// revision before them, which is the last one published where none is held.
    pub(super) fn take(&mut self, events_max: usize) -> (Vec<Published>, i64) {
        let first = self.queued.front();
        let before = first.map_or(self.last, |first| first.revision - 1);
        let (mut taken, mut events_count, mut bytes) = (Vec::new(), 0, 0);
        while events_count < events_max
            && bytes < REVISION_BYTES_MAX
            && let Some(published) = self.queued.pop_front()
        {
            events_count += published.events.len().max(1);
            bytes += published.bytes;
            taken.push(published);
        }
        self.bytes -= bytes;
        self.events_count -= events_count;
        debug_assert_eq!(self.queued.is_empty(), self.events_count == 0);
        (taken, before)
    }

    /// Whether more than `count` events wait.
    pub(super) fn holds_more_than(&self, count: usize) -> bool {
        self.events_count > count
    }

    /// Whether the store was replaced since this was last asked.
    pub(super) fn take_restored(&mut self) -> bool {
        std::mem::take(&mut self.is_restored)
    }

    pub(super) fn take_overflow(&mut self) -> Option<Instant> {
        self.overflow.take()
    }

    /// Whether more than `count` events wait, or so many bytes that an overflow is near.
    pub(super) fn is_congested(&self, count: usize) -> bool {
        self.bytes > self.bytes_max / 2 || self.holds_more_than(count)
    }

    fn oldest(&self) -> Option<Instant> {
        self.queued.front()?.at
    }

    fn forget(&mut self) {
        self.queued.clear();
        (self.bytes, self.events_count) = (0, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_base::revision::Revision;
    use quoin_store::mvcc::EventKind;

    fn commit(revision: i64) -> (i64, Arc<[Event]>) {
        (revision, Arc::from([]))
    }

    fn held(inbox: &mut Inbox) -> (Vec<i64>, i64) {
        let (taken, before) = inbox.take(usize::MAX);
        let revisions: Vec<i64> = taken.iter().map(|published| published.revision).collect();
        let last = revisions.last().copied().unwrap_or(before);
        (revisions, last)
    }

    #[test]
    fn without_listeners_only_the_revision_is_kept() {
        let mut inbox = Inbox::new(1, 10, 1000);
        assert!(!inbox.publish(vec![commit(2), commit(3)]));
        assert_eq!(held(&mut inbox), (vec![], 3));
        inbox.add_listener();
        assert!(inbox.publish(vec![commit(4)]));
        inbox.remove_listener();
        assert_eq!(held(&mut inbox), (vec![], 4));
    }

    #[test]
    fn a_revision_of_very_many_events_is_left_to_the_store() {
        let mut inbox = Inbox::new(1, 10, usize::MAX);
        inbox.add_listener();
        let event = Event {
            kind: EventKind::Delete,
            key: "k".into(),
            record: Bytes::new(),
            revision: Revision::new(3, 0),
            create_revision: 0,
            version: 0,
            lease: 0,
            previous_lease: 0,
        };
        let many: Arc<[Event]> = vec![event; REVISION_EVENTS_MAX + 1].into();
        assert!(inbox.publish(vec![commit(2), (3, many), commit(4)]));
        let (taken, before) = inbox.take(usize::MAX);
        assert_eq!((taken.len(), before, taken[1].events.len()), (3, 1, 0));
        let around = KeyRange::new("k".into(), "k\0".into());
        assert_eq!(taken[1].omitted, Some(around));
    }

    #[test]
    fn what_is_held_has_no_hole_and_ends_at_the_last_one() {
        let mut inbox = Inbox::new(1, 3, 1000);
        inbox.add_listener();
        inbox.publish(vec![commit(2), commit(3)]);
        assert_eq!(held(&mut inbox), (vec![2, 3], 3));
        // A gap: what came before it is of no use.
        inbox.publish(vec![commit(4), commit(7), commit(8)]);
        assert_eq!(held(&mut inbox), (vec![7, 8], 8));
        // An overflow.
        inbox.publish((9..=13).map(commit).collect());
        assert_eq!(held(&mut inbox), (vec![13], 13));
        inbox.publish((14..=17).map(commit).collect());
        assert_eq!(held(&mut inbox), (vec![], 17));
        // A snapshot, and a late publication of what it held.
        inbox.publish(vec![commit(18)]);
        inbox.skip_to(30);
        inbox.publish(vec![commit(29), commit(31)]);
        assert_eq!(held(&mut inbox), (vec![31], 31));
    }
}
