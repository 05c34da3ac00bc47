//! Looks for signs that an etcd member's database has diverged from its cluster's.
//!
//! Equal logs do not make equal databases: some releases of etcd have skipped entries or applied
//! them differently. So their revisions, keys, values, leases and users are compared here.

use std::collections::BTreeSet;

use quoin_proto::etcdserverpb::{AlarmType, alarm_request::AlarmAction};
use quoin_store::etcd_file::release_of;

use crate::{
    etcd_member::EtcdMember,
    etcd_refusal::may_split,
    etcd_request::{alarm_in, txn_in},
};

/// Why the database of `chosen` may lack what its log or another source has.
pub(crate) fn doubt(chosen: &EtcdMember, others: &[EtcdMember]) -> Option<String> {
    alarm_against(chosen, others)
        .or_else(|| other_revision(chosen, others))
        .or_else(|| later_source(chosen, others))
        .or_else(|| other_leases_or_users(chosen, others))
        .or_else(|| uncontained_snapshot(chosen, others))
        .or_else(|| unseen_split(chosen, others))
        .or_else(|| other_values(chosen, others))
}

/// A transaction that `chosen` may have failed alone, and that no other database shows yet.
fn unseen_split(chosen: &EtcdMember, others: &[EtcdMember]) -> Option<String> {
    let release = release_of(&chosen.source.file).ok().flatten();
    let confirmed = others.iter().map(|it| it.database.index).max()?;
    let logs = others.iter().filter_map(|it| it.log.as_ref());
    let mut entries = logs.flat_map(|log| log.tail.iter().map(move |entry| (log, entry)));
    let (_, entry) = entries.find(|(log, entry)| {
        let txn = || txn_in(log.request(entry).ok()?);
        (confirmed + 1..=chosen.database.index).contains(&entry.index)
            && txn().is_some_and(|txn| may_split(release, &txn))
    })?;
    Some(format!(
        "entry {} reads a past revision and writes, which members of this etcd may apply \
         differently, and only {} has stored the result; start all members once more, put any \
         key, stop them with SIGTERM, and try again",
        entry.index,
        chosen.path.display()
    ))
}

/// The first and the last revision that both databases have.
fn overlap(one: &EtcdMember, other: &EtcdMember) -> Option<(i64, i64)> {
    let (mine, theirs) = (one.source.import(), other.source.import());
    let from = (mine.compact_revision.max(theirs.compact_revision)).unwrap_or(0);
    let to = mine.revision.min(theirs.revision);
    (from <= to).then_some((from, to))
}

/// The alarm CORRUPT, unless it is known to concern another member than `chosen`.
pub(crate) fn alarm_against(chosen: &EtcdMember, others: &[EtcdMember]) -> Option<String> {
    let path = chosen.path.display();
    // A source that ends earlier may not have seen the disarm.
    let level = others.iter().filter(|it| it.end() == chosen.end());
    let mut alarms = std::iter::once(chosen).chain(level).flat_map(corrupt_ids);
    let id = alarms.find(|id| !is_another_member(chosen, *id))?;
    Some(format!(
        "{path} is the freshest, but etcd has the alarm CORRUPT for {id:x}. If that is this \
         member, leave it out. If quoin has fenced this etcd, export from that cluster, which \
         has the later writes"
    ))
}

/// The ids that have the alarm CORRUPT at the end of the member's log.
fn corrupt_ids(member: &EtcdMember) -> BTreeSet<u64> {
    let mut ids: BTreeSet<_> = member.source.import().corrupt_member_ids().collect();
    let Some(log) = &member.log else {
        return ids;
    };
    let writes = log.tail.iter().filter(|it| it.is_write());
    // The replay reports an entry that cannot be read.
    let requests = writes.filter_map(|it| alarm_in(log.request(it).ok()?));
    for request in requests.filter(|it| it.alarm() == AlarmType::Corrupt) {
        match request.action() {
            AlarmAction::Activate => ids.insert(request.member_id),
            AlarmAction::Deactivate => ids.remove(&request.member_id),
            AlarmAction::Get => continue,
        };
    }
    ids
}

