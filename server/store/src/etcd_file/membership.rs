//! Derives Raft's membership from a Raft snapshot and the configuration changes after it.
//!
//! The database's bucket `members` is no source: etcd 3.5 does not record promotions there, and
//! a restore by 3.4 leaves the old cluster in it. The log also holds the changes that etcd
//! rejected when it applied them, so each is validated again by etcd's rules. The result is
//! compared with the other records of the membership, and is withheld if one of them differs.
//! Source: etcd 3.4 to 3.7.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use prost::Message;
use quoin_proto::etcdserverpb::Member;

use super::log::{ADD_LEARNER, ADD_VOTER, ConfChange, EtcdLog, Kind, REMOVE, UPDATE};
use super::members::{Description, StoredMember};
use super::raft_snapshot::{ConfState, RaftSnapshot};
use super::v2::Node;

/// The members of an etcd cluster, according to one member's log.
#[derive(Debug)]
pub struct Membership {
    /// As of the last entry, committed or not; ascending by id.
    pub members: Vec<Member>,
    /// Every set of voters that may have committed an entry which the log lacks.
    pub voter_sets: BTreeSet<Vec<u64>>,
    /// The ids whose removal is committed.
    pub removed: BTreeSet<u64>,
}

/// Why the membership is unknown.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum UnknownMembership {
    #[error("etcd's log is damaged")]
    Damaged,
    #[error("no readable member/snap/*.snap lists the members as of the start of etcd's log")]
    NoSnapshot,
    #[error("the change of members in entry {0} of etcd's log cannot be read")]
    Change(u64),
    #[error("etcd's log has more members, or changes of them, than can be followed")]
    TooMany,
    #[error("etcd's log and its snapshot at entry {0} disagree about the members")]
    Snapshot(u64),
    #[error("etcd's log and its database disagree about the members")]
    Database,
    #[error("etcd's log and its database have no member in common")]
    Foreign,
    #[error("etcd's log cannot be read again: {0}")]
    Io(#[from] io::Error),
}

impl Membership {
    /// Applies the changes in `log` to `base`. Blocks.
    pub(super) fn derive(
        base: &RaftSnapshot,
        log: &EtcdLog,
        database: &Description,
    ) -> Result<Self, UnknownMembership> {
        let (mut start, changes) = (State::of(base, database)?, changes_after(base.index, log)?);
        // While etcd 3.6 replays its log at a start, it writes snapshots whose v2 store already
        // lists later removals. An id that is a member, or is added later, is not removed yet.
        let added = changes
            .iter()
            .filter(|it| matches!(it.kind, ADD_VOTER | ADD_LEARNER));
        for id in added.map(|it| &it.id).chain(start.members.keys()) {
            start.removed.remove(id);
        }
        // From 3.6 on the limit is a flag, which the files do not record.
        let limits: &[usize] = match database.release {
            Some(release) if release < (3, 6) => &[1],
            _ => &[1, 2, 3, 4, MEMBERS_COUNT_MAX],
        };
        let mut runs = Vec::new();
        for learners_max in limits {
            runs.push(Run::of(base.index, &start, &changes, *learners_max, log)?);
        }
        for mark in log.marks_from(base.index) {
            if let Some(recorded) = &mark.conf_state.as_ref().filter(|_| mark.index > 0) {
                runs.retain(|run| run.passes(recorded, mark.index, mark.index));
                if runs.is_empty() {
                    return Err(UnknownMembership::Snapshot(mark.index));
                }
            }
        }
        if let Some(recorded) = &database.conf_state {
            // A restart applies the log anew up to the commit mark, and a commit of the database
            // can fall between a change and the move of the consistent index.
            let applied = database.position.index;
            let (from, to) = (log.commit_index.min(applied), applied.saturating_add(1));
            match runs.iter().any(|run| run.passes(recorded, from, to)) {
                true => runs.retain(|run| run.passes(recorded, from, to)),
                // A restore leaves the old cluster's record until the first change.
                false => runs.retain(|run| run.first_change.is_none_or(|index| index > applied)),
            }
        }
        let voter_sets = runs.iter().flat_map(|run| run.voter_sets(log.committed()));
        let voter_sets = voter_sets.collect();
        let run = runs.into_iter().next().ok_or(UnknownMembership::Database)?;
        let is_known = |id| run.end.members.contains_key(id) || run.end.removed.contains(id);
        if !database.may_list_others_than(log)
            && !database.members.iter().any(|member| is_known(&member.id))
        {
            return Err(UnknownMembership::Foreign);
        }
        let mut members: Vec<_> = run.end.members.into_values().collect();
        for member in &mut members {
            // A member that joined has no name until it publishes one.
            if let Some(listed) = database.member(member.id).filter(|it| !it.name.is_empty()) {
                member.name.clone_from(&listed.name);
            }
        }
        Ok(Self {
            members,
            voter_sets,
            removed: run.removed,
        })
    }
}

