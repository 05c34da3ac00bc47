//! Chooses the freshest of what the members of an etcd cluster left, and proves it complete.
//!
//! The rule is `verdict`'s. This file collects its evidence: the voters from the freshest
//! member's Raft snapshot and log, and the members whose logs are whole. It first makes sure that
//! the logs are of one history. A snapshot of the database can be the freshest source, but is no
//! evidence: the cluster may have taken writes after it.

use std::{cmp::Reverse, path::PathBuf};

use quoin_base::error_chain::error_chain;
use quoin_store::etcd_file::{Changes, Import, ImportError};

use crate::{
    EtcdError, Founder, HashCheck, OfflineError,
    etcd::PLACE,
    etcd_agreement::{doubt, later_source},
    etcd_member::EtcdMember,
    verdict::{Electorate, Gap, Witnesses},
};

/// Data directories and files of one etcd cluster, examined without changing them.
#[derive(Debug)]
pub struct EtcdPlan {
    chosen: EtcdMember,
    others: Vec<EtcdMember>,
    /// Why each damaged source was passed over.
    unusable: Vec<String>,
}

impl EtcdPlan {
    /// Examines `sources`: each a data directory or file, with the directory of its log if that
    /// is not beside the database. Blocks.
    ///
    /// # Errors
    /// A source is missing or in use, two are of different clusters, or all are damaged.
    pub fn examine(
        sources: &[(PathBuf, Option<PathBuf>)],
        check: HashCheck,
        key: Option<&crate::KeyFile>,
    ) -> Result<Self, EtcdError> {
        let (mut others, mut unusable) = (Vec::new(), Vec::new());
        for (path, wal_directory) in sources {
            match EtcdMember::open(path, wal_directory.as_deref(), check, key) {
                Ok(member) => others.push(member),
                Err(EtcdError::Import(error)) if is_damage(&error) => {
                    let reason = error_chain(&error);
                    unusable.push(format!("{}: not usable: {reason}", path.display()));
                }
                Err(error) => return Err(error),
            }
        }
        // The order of the arguments must not matter: every new member makes this choice.
        others.sort_by_key(|member| {
            let (end, id) = (member.end(), member.log.as_ref().map(|log| log.member_id));
            let is_whole = member.whole_log().is_ok();
            (
                end.term,
                end.index,
                is_whole,
                member.database.index,
                member.source.import().revision,
                Reverse(id),
            )
        });
        // A snapshot of 3.4 has no term, but its index places it among the others.
        let last = others.iter().map(|it| it.end().index).max();
        let is_last = |it: &EtcdMember| it.end().term == 0 && Some(it.end().index) == last;
        let reach = |it: &EtcdMember| (it.revision_max(), it.end().index);
        if let Some(at) = others.iter().rposition(is_last)
            && (others.last()).is_some_and(|it| reach(it) < reach(&others[at]))
        {
            others[at..].rotate_left(1);
        }
        let Some(chosen) = others.pop() else {
            return Err(OfflineError::Unusable(unusable.join("; ")).into());
        };
        if let Some(other) = others.iter().find(|other| !same_cluster(other, &chosen)) {
            let reason = format!(
                "it is of another cluster than {}; leave one of them out",
                chosen.path.display()
            );
            return Err(EtcdError::refused(&other.path, reason));
        }
        Ok(Self {
            chosen,
            others,
            unusable,
        })
    }

    /// A line for each source, the freshest first, and one that says what is taken.
    #[must_use]
    pub fn report(&self) -> Vec<String> {
        let mut lines: Vec<_> = self.members().map(describe).collect();
        lines.extend(self.unusable.iter().cloned());
        let mut taken = format!("The freshest is {}.", self.chosen.path.display());
        if let Some(log) = &self.chosen.log {
            let writes = log.tail.iter().filter(|entry| entry.is_write());
            let open = writes
                .filter(|entry| entry.index > log.commit_index)
                .count();
            if open > 0 {
                taken += &format!(
                    " Its writes that are not marked as committed ({open}) are taken too, because \
                     clients may have seen them succeed."
                );
            }
        }
        if let Some(index) = self.chosen.log.as_ref().and_then(|log| log.forced_index()) {
            taken += &format!(
                " It ran with --force-new-cluster at entry {index}; writes that etcd dropped then \
                 are not considered."
            );
        }
        lines.push(taken);
        lines
    }