/// Leases and users have no revisions, so only members that have applied the same log compare.
fn other_leases_or_users(chosen: &EtcdMember, others: &[EtcdMember]) -> Option<String> {
    let outline = |it: &EtcdMember| {
        let is_applied = it.whole_log().is_ok_and(|log| log.writes_count() == 0);
        (is_applied && it.end() == chosen.end()).then(|| it.source.import().outline())
    };
    let own = outline(chosen)?;
    let other = (others.iter()).find(|it| outline(it).is_some_and(|theirs| theirs != own))?;
    Some(format!(
        "the databases have diverged: after the same entry, {} holds other leases, users or roles \
         than {}; leave out the directory that differs from most",
        chosen.path.display(),
        other.path.display()
    ))
}

/// Positions in the log begin anew at a restore, and a snapshot of 3.4 has no term.
pub(crate) fn later_source(chosen: &EtcdMember, others: &[EtcdMember]) -> Option<String> {
    let revision = |it: &EtcdMember| it.source.import().revision;
    let later = (others.iter()).find(|it| revision(it) > chosen.revision_max())?;
    Some(format!(
        "{} is at revision {}, which {} does not reach, although that ends later in etcd's log. \
         Leave out the one that is outdated, or that dates from before a restore",
        later.path.display(),
        revision(later),
        chosen.path.display()
    ))
}

fn other_values(chosen: &EtcdMember, others: &[EtcdMember]) -> Option<String> {
    let differing = others.iter().filter(|other| differ(chosen, other));
    let paths: Vec<_> = differing.map(|it| it.path.display().to_string()).collect();
    (!paths.is_empty()).then(|| {
        format!(
            "the databases have diverged: at revisions that both have, {} holds other keys or \
             values than {}; leave out the directory that differs from most",
            chosen.path.display(),
            paths.join(" and ")
        )
    })
}

/// Whether the two databases differ at a revision that neither has compacted.
fn differ(one: &EtcdMember, other: &EtcdMember) -> bool {
    overlap(one, other).is_some_and(|(from, to)| {
        let hash = |of: &EtcdMember| of.source.file.hash_between(from, to).ok();
        // A damaged history is no evidence. If it is the chosen one, the import fails on it.
        hash(one).zip(hash(other)).is_some_and(|(a, b)| a != b)
    })
}

/// A snapshot with something that `chosen` may lack. Positions and revisions do not show which is
/// later: one that was saved after the restore of an earlier state looks just like an older one.
fn uncontained_snapshot(chosen: &EtcdMember, others: &[EtcdMember]) -> Option<String> {
    let outline = |it: &EtcdMember| (it.source.import().outline(), it.source.import().auth_hash());
    let mut unlogged = (others.iter()).filter(|it| it.log.is_none() || chosen.log.is_none());
    unlogged.find_map(|other| {
        let difference = if overlap(chosen, other).is_none() {
            "have no revision in common"
        } else if outline(chosen) != outline(other) {
            "differ in leases, users or roles"
        } else {
            return None;
        };
        Some(format!(
            "{} and {} {difference}, and nothing shows whether etcd was restored in between; give \
             only the one that was saved later",
            chosen.path.display(),
            other.path.display()
        ))
    })
}

fn other_revision(chosen: &EtcdMember, others: &[EtcdMember]) -> Option<String> {
    others.iter().find_map(|other| {
        let (behind, ahead) = [(chosen, other), (other, chosen)]
            .into_iter()
            .find(|(one, other)| falls_short_of(one, other))?;
        Some(format!(
            "the databases have diverged: {} is at revision {} by entry {}, which {} cannot have \
             reached by then; leave out the directory that differs from most",
            ahead.path.display(),
            ahead.source.import().revision,
            ahead.database.index,
            behind.path.display()
        ))
    })
}

fn is_another_member(chosen: &EtcdMember, id: u64) -> bool {
    let is_removed = (chosen.membership.as_ref()).is_ok_and(|it| it.removed.contains(&id));
    let is_known = is_removed || chosen.members().iter().any(|it| it.id == id);
    is_known && chosen.log.as_ref().is_none_or(|log| log.member_id != id)
}

