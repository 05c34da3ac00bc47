//! Majorities of a membership.

use super::types::Membership;

/// Whether the members for which `has` holds are a majority of each set of voters.
pub(crate) fn is_quorum(membership: &Membership, has: impl Fn(u64) -> bool) -> bool {
    let sets = membership.get_joint_config();
    let mut counts = sets
        .iter()
        .map(|set| (set.iter().filter(|id| has(**id)).count(), set.len()));
    !sets.is_empty() && counts.all(|(count, of)| count > of / 2)
}

/// The highest value that a quorum has reached. `None` if no quorum has a value.
pub(crate) fn reached_by_quorum<T: Ord + Copy>(
    membership: &Membership,
    value: impl Fn(u64) -> Option<T>,
) -> Option<T> {
    let is_reached = |least: &T| is_quorum(membership, |id| value(id) >= Some(*least));
    let values = membership.voter_ids().filter_map(&value);
    values.filter(is_reached).max()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_set_of_voters_must_confirm() {
        let sets = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3, 4])];
        let joint = Membership::new_with_defaults(sets, [5]);
        assert!(!is_quorum(&joint, |id| [1, 2, 5].contains(&id)));
        assert!(is_quorum(&joint, |id| [1, 2, 4].contains(&id)));
        assert!(!is_quorum(&Membership::default(), |_| true));
        assert_eq!(reached_by_quorum(&joint, Some), Some(2));
        assert_eq!(reached_by_quorum(&joint, |id| id.checked_sub(3)), None);
    }
}