    /// How many voters the old cluster had. For a snapshot, how many it lists.
    #[must_use]
    pub fn voters_count(&self) -> usize {
        let members = self.chosen.members().iter();
        members.filter(|member| !member.is_learner).count()
    }

    /// Counts and names the keys of the v2 API, which an import leaves behind; `None` if there
    /// are none.
    #[must_use]
    pub fn v2_warning(&self) -> Option<&str> {
        self.chosen.v2_warning.as_deref()
    }

    /// Whether all sources are snapshots, which are whole as of the moment they were saved.
    #[must_use]
    pub fn has_only_snapshots(&self) -> bool {
        let is_snapshot = |member: &EtcdMember| member.source.import().has_hash;
        self.unusable.is_empty() && self.members().all(is_snapshot)
    }

    /// Why the freshest source holds every acknowledged write. Reads all databases, and blocks.
    ///
    /// # Errors
    /// Why that cannot be proven.
    pub fn proof(&self) -> Result<String, String> {
        let proof = prove(&self.chosen, &self.others).map_err(|gap| {
            match later_source(&self.chosen, &self.others) {
                Some(later) => format!("{gap}. Also, {later}"),
                None => gap,
            }
        })?;
        self.doubt().map_or(Ok(proof), Err)
    }

    /// Why the freshest source may lack writes that another source has, or that were taken by a
    /// quoin which fenced this etcd. Reads all databases, and blocks.
    #[must_use]
    pub fn doubt(&self) -> Option<String> {
        doubt(&self.chosen, &self.others)
    }

    /// Makes the data directory of `founder` from the freshest source, proven or not; returns
    /// what it holds. With `waives_auth` members serve every client. Blocks.
    ///
    /// # Errors
    /// The directory is not empty, the source is damaged, an entry of its log cannot be
    /// replayed, or the disk refuses something.
    pub fn make(
        self,
        founder: &Founder,
        changes: Changes,
        waives_auth: bool,
    ) -> Result<Import, EtcdError> {
        self.chosen.make(founder, changes, waives_auth, PLACE)
    }

    fn members(&self) -> impl Iterator<Item = &EtcdMember> {
        std::iter::once(&self.chosen).chain(self.others.iter().rev())
    }
}

/// Whether the source is lost, as opposed to one that the operator can still make readable.
fn is_damage(error: &ImportError) -> bool {
    use quoin_store::encryption::Error::{MissingKey, WrongKey};
    !matches!(
        error,
        ImportError::Io { .. } | ImportError::Sealed(MissingKey { .. } | WrongKey { .. })
    )
}

/// Why `chosen` holds every acknowledged write, or why that cannot be proven.
pub(crate) fn prove(chosen: &EtcdMember, others: &[EtcdMember]) -> Result<String, String> {
    let path = chosen.path.display();
    if chosen.was_adopted() {
        return Err(format!(
            "{path} is what quoin kept when it adopted the data, and lacks every later write"
        ));
    }
    let but = |reason: &str| format!("{path} is the freshest, but {reason}");
    chosen.whole_log().map_err(|reason| but(&reason))?;
    let membership = chosen.membership.as_ref().map_err(|reason| but(reason))?;
    for other in others {
        if let Some(conflict) = conflict(chosen, other).or_else(|| conflict(other, chosen)) {
            return Err(format!(
                "{path} and {} disagree about {conflict}, as after --force-new-cluster or a \
                 restore; give only the directories of the cluster that clients used last",
                other.path.display()
            ));
        }
    }
    let logs = others.iter().chain([chosen]);
    let logs = logs.filter_map(|member| member.whole_log().ok());
    // etcd writes its founders in term 1. A log with nothing else may stand in for a lost volume.
    let logs = logs.filter(|log| log.end().term != 1 || chosen.end().term <= 1);
    let witnesses = Witnesses::new(logs.map(|log| (log.member_id, log.term)));
    // The last voters first: messages name them unless only earlier ones fall short.
    let voters = membership.members.iter().filter(|it| !it.is_learner);
    let last: Vec<u64> = voters.map(|member| member.id).collect();
    let earlier = membership.voter_sets.iter().filter(|set| **set != last);
    let sets = std::iter::once(&last).chain(earlier);
    let electorates: Vec<_> = sets.map(|set| witnesses.among(set)).collect();
    let found = |of: &Electorate| {
        let (read, count) = (of.surviving.len(), of.voters.len());
        let when = match of.voters == last {
            true => "",
            false => " from before the last changes of members",
        };
        format!("whole logs of {read} of {count} voters{when} were read")
    };
    let term = chosen.end().term;
    match Gap::find(&electorates, &witnesses, term) {
        None => {
            let last = witnesses.among(&last);
            let (found, quorum) = (found(&last), last.quorum());
            Ok(format!(
                "{found}, and every quorum ({quorum}) includes one of them"
            ))
        }
        Some(Gap::NoVoters) => Err(but("it names no voters")),
        Some(Gap::TooFew(unmet)) => Err(format!(
            "{}, and the others are a quorum; add data directories of {}",
            found(unmet),
            absent(unmet, chosen)
        )),
        Some(Gap::Outdated) => Err(format!(
            "{path} ends in term {term}, which a quorum of the logs never reached, so either it \
             dates from before a restore or they are old copies; leave out what is outdated"
        )),
    }
}