/// One configuration change of the log.
struct Change {
    index: u64,
    kind: i32,
    id: u64,
    /// Empty for a removal.
    member: StoredMember,
}

fn changes_after(index: u64, log: &EtcdLog) -> Result<Vec<Change>, UnknownMembership> {
    let mut changes = Vec::new();
    for entry in log.history_after(index).filter(|it| it.kind != Kind::V2) {
        let unreadable = || UnknownMembership::Change(entry.index);
        let change = ConfChange::decode(log.request(entry)?).map_err(|_| unreadable())?;
        let member = match change.kind {
            _ if entry.kind == Kind::Unknown => return Err(unreadable()),
            REMOVE => StoredMember::default(),
            ADD_VOTER | ADD_LEARNER | UPDATE => {
                serde_json::from_slice(&change.member).map_err(|_| unreadable())?
            }
            _ => return Err(unreadable()),
        };
        if changes.len() == CHANGES_COUNT_MAX || change.member.len() > MEMBER_BYTES_MAX {
            return Err(UnknownMembership::TooMany);
        }
        changes.push(Change {
            index: entry.index,
            kind: change.kind,
            id: change.member_id,
            member,
        });
    }
    Ok(changes)
}

/// What etcd validates a change against.
#[derive(Clone, Default)]
struct State {
    members: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
}

impl State {
    /// Ids and votes are Raft's. The URLs are the v2 store's, or else the database's.
    fn of(base: &RaftSnapshot, database: &Description) -> Result<Self, UnknownMembership> {
        let (voters, learners) = (&base.conf_state.voters, &base.conf_state.learners);
        if !base.conf_state.voters_outgoing.is_empty() {
            return Err(UnknownMembership::Change(base.index));
        }
        if voters.len() + learners.len() > MEMBERS_COUNT_MAX {
            return Err(UnknownMembership::TooMany);
        }
        let cluster = Node::of_cluster(&base.store).unwrap_or_default();
        let member = |id: &u64| {
            let node = cluster.child("members");
            let node = node.and_then(|members| members.child(&format!("{id:x}")));
            let stored =
                |name| serde_json::from_str::<StoredMember>(&node?.child(name)?.value).ok();
            let listed = || Some(database.member(*id)?.peer_urls.clone());
            let peer_urls = stored("raftAttributes").and_then(|it| it.peer_urls);
            let member = Member {
                id: *id,
                name: stored("attributes").unwrap_or_default().name,
                peer_urls: peer_urls.or_else(listed).unwrap_or_default(),
                is_learner: learners.contains(id),
                ..Member::default()
            };
            (*id, member)
        };
        let removed = cluster.child("removed_members").into_iter();
        let removed = removed.flat_map(Node::children);
        let removed = removed.filter_map(|(id, _)| u64::from_str_radix(id, 16).ok());
        Ok(Self {
            members: voters.iter().chain(learners).map(member).collect(),
            removed: removed.collect(),
        })
    }

