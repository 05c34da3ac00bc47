//! Finds the previous pairs that live watchers want of a batch, before the worker dispatches it.

use std::collections::VecDeque;
use std::sync::Arc;

use super::event::RevisionEvents;
use super::history::History;
use super::hub::Shared;
use super::worker::{BATCH_EVENTS_MAX, REVISION_VISITS_MAX};

/// Previous pairs of one batch that are looked up on the worker's own thread, if in memory.
const INLINE_LOOKUPS_MAX: usize = 128;

/// Previous pairs to look up before a batch can be dispatched.
#[derive(Debug)]
pub(super) struct Lookups(Vec<(Arc<RevisionEvents>, usize)>);

impl Lookups {
    /// The previous pairs that watchers of the batch want and that are not in memory, as far as
    /// they are found with a bounded effort. If the worker `is_backlogged`, there are none.
    pub(super) fn of(
        batch: &VecDeque<Arc<RevisionEvents>>,
        shared: &Shared,
        is_backlogged: bool,
    ) -> Self {
        let (mut lookups, mut wanted_count, mut visits) = (Vec::new(), 0, 0);
        for revision in batch {
            for (index, event) in revision.events().iter().enumerate() {
                let is_spent = wanted_count >= 2 * BATCH_EVENTS_MAX || visits > REVISION_VISITS_MAX;
                if is_spent || !revision.has_room_for_previous() {
                    return Self(lookups);
                }
                if revision.with_previous(index).is_some()
                    || !shared.group.wants_previous_of(event, &mut visits)
                {
                    continue;
                }
                wanted_count += 1;
                let is_found = (is_backlogged || wanted_count <= INLINE_LOOKUPS_MAX)
                    && revision.resolve_previous_in_memory(index, &*shared.history);
                if !is_found && !is_backlogged {
                    lookups.push((Arc::clone(revision), index));
                }
            }
        }
        Self(lookups)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Looks the pairs up. Blocks.
    pub(super) fn run(self, history: &dyn History) {
        for (revision, index) in self.0 {
            if !revision.has_room_for_previous() {
                break;
            }
            revision.resolve_previous(index, history);
        }
    }
}
