//! Decides whether the signs of life that a survey has found add up to a quorum.

use std::collections::BTreeSet;

use quoin_raft::{Member, Roster, is_quorum};

use super::rejected::Rejected;

/// The member that is to be forced.
pub(crate) struct Survivor<'a> {
    pub(crate) id: u64,
    /// Its newest membership, which may be from before the cluster changed.
    pub(crate) members: &'a [Member],
    /// The members that its state or its log has removed.
    pub(crate) removed: &'a [u64],
    /// The other peer URLs of `--initial-cluster`.
    pub(crate) contacts: &'a [String],
    /// The peer URLs at which it will answer.
    pub(crate) urls: &'a [String],
    /// Its original runs, so it answers only at the URLs of its flags.
    pub(crate) is_copy: bool,
    /// Its flags have a URL of its membership.
    pub(crate) is_in_place: bool,
}

/// A quorum that the forced member would end, or serve beside.
#[derive(Debug)]
pub(crate) struct RunningQuorum {
    /// Its members, as far as their ids are known.
    pub(crate) ids: BTreeSet<u64>,
    /// The origins of those that have answered.
    pub(crate) origins: Vec<u64>,
    /// The survivor cannot rejoin it.
    pub(crate) has_removed_survivor: bool,
    /// The error of a member that runs but could not be asked.
    pub(crate) tls_error: Option<String>,
}

/// The results of asking some URLs.
#[derive(Default)]
pub(super) struct Answers {
    pub(super) rosters: Vec<Roster>,
    /// Each URL at which one side has rejected the other's TLS, with the error.
    pub(super) untrusted: Vec<(String, String)>,
    pub(super) rejected: Rejected,
}

impl Survivor<'_> {
    pub(super) fn judge(&self, answers: Answers, callers: BTreeSet<u64>) -> Option<RunningQuorum> {
        // A copy is alone, and at its listed URL, when it is forced a second time.
        let was_forced = self.members.len() == 1 && !self.removed.is_empty();
        // Before 0.8.1, a removed member that only waits still lists its members. It dials nobody.
        let is_waiting = |id| self.removed.contains(&id) && !callers.contains(&id);
        let running = answers
            .rosters
            .iter()
            .filter(|it| !is_waiting(it.member_id));
        // A lone member dials nobody, and a forced copy's flags may name its original's peers.
        let affected = Vec::from_iter(running.filter(|roster| {
            let mut dialled = roster.members.iter().flat_map(|it| &it.peer_urls);
            // Clients may still have the address of a member that the quorum has replaced.
            let is_replaced = self.is_in_place && !was_forced && roster.removed.contains(&self.id);
            !roster.is_alone() && (is_replaced || dialled.any(|url| self.urls.contains(url)))
        }));
        let mut ids = BTreeSet::from_iter(affected.iter().map(|it| it.member_id));
        // Members that could not be asked and are not listed may have replaced listed voters.
        let is_listed = |id: u64| self.members.iter().any(|it| it.id == id);
        let is_stranger = |id: &&u64| !is_listed(**id) && !ids.contains(id);
        let mut strangers_count = callers.iter().filter(is_stranger).count();
        ids.extend(callers);
        // A copy may have certificates of its own.
        let untrusted = if self.is_copy || was_forced {
            &[]
        } else {
            &answers.untrusted[..]
        };
        for (url, _) in untrusted {
            let member = self.members.iter().find(|it| it.peer_urls.contains(url));
            ids.extend(member.map(|it| it.id));
            strangers_count += usize::from(member.is_none());
        }
        // A member that could not be asked may know the new URLs of the silent ones.
        let Rejected {
            error,
            count,
            ids: named,
        } = answers.rejected;
        // An untrusted URL that leads to this member accounts for one rejected call.
        let may_call = |id| named.contains(&id) || (1..count).contains(&untrusted.len());
        let is_silent = |id| id != self.id && answers.rosters.iter().all(|it| it.member_id != id);
        let listed = self.members.iter().map(|it| it.id);
        ids.extend(listed.filter(|id| is_silent(*id) && may_call(*id)));
        let voters = Vec::from_iter(self.members.iter().filter(|it| !it.is_learner));
        let most_count = voters.iter().filter(|it| ids.contains(&it.id)).count() + strangers_count;
        let is_running = is_quorum(self.members, &ids)
            || most_count > 1 && 2 * most_count > voters.len()
            || affected.iter().any(|it| it.may_have_quorum(&ids));
        is_running.then(|| RunningQuorum {
            ids,
            origins: affected.iter().map(|it| it.origin).collect(),
            has_removed_survivor: affected.iter().any(|it| it.removed.contains(&self.id)),
            tls_error: untrusted
                .first()
                .map(|(url, error)| format!("{url}: {error}"))
                .or(error.filter(|_| !named.is_empty())),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(ids: &[u64]) -> Vec<Member> {
        let member = |id: &u64| Member {
            id: *id,
            name: format!("m{id}"),
            peer_urls: vec![format!("url{id}")],
            is_learner: false,
        };
        ids.iter().map(member).collect()
    }

    fn roster(member_id: u64, ids: &[u64]) -> Roster {
        Roster {
            member_id,
            members: members(ids),
            ..Roster::default()
        }
    }

    /// Whether member 1, with the members `ids`, is refused.
    fn is_refused(ids: &[u64], rosters: Vec<Roster>, untrusted: &[u64], callers: &[u64]) -> bool {
        let removed = Vec::from_iter((2..=5).filter(|id| ids.len() < 3 && !ids.contains(id)));
        let survivor = Survivor {
            id: 1,
            members: &members(ids),
            removed: &removed,
            contacts: &[],
            urls: &["url1".to_owned()],
            is_copy: false,
            is_in_place: false,
        };
        let untrusted = untrusted
            .iter()
            .map(|id| (format!("url{id}"), String::new()));
        let answers = Answers {
            rosters,
            untrusted: untrusted.collect(),
            rejected: Rejected::default(),
        };
        survivor
            .judge(answers, callers.iter().copied().collect())
            .is_some()
    }

    #[test]
    fn members_that_the_survivor_does_not_list_may_have_replaced_those_that_it_does() {
        for (untrusted, callers, expected) in [
            (&[2][..], &[][..], false),
            (&[], &[4], false),
            (&[2], &[2], false),
            (&[2, 4], &[], true),
            (&[], &[2, 4], true),
        ] {
            let refused = is_refused(&[1, 2, 3], Vec::new(), untrusted, callers);
            assert_eq!(refused, expected, "{untrusted:?} {callers:?}");
        }
    }

    #[test]
    fn a_volume_from_a_cluster_of_two_hears_the_later_quorum() {
        assert!(is_refused(&[1, 2], Vec::new(), &[], &[2, 6]));
        assert!(!is_refused(&[1, 2], Vec::new(), &[], &[2]));
    }

    #[test]
    fn a_forced_copy_need_not_trust_its_originals_peers() {
        assert!(!is_refused(&[1], Vec::new(), &[2, 3], &[]));
    }

    #[test]
    fn removed_members_are_a_quorum_only_if_they_call() {
        let rosters = || Vec::from_iter((3..=5).map(|id| roster(id, &[1, 2, 3, 4, 5])));
        assert!(!is_refused(&[1, 2], rosters(), &[], &[]));
        assert!(is_refused(&[1, 2], rosters(), &[], &[3, 4, 5]));
    }
}
