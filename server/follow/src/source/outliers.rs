//! The members of etcd that were seen to differ from this cluster's copy.

use std::collections::BTreeMap;

use super::connection::Connection;
use crate::error::TWO_CLUSTERS;

/// By endpoint.
#[derive(Debug, Default)]
pub(crate) struct Outliers(parking_lot::Mutex<BTreeMap<String, Outlier>>);

#[derive(Debug)]
struct Outlier {
    member_id: u64,
    /// The last that differed.
    revision: i64,
    is_final: bool,
    /// One that the operator has stopped is not reported, but must prove itself if it returns.
    is_running: bool,
}

impl Outliers {
    /// Like [`Self::insert`], for a client's write. No comparison can repeat that, so the verdict
    /// stands until the member is replaced.
    pub(crate) fn insert_for_good(&self, etcd: &Connection, revision: i64) {
        self.note(etcd, revision, true);
    }

    pub(crate) fn insert(&self, etcd: &Connection, revision: i64) {
        self.note(etcd, revision, false);
    }

    fn note(&self, etcd: &Connection, revision: i64, is_final: bool) {
        let (endpoint, mut all) = (&etcd.endpoint, self.0.lock());
        let outlier = Outlier {
            member_id: etcd.member_id,
            revision,
            is_final: is_final || all.get(endpoint).is_some_and(|it| it.is_final),
            is_running: true,
        };
        if all.insert(endpoint.clone(), outlier).is_none() {
            tracing::error!(
                endpoint,
                revision,
                "a member of etcd differs; see `quoinctl move status`"
            );
        }
    }

    /// Takes the proof that `etcd` has the same `revision`. An earlier revision proves nothing.
    pub(crate) fn remove(&self, etcd: &Connection, revision: i64) {
        (self.0.lock()).retain(|endpoint, it| {
            *endpoint != etcd.endpoint
                || it.revision > revision
                || it.is_final && it.member_id == etcd.member_id
        });
    }

    /// The revision in which `etcd` has differed, unless it has replaced that member.
    pub(crate) fn revision_of(&self, etcd: &Connection) -> Option<i64> {
        let all = self.0.lock();
        let outlier = all.get(&etcd.endpoint)?;
        (outlier.member_id == etcd.member_id).then_some(outlier.revision)
    }

    /// Takes all `members` that answer.
    pub(crate) fn note_running(&self, members: &[Connection]) {
        for (endpoint, outlier) in self.0.lock().iter_mut() {
            outlier.is_running = members.iter().any(|it| it.endpoint == *endpoint);
        }
    }

    pub(crate) fn contains(&self, etcd: &Connection) -> bool {
        self.0.lock().contains_key(&etcd.endpoint)
    }

    /// For the status of the member `own_id`.
    pub(crate) fn problem(&self, own_id: u64) -> Option<String> {
        let all = self.0.lock();
        let running = all.iter().filter(|it| it.1.is_running);
        let endpoints = Vec::from_iter(running.map(|it| it.0.as_str())).join(" and ");
        (!endpoints.is_empty()).then(|| {
            format!(
                "member {own_id:x} sends no calls to {endpoints}, because a revision differs \
                 here, so etcd's members have diverged, or may be {TWO_CLUSTERS}; find the odd \
                 one with `etcdctl endpoint hashkv --cluster`, save its snapshot, and replace \
                 it. If it is not named here, this cluster is its copy: first point the clients \
                 at the others, and later start again from empty data directories. If all are \
                 equal, restart the named member of this cluster, and run `quoinctl move rehearse`"
            )
        })
    }
}
