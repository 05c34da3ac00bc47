//! The first and the last applied entry of each recent term. They outlive a purge of the log, but
//! not the process.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::protocol::rpc::is_one_log;
use crate::protocol::types::LogId;

/// Two for each term: 16 KiB.
const IDS_MAX: usize = 1024;

/// Ids of applied entries, ascending.
#[derive(Debug, Default)]
pub(crate) struct AppliedTerms(Mutex<VecDeque<LogId>>);

impl AppliedTerms {
    /// Adds entries that were applied, or the last one of an installed snapshot.
    pub(crate) fn extend(&self, applied: impl IntoIterator<Item = LogId>) {
        let mut ids = self.0.lock();
        for id in applied {
            if ids.back().is_some_and(|last| last.index >= id.index) {
                continue;
            }
            let second_last = ids.iter().nth_back(1);
            if second_last.is_some_and(|first| first.leader_id == id.leader_id) {
                ids.pop_back();
            } else if ids.len() == IDS_MAX {
                ids.pop_front();
            }
            ids.push_back(id);
        }
    }

    /// Adds the terms that were applied before this start. `id_at` looks an index up in the log.
    pub(crate) fn recall(&self, id_at: impl Fn(u64) -> Option<LogId>) {
        let mut ids = self.0.lock();
        while ids.len() < IDS_MAX
            && let Some(oldest) = ids.front().copied()
        {
            let (mut low, mut first) = (0, oldest);
            while low < first.index {
                let middle = low.midpoint(first.index);
                match id_at(middle).filter(|id| id.leader_id == oldest.leader_id) {
                    Some(id) => first = id,
                    None => low = middle + 1,
                }
            }
            let earlier = match first == oldest {
                true => oldest.index.checked_sub(1).and_then(&id_at),
                false => Some(first),
            };
            let Some(earlier) = earlier else {
                return;
            };
            ids.push_front(earlier);
        }
    }

    pub(super) fn last(&self) -> Option<LogId> {
        self.0.lock().back().copied()
    }

    /// Whether a log with the applied entries can have `id` too.
    pub(super) fn admits(&self, id: LogId) -> bool {
        let ids = self.0.lock();
        let next = ids.partition_point(|known| known.index < id.index);
        let mut neighbours = ids.range(next.saturating_sub(1)..).take(2);
        neighbours.all(|known| is_one_log(id, Some(*known)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::log_id;

    #[test]
    fn only_the_applied_term_fits_an_index_wherever_the_member_was_restarted() {
        let terms = [1, 2, 2, 2, 2, 4, 5, 5, 5];
        let log: Vec<_> = (0..)
            .zip(terms)
            .map(|(at, term)| log_id(term, at))
            .collect();
        for checkpoint in 0..log.len() {
            let applied = AppliedTerms::default();
            applied.extend(log[checkpoint..].iter().copied());
            applied.recall(|index| log.get(index as usize).copied());
            for (index, term) in (0..12).flat_map(|index| (0..7).map(move |term| (index, term))) {
                let fits = terms.get(index).map_or(term >= 5, |own| *own == term);
                assert_eq!(applied.admits(log_id(term, index as u64)), fits);
            }
        }
    }

    #[test]
    fn forgotten_and_skipped_entries_contradict_nothing() {
        let applied = AppliedTerms::default();
        applied.extend((0..9000).map(|index| log_id(index / 3, index)));
        applied.extend([log_id(4000, 12_000)]);
        assert_eq!(applied.0.lock().len(), IDS_MAX);
        assert!((0..13_000).all(|index| applied.admits(log_id(index / 3, index))));
    }
}