/// Whether `one` has all entries that `other` has applied, but cannot come to that revision.
fn falls_short_of(one: &EtcdMember, other: &EtcdMember) -> bool {
    let (Ok(log), Ok(_)) = (one.whole_log(), other.whole_log()) else {
        return false;
    };
    let applied = other.database.index;
    // Each write makes one revision at most.
    let writes = (log.tail.iter()).filter(|it| it.index <= applied && it.is_write());
    let reachable = (one.source.import().revision).saturating_add_unsigned(writes.count() as u64);
    log.committed() >= applied && reachable < other.source.import().revision
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::{EtcdSource, HashCheck};

    fn open(name: &str) -> EtcdMember {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/testdata/etcd_file");
        EtcdMember::open(&root.join(name), None, HashCheck::IfPresent, None).unwrap()
    }

    #[test]
    fn a_database_that_has_skipped_entries_is_doubted_whichever_is_chosen() {
        // The recorded databases have no write yet, so another stands for one that has.
        let sound = || {
            let mut member = open("moved/m2");
            member.source = open("small.db").source;
            assert!(member.source.import().revision > 6);
            member
        };
        assert_eq!(doubt(&open("moved/m1"), &[open("moved/m3")]), None);
        for (chosen, other) in [(sound(), open("moved/m1")), (open("moved/m1"), sound())] {
            assert!(doubt(&chosen, &[other]).unwrap().contains("diverged"));
        }
    }

    #[test]
    fn a_database_with_another_value_at_the_same_revision_is_doubted() {
        let with = |source| {
            let mut member = open("moved/m2");
            member.source = source;
            member
        };
        let sound = || with(open("small.db").source);
        let file = sound().source.file;
        let pairs = file.pairs("\0".into(), "\0".into()).unwrap().into_values();
        let value = pairs.map(|it| it.value).max_by_key(|it| it.len()).unwrap();
        let mut bytes = std::fs::read(file.path()).unwrap();
        for at in 0..bytes.len() {
            bytes[at] ^= u8::from(bytes[at..].starts_with(&value));
        }
        let copy = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&copy, bytes).unwrap();
        let changed = with(EtcdSource::open(copy.path(), HashCheck::Skipped).unwrap());
        assert_eq!(other_values(&sound(), &[sound()]), None);
        let found = doubt(&changed, &[sound()]).unwrap();
        assert!(found.contains("other keys or values"), "{found}");
    }

    #[test]
    fn a_snapshot_beyond_the_freshest_log_is_noticed() {
        let found = doubt(&open("moved/m1"), &[open("small.db")]).unwrap();
        assert!(found.contains("small.db is at revision 19"), "{found}");
    }

    #[test]
    fn a_snapshot_is_passed_over_only_for_one_that_contains_it() {
        let later = |compact_revision, has_other_auth: bool| {
            let mut later = open("small.db");
            later.source.import.revision = 40;
            later.source.import.compact_revision = Some(compact_revision);
            later.source.import.has_auth ^= has_other_auth;
            uncontained_snapshot(&later, &[open("small.db")])
        };
        assert_eq!(later(19, false), None);
        assert!(later(20, false).unwrap().contains("no revision in common"));
        assert!(later(19, true).unwrap().contains("differ in leases, users"));
        let mut other = open("moved/busy.db");
        other.source.import.revision = 19;
        assert!(
            doubt(&open("small.db"), &[other])
                .unwrap()
                .contains("saved later")
        );
        assert_eq!(doubt(&open("small.db"), &[open("small.db")]), None);
    }

    #[test]
    fn snapshots_with_different_passwords_are_not_ordered() {
        let mut changed = open("small.db");
        let mut bytes = std::fs::read(changed.source.file.path()).unwrap();
        for at in 0..bytes.len() - 20 {
            bytes[at + 19] ^= u8::from(bytes[at..].starts_with(b"$2a$"));
        }
        let copy = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&copy, bytes).unwrap();
        changed.source = EtcdSource::open(copy.path(), HashCheck::Skipped).unwrap();
        assert!(uncontained_snapshot(&changed, &[open("small.db")]).is_some());
    }

    #[test]
    fn leases_and_users_are_compared_after_the_same_entry_only() {
        let odd = |name| {
            let mut member = open(name);
            member.source = open("small.db").source;
            member
        };
        let compared = |one, other| other_leases_or_users(&one, &[other]);
        assert!(compared(open("moved/restored"), odd("moved/restored")).is_some());
        assert_eq!(compared(open("stopped"), open("stopped")), None);
        assert_eq!(compared(open("killed"), odd("killed")), None);
    }

    #[test]
    fn only_an_alarm_for_another_member_leaves_the_chosen_one_trusted() {
        let id = |member: &EtcdMember| member.log.as_ref().unwrap().member_id;
        let (chosen, other) = (open("moved/m1"), open("moved/m2"));
        assert!(is_another_member(&chosen, id(&other)));
        assert!(!is_another_member(&chosen, id(&chosen)) && !is_another_member(&chosen, 0));
    }
}