/// What `one` has committed and `other` contradicts, if anything.
fn conflict(one: &EtcdMember, other: &EtcdMember) -> Option<String> {
    let (log, other_log) = (one.whole_log().ok()?, other.whole_log().ok()?);
    if let Some(index) = log.conflict_with(other_log) {
        return Some(format!("entry {index}"));
    }
    // The freshest log of a cluster holds all that is committed, and so every removal.
    let position = |member: &EtcdMember| (member.end().term, member.end().index);
    if position(other) < position(one) {
        return None;
    }
    if log.committed() > other.end().index {
        return Some(format!("entry {}", log.committed()));
    }
    let removed = &one.membership.as_ref().ok()?.removed;
    let mut members = other.membership.as_ref().ok()?.members.iter();
    let kept = members.find(|member| removed.contains(&member.id))?;
    Some(format!("the removal of member {:x}", kept.id))
}

/// Names the voters whose logs are missing.
fn absent(electorate: &Electorate, chosen: &EtcdMember) -> String {
    let ids = electorate.voters.iter();
    let names = ids
        .filter(|id| !electorate.surviving.contains(id))
        .map(|id| {
            let member = chosen.members().iter().find(|member| member.id == *id);
            let name = member.map_or("a former member", |member| &member.name);
            let name: String = name.escape_debug().take(NAME_CHARACTERS_MAX).collect();
            format!("{name} ({id:x})")
        });
    names.collect::<Vec<_>>().join(", ")
}

/// A snapshot names no cluster id, so it has to share a member with the other source.
fn same_cluster(one: &EtcdMember, other: &EtcdMember) -> bool {
    let id = |of: &EtcdMember| {
        of.log
            .as_ref()
            .map(|log| log.cluster_id)
            .filter(|id| *id != 0)
    };
    match (id(one), id(other)) {
        (Some(one), Some(other)) => one == other,
        _ => {
            let is_shared = |id| other.members().iter().any(|member| member.id == id);
            one.members().iter().any(|member| is_shared(member.id))
        }
    }
}

fn describe(member: &EtcdMember) -> String {
    let content = match member.whole_log() {
        Ok(log) => format!(
            "member {:x} of cluster {:x}, {} writes in its log alone",
            log.member_id,
            log.cluster_id,
            log.writes_count()
        ),
        Err(_) if member.source.import().has_hash => "a snapshot".to_owned(),
        Err(reason) => reason,
    };
    let (path, end) = (member.path.display(), member.end());
    format!(
        "{path}: ends at entry {} of term {}; {content}",
        end.index, end.term
    )
}

/// As long as a host name may be.
const NAME_CHARACTERS_MAX: usize = 253;

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_log_of_a_term_that_a_quorum_never_reached_is_not_proven() {
        let root =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/testdata/etcd_file/moved");
        let sources = ["m1", "m2", "m3"].map(|name| (root.join(name), None));
        let mut plan = EtcdPlan::examine(&sources, HashCheck::IfPresent, None).unwrap();
        plan.others[0].log.as_mut().unwrap().term = 1;
        assert!(plan.proof().is_ok());
        plan.others[1].log.as_mut().unwrap().term = 1;
        assert!(plan.proof().unwrap_err().contains("never reached"));
    }
}
