//! Whether anything acknowledged can be missing from what survived.
//!
//! A write is acknowledged once a quorum of the voters has it on disk. With n
//! voters and quorum q, any n - q + 1 of them include at least one member of every
//! quorum. So if that many survive with a whole log, every acknowledged write is in
//! one of these logs; and by Raft's election rule the freshest of them (last term,
//! then last index) has all of them. Source: Raft paper, 5.4.
//!
//! It has to hold for every set of voters that may have been in force at the
//! end: both sets of a joint membership, and, if the newest membership is not known
//! to be committed, those of the one before it.
//!
//! [`Gap::find`] is that rule, for the directories of Quoin (`plan`) and of etcd (`etcd_plan`).

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

/// A set of voters, and who of it survives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Electorate {
    /// All its members, ascending.
    pub voters: Vec<u64>,
    /// Those whose log is here and whole.
    pub surviving: Vec<u64>,
}

impl Electorate {
    /// Of `voters`, those in `sound`.
    fn new(voters: &[u64], sound: &BTreeSet<u64>) -> Self {
        let surviving = voters.iter().filter(|id| sound.contains(id));
        Self {
            voters: voters.to_vec(),
            surviving: surviving.copied().collect(),
        }
    }

    /// Votes that make a majority.
    pub fn quorum(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// How many logs it takes to have one of every quorum.
    pub fn needed(&self) -> usize {
        self.voters.len() + 1 - self.quorum()
    }

    /// Whether every quorum has a member among the survivors.
    pub fn meets_every_quorum(&self) -> bool {
        !self.voters.is_empty() && self.surviving.len() >= self.needed()
    }

    fn argument(&self) -> String {
        let (voters, quorum) = (self.voters.len(), self.quorum());
        let (surviving, needed) = (self.surviving.len(), self.needed());
        let relation = match (self.meets_every_quorum(), surviving) {
            (true, _) => "are enough",
            (false, 1) => "is too few",
            (false, _) => "are too few",
        };
        format!(
            "a write is acknowledged by any {quorum} of the {voters} voters, so {needed} whole \
             logs are needed to have it for certain: {surviving} {relation}"
        )
    }
}

/// The members whose logs are whole, each with the highest term that it has reached.
#[derive(Debug, Clone, Default)]
pub(crate) struct Witnesses(BTreeMap<u64, u64>);

impl Witnesses {
    /// From pairs of member id and term; a member may come twice.
    pub(crate) fn new(logs: impl IntoIterator<Item = (u64, u64)>) -> Self {
        let mut terms = BTreeMap::new();
        for (id, term) in logs {
            let held = terms.entry(id).or_insert(term);
            *held = term.max(*held);
        }
        Self(terms)
    }

    /// `voters`, and which of them are witnesses.
    pub(crate) fn among(&self, voters: &[u64]) -> Electorate {
        Electorate::new(voters, &self.0.keys().copied().collect())
    }
}

/// Why the freshest log may lack an acknowledged write.
#[derive(Debug)]
pub(crate) enum Gap<'a> {
    /// It is unknown who voted.
    NoVoters,
    /// These voters have a quorum without any witness.
    TooFew(&'a Electorate),
    /// A quorum never reached the term of the freshest log, though one must have elected that
    /// term's leader: the logs are not of one time, or not of one history.
    Outdated,
}

impl<'a> Gap<'a> {
    /// `None` proves that the freshest log, which ends in `last_term`, has every acknowledged
    /// write. `electorates` are all sets of voters that may have been in force at its end.
    pub(crate) fn find(
        electorates: &'a [Electorate],
        witnesses: &Witnesses,
        last_term: u64,
    ) -> Option<Self> {
        if electorates.is_empty() {
            return Some(Self::NoVoters);
        }
        if let Some(unmet) = electorates.iter().find(|it| !it.meets_every_quorum()) {
            return Some(Self::TooFew(unmet));
        }
        let is_behind = |id: &&u64| witnesses.0.get(id).is_some_and(|term| *term < last_term);
        let missed = |it: &Electorate| it.voters.iter().filter(is_behind).count() >= it.quorum();
        electorates.iter().all(missed).then_some(Self::Outdated)
    }
}

/// What can be said about acknowledged writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub enum Verdict {
    /// None is missing.
    Complete {
        /// Why.
        argument: String,
    },
    /// Some may be missing.
    Unproven {
        /// Everything acknowledged up to this entry is there for certain.
        certain_index: u64,
        /// Last entry there is; between the two everything readable is kept.
        last_index: u64,
        /// Why.
        argument: String,
    },
}

/// What the verdict rests on.
#[derive(Debug, Clone)]
pub(crate) struct Evidence {
    pub(crate) electorates: Vec<Electorate>,
    pub(crate) witnesses: Witnesses,
    /// Term of the last entry of the freshest log.
    pub(crate) last_term: u64,
    /// Last entry that any survivor knew to be committed.
    pub(crate) committed_index: u64,
    /// Last entry of the directory that is used.
    pub(crate) last_index: u64,
    /// Up to here its log agrees with the freshest one.
    pub(crate) common_index: u64,
    /// The freshest has more, or other entries, than the one that is used.
    pub(crate) is_behind: bool,
    /// A reason why enough logs prove nothing.
    pub(crate) doubt: Option<String>,
}