    /// Returns false if etcd rejects the change.
    fn apply(&mut self, change: &Change, learners_max: usize) -> bool {
        let (id, urls) = (change.id, change.member.peer_urls.as_deref());
        let urls = urls.unwrap_or_default();
        let others = self.members.values().filter(|other| other.id != id);
        let mut taken = others.flat_map(|other| &other.peer_urls);
        let has_taken_url = taken.any(|url| urls.contains(url));
        let learners_count = self.members.values().filter(|it| it.is_learner).count();
        let is_learner = change.kind == ADD_LEARNER;
        match (change.kind, self.members.get_mut(&id)) {
            _ if self.removed.contains(&id) => return false,
            (REMOVE, Some(_)) => {
                self.members.remove(&id);
                self.removed.insert(id);
            }
            (UPDATE, Some(member)) if !has_taken_url => member.peer_urls = urls.to_vec(),
            (ADD_VOTER, Some(member)) if change.member.is_promotion && member.is_learner => {
                member.is_learner = false;
            }
            (ADD_VOTER | ADD_LEARNER, None) if !change.member.is_promotion && !has_taken_url => {
                if is_learner && learners_count >= learners_max {
                    return false;
                }
                let member = Member {
                    id,
                    is_learner,
                    ..change.member.clone().into()
                };
                self.members.insert(id, member);
            }
            _ => return false,
        }
        true
    }

    fn conf_state(&self) -> ConfState {
        let ids = |is_learner| {
            let members = self.members.values();
            let members = members.filter(|member| member.is_learner == is_learner);
            members.map(|member| member.id).collect()
        };
        ConfState {
            voters: ids(false),
            learners: ids(true),
            voters_outgoing: Vec::new(),
        }
    }
}

/// The course of the membership under one limit on learners.
struct Run {
    /// Each configuration with the index from which it holds, ascending.
    configurations: Vec<(u64, ConfState)>,
    /// The first accepted change that does not add a founder.
    first_change: Option<u64>,
    /// The ids whose removal is committed.
    removed: BTreeSet<u64>,
    end: State,
}

impl Run {
    fn of(
        index: u64,
        start: &State,
        changes: &[Change],
        learners_max: usize,
        log: &EtcdLog,
    ) -> Result<Self, UnknownMembership> {
        let mut run = Self {
            configurations: vec![(index, start.conf_state())],
            first_change: None,
            removed: start.removed.clone(),
            end: start.clone(),
        };
        for change in changes {
            if !run.end.apply(change, learners_max) {
                continue;
            }
            if run.end.members.len() > MEMBERS_COUNT_MAX {
                return Err(UnknownMembership::TooMany);
            }
            if change.index <= log.founders_count() {
                // All founders vote from the start, though each has an entry of its own.
                run.configurations = vec![(index, run.end.conf_state())];
                continue;
            }
            run.first_change.get_or_insert(change.index);
            if change.kind == REMOVE && change.index <= log.committed() {
                run.removed.insert(change.id);
            }
            let configuration = (change.index, run.end.conf_state());
            run.configurations.push(configuration);
        }
        Ok(run)
    }

    /// The position of the configuration that holds at `index`.
    fn position_at(&self, index: u64) -> usize {
        let later = self.configurations.partition_point(|it| it.0 <= index);
        later.saturating_sub(1)
    }

    /// Whether `recorded` holds at some entry in `from..=to`.
    fn passes(&self, recorded: &ConfState, from: u64, to: u64) -> bool {
        let positions = self.position_at(from)..=self.position_at(to);
        let mut held = self.configurations.get(positions).into_iter().flatten();
        held.any(|(_, held)| held.is_same(recorded))
    }

    /// In etcd a change takes effect when it is applied, so a leader may commit further entries
    /// with the old voters first. It proposes the next change only after that. Hence the voters
    /// from before the last committed change count too.
    fn voter_sets(&self, committed: u64) -> impl Iterator<Item = Vec<u64>> {
        let first = self.position_at(committed).saturating_sub(1);
        let open = self.configurations.iter().skip(first);
        open.map(|(_, held)| held.voters.clone())
    }
}

/// etcd advises at most seven voters.
const MEMBERS_COUNT_MAX: usize = 128;
/// Since the last snapshot, rejected ones included.
const CHANGES_COUNT_MAX: usize = 20_000;
/// A member's JSON has an id, a name and a few URLs.
const MEMBER_BYTES_MAX: usize = 16 << 10;
