//! Reads this cluster's changes for a standby.
//!
//! A history pin keeps the unread records through compactions, within the limit that holds for
//! slow readers (`apply/pin_limit`). The first pass ends with whole tables of leases and users, so
//! a receiver needs to remember only its revision.

use std::{ops::ControlFlow, sync::Arc};

use bytes::Bytes;
use prost::Message;
use quoin_base::blocking;
use quoin_store::mvcc::change_set::{Change, Position};
use quoin_store::mvcc::{Feed, HistoryPin, Store};

use crate::error::{Error, Result};
use crate::source::MESSAGE_BYTES_MAX;
use crate::users::Users;

/// Some 30,000 changes of leases. A reader that falls behind more gets whole tables again.
const JOURNAL_BYTES: usize = 4 << 20;

/// A place in the history. A clone reads the same changes again.
#[derive(Clone, Debug)]
pub(crate) struct Tail {
    store: Store,
    /// Keeps the records after `pass`, or after `position` between two passes.
    pin: HistoryPin,
    position: Position,
    /// The unfinished pass, and the position of its view.
    pass: Option<(Arc<Feed>, Position)>,
    /// The changes read so far include the state at this log index; 0 during the first pass.
    pub(crate) index: u64,
    /// Set if the last read began a pass whose users come only behind its records.
    pub(crate) users: Option<Users>,
}

impl Tail {
    /// The changes after a revision, or after the current one.
    pub(crate) fn open(store: &Store, after: Option<i64>) -> Result<Self> {
        let view = store.read();
        let after = after.unwrap_or(view.revision());
        if !(view.compact_revision().max(1)..=view.revision()).contains(&after) {
            return Err(Error::Compacted(after));
        }
        Ok(Self {
            store: store.clone(),
            pin: view.pin(),
            position: Position::of_revision(after),
            pass: None,
            index: 0,
            users: None,
        })
    }

    pub(crate) fn revision(&self) -> i64 {
        self.position.revision
    }

    /// The next whole positions, up to about `bytes_max`, and the place after them.
    pub(crate) async fn next(&self, bytes_max: usize) -> Result<(Vec<Change>, Self)> {
        let mut tail = self.clone();
        blocking::spawn(move || Ok((tail.read(bytes_max)?, tail))).await?
    }

    fn read(&mut self, bytes_max: usize) -> Result<Vec<Change>> {
        self.users = None;
        let (feed, end) = self.pass.take().map_or_else(|| self.begin_pass(), Ok)?;
        let before = self.position;
        let (mut changes, mut bytes, mut is_cut) = (Vec::new(), 0, false);
        feed.read(self.position, &mut |change| {
            is_cut = bytes > bytes_max && change.position != self.position;
            if is_cut || bytes > MESSAGE_BYTES_MAX {
                return ControlFlow::Break(());
            }
            (self.position, bytes) = (change.position, bytes + change.encoded_len());
            changes.push(change.clone());
            ControlFlow::Continue(())
        })?;
        if bytes > MESSAGE_BYTES_MAX {
            return Err(Error::TooLarge(self.position.revision));
        }
        match is_cut {
            true => self.pass = Some((feed, end)),
            false => (self.position, self.index) = (end, end.index),
        }
        // A receiver remembers only its revision, so a change out of order would be lost.
        debug_assert!(changes.is_sorted_by_key(|change| change.position.revision));
        debug_assert!((before.revision..=end.revision).contains(&self.position.revision));
        debug_assert!(!is_cut || !changes.is_empty(), "a pass would never end");
        Ok(changes)
    }

    fn begin_pass(&mut self) -> Result<(Arc<Feed>, Position)> {
        if self.store.journal().is_none() {
            self.store.start_journal(JOURNAL_BYTES);
        }
        let view = match self.pin.view(&self.store) {
            Some(view) => view,
            None => Some(self.store.read())
                .filter(|view| view.compact_revision() <= self.revision())
                .ok_or(Error::Compacted(self.revision()))?,
        };
        let journal = self.store.journal().filter(|_| self.index > 0);
        let feed = Feed::pinned(journal, &view, self.position)?;
        if !feed.has_row_history() && feed.end().revision > self.revision() {
            self.users = Some(Users::of(view.backend()));
        }
        self.pin = view.pin();
        Ok((Arc::new(feed), view.position()))
    }
}

/// The smallest range around the `deleted` keys, if they are in order and none is `None`.
pub(crate) fn range_around<'a>(
    deleted: impl DoubleEndedIterator<Item = Option<&'a [u8]>> + Clone,
) -> Option<(Bytes, Bytes)> {
    let (first, last) = (deleted.clone().next()??, deleted.clone().next_back()??);
    (deleted.is_sorted_by(|one, next| one < next))
        .then(|| (Bytes::copy_from_slice(first), [last, &[0]].concat().into()))
}