impl Verdict {
    pub(crate) fn of(evidence: &Evidence) -> Self {
        let electorates = &evidence.electorates;
        let gap = Gap::find(electorates, &evidence.witnesses, evidence.last_term);
        let is_met = gap.is_none() && evidence.doubt.is_none();
        let mut arguments: Vec<String> = electorates.iter().map(Electorate::argument).collect();
        arguments.dedup();
        match gap {
            Some(Gap::NoVoters) => {
                arguments.push("no membership can be read, so nobody knows who voted".to_owned());
            }
            Some(Gap::Outdated) => arguments.push(format!(
                "but a quorum of the logs never reached term {}, in which the freshest ends, so \
                 they are old copies",
                evidence.last_term
            )),
            Some(Gap::TooFew(_)) | None => {}
        }
        arguments.extend(evidence.doubt.iter().map(|doubt| format!("but {doubt}")));
        if is_met && !evidence.is_behind {
            let argument = arguments.join("; ");
            return Self::Complete { argument };
        }
        if evidence.is_behind {
            arguments.push("the freshest log is not the one whose state can be used".to_owned());
        }
        let certain = if evidence.doubt.is_some() {
            // Another history may have acknowledged other writes at any index.
            0
        } else if is_met {
            evidence.common_index
        } else {
            evidence.committed_index.min(evidence.common_index)
        };
        Self::Unproven {
            certain_index: certain,
            last_index: evidence.last_index,
            argument: arguments.join("; "),
        }
    }

    /// Nothing acknowledged is missing.
    pub fn is_complete(&self) -> bool {
        matches!(self, Self::Complete { .. })
    }

    /// What it means, in one sentence.
    pub fn summary(&self) -> String {
        match self {
            Self::Complete { .. } => "nothing acknowledged is missing".to_owned(),
            Self::Unproven {
                certain_index,
                last_index,
                ..
            } if certain_index == last_index => format!(
                "acknowledged writes after log entry {last_index} may be missing; whether there \
                 were any cannot be proven"
            ),
            Self::Unproven {
                certain_index,
                last_index,
                ..
            } => format!(
                "acknowledged writes after log entry {certain_index} may be missing; entries up to \
                 {last_index} are readable and kept, but whether they are all that was \
                 acknowledged cannot be proven"
            ),
        }
    }

    /// Why.
    pub fn argument(&self) -> &str {
        match self {
            Self::Complete { argument } | Self::Unproven { argument, .. } => argument,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evidence(sets: &[&[u64]], sound: &[u64]) -> Evidence {
        let witnesses = Witnesses::new(sound.iter().map(|id| (*id, 2)));
        Evidence {
            electorates: sets.iter().map(|set| witnesses.among(set)).collect(),
            witnesses,
            last_term: 2,
            committed_index: 7,
            last_index: 10,
            common_index: 10,
            is_behind: false,
            doubt: None,
        }
    }

    fn is_complete(sets: &[&[u64]], sound: &[u64]) -> bool {
        Verdict::of(&evidence(sets, sound)).is_complete()
    }

    #[test]
    fn enough_survivors_meet_every_quorum() {
        // Every quorum of every electorate of up to five voters, by enumeration.
        for voters_count in 1..=5u64 {
            let voters: Vec<u64> = (1..=voters_count).collect();
            for mask in 0u32..1 << voters_count {
                let bits = |mask: u32| voters.iter().filter(move |id| mask >> (**id - 1) & 1 == 1);
                let sound: Vec<u64> = bits(mask).copied().collect();
                let quorum = voters.len() / 2 + 1;
                let all_met = (0u32..1 << voters_count)
                    .filter(|acked| acked.count_ones() as usize >= quorum)
                    .all(|acked| acked & mask != 0);
                assert_eq!(
                    is_complete(&[&voters], &sound),
                    all_met,
                    "{voters:?} {sound:?}"
                );
            }
        }
    }

    #[test]
    fn who_has_no_vote_proves_nothing_and_every_electorate_counts() {
        assert!(!is_complete(&[&[1, 2, 3]], &[1, 8, 9]));
        assert!(is_complete(&[&[1, 2, 3], &[1, 2, 3, 4]], &[1, 2, 4]));
        // Two of the old three, and of the new four one more is wanted.
        assert!(is_complete(&[&[1, 2, 3], &[1, 2, 3, 4]], &[2, 3]));
        assert!(!is_complete(&[&[1, 2, 3], &[3, 4, 5]], &[1, 2]));
        assert!(!is_complete(&[], &[1, 2]));
    }

    #[test]
    fn old_copies_of_a_quorum_prove_nothing() {
        let verdict = |terms: [u64; 3]| {
            Verdict::of(&Evidence {
                witnesses: Witnesses::new([1, 2, 3].into_iter().zip(terms)),
                ..evidence(&[&[1, 2, 3]], &[1, 2, 3])
            })
        };
        assert!(verdict([2, 2, 1]).is_complete());
        let old = verdict([2, 1, 1]);
        assert!(!old.is_complete() && old.argument().contains("never reached term 2"));
    }

    #[test]
    fn what_cannot_be_proven_is_said_from_which_entry_on() {
        let verdict = Verdict::of(&evidence(&[&[1, 2, 3]], &[2]));
        let text = verdict.summary();
        assert!(text.contains("after log entry 7 may be missing"), "{text}");
        assert!(text.contains("up to 10 are readable"), "{text}");
        assert!(verdict.argument().contains("1 is too few"), "{verdict:?}");
        let behind = Evidence {
            common_index: 8,
            is_behind: true,
            ..evidence(&[&[1, 2, 3]], &[1, 2])
        };
        let Verdict::Unproven { certain_index, .. } = Verdict::of(&behind) else {
            unreachable!("the freshest is not used")
        };
        assert_eq!(certain_index, 8);
    }
}
