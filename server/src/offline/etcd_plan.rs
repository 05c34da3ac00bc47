//! Chooses the freshest of what the members of an etcd cluster left, and proves it complete.
//!
//! The argument is that of a Raft election. An acknowledged write is in the logs of a quorum.
//! If the whole logs at hand meet every quorum, one of them has the write, and so has the log
//! whose last entry has the highest term and index. A snapshot can be the freshest source, but
//! is no evidence: the cluster may have taken writes after it.

use std::{cmp::Reverse, collections::BTreeSet, path::PathBuf};

use super::{EtcdError, Founder, HashCheck, OfflineError, etcd::PLACE, etcd_member::EtcdMember};
use crate::{
    base::error_chain::error_chain,
    etcd_file::{Changes, Import, ImportError},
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
        key: Option<&super::KeyFile>,
    ) -> Result<Self, EtcdError> {
        let (mut others, mut unusable) = (Vec::new(), Vec::new());
        for (path, wal_directory) in sources {
            match EtcdMember::open(path, wal_directory.as_deref(), check, key) {
                Ok(member) => others.push(member),
                Err(EtcdError::Import(error)) if !matches!(error, ImportError::Io { .. }) => {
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
                Reverse(id),
            )
        });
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
            let writes = log.tail.iter().filter(|entry| entry.is_write);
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
        lines.push(taken);
        lines
    }

    /// Whether all sources are snapshots, which are whole as of the moment they were saved.
    #[must_use]
    pub fn has_only_snapshots(&self) -> bool {
        let is_snapshot = |member: &EtcdMember| member.source.import().has_hash;
        self.unusable.is_empty() && self.members().all(is_snapshot)
    }

    /// Why the freshest source holds every acknowledged write.
    ///
    /// # Errors
    /// Why that cannot be proven.
    pub fn proof(&self) -> Result<String, String> {
        let path = self.chosen.path.display();
        if self.chosen.was_adopted() {
            return Err(format!(
                "{path} is what quoin kept when it adopted the data, and lacks every later write"
            ));
        }
        let log = self.chosen.whole_log();
        let log = log.map_err(|reason| format!("{path} is the freshest, but {reason}"))?;
        if log.changes_members() {
            return Err(format!(
                "the members were being changed at the end of the log of {path}"
            ));
        }
        let logs = self.members().filter_map(|member| member.whole_log().ok());
        let read: BTreeSet<u64> = logs.map(|log| log.member_id).collect();
        let voters = self.chosen.members.iter().filter(|it| !it.is_learner);
        let (present, absent): (Vec<_>, Vec<_>) = voters.partition(|it| read.contains(&it.id));
        let count = present.len() + absent.len();
        let quorum = count / 2 + 1;
        let found = format!(
            "whole logs of {} of {count} voters were read",
            present.len()
        );
        if present.is_empty() || absent.len() >= quorum {
            let names = absent.iter().map(|it| format!("{} ({:x})", it.name, it.id));
            let names = names.collect::<Vec<_>>().join(", ");
            return Err(format!(
                "{found}, and the others are a quorum; add data directories of {names}"
            ));
        }
        // A quorum reached the term of the last entry when it elected that entry's leader.
        let term = self.chosen.end().term;
        let logs = self.members().filter_map(|member| member.whole_log().ok());
        let logs = logs.filter(|log| log.term >= term);
        let reached: BTreeSet<u64> = logs.map(|log| log.member_id).collect();
        let behind = present.iter().filter(|it| !reached.contains(&it.id));
        if behind.count() >= quorum {
            return Err(format!(
                "{path} ends in term {term}, which a quorum of the logs never reached, so either \
                 it dates from before a restore or they are old copies; leave out what is outdated"
            ));
        }
        Ok(format!(
            "{found}, and every quorum ({quorum}) includes one of them"
        ))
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
            let is_shared = |id| other.members.iter().any(|member| member.id == id);
            one.members.iter().any(|member| is_shared(member.id))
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

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_log_of_a_term_that_a_quorum_never_reached_is_not_proven() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/testdata/etcd_file/moved");
        let sources = ["m1", "m2", "m3"].map(|name| (root.join(name), None));
        let mut plan = EtcdPlan::examine(&sources, HashCheck::IfPresent, None).unwrap();
        plan.others[0].log.as_mut().unwrap().term = 1;
        assert!(plan.proof().is_ok());
        plan.others[1].log.as_mut().unwrap().term = 1;
        assert!(plan.proof().unwrap_err().contains("never reached"));
    }
}
