//! The members of etcd that were seen to differ from this cluster's copy.

use std::collections::BTreeMap;

use super::connection::Connection;
use crate::error::TWO_CLUSTERS;

/// By endpoint.
#[derive(Debug, Default)]
pub(crate) struct Outliers(parking_lot::Mutex<BTreeMap<String, Outlier>>);

#[derive(Debug)]
struct Outlier {
    /// The last that differed.
    revision: i64,
    /// One that the operator has stopped is not reported, but must prove itself if it returns.
    is_running: bool,
}

impl Outliers {
    pub(crate) fn insert(&self, etcd: &Connection, revision: i64) {
        let (endpoint, is_running) = (&etcd.endpoint, true);
        let outlier = Outlier {
            revision,
            is_running,
        };
        if self.0.lock().insert(endpoint.clone(), outlier).is_none() {
            tracing::error!(
                endpoint,
                revision,
                "a member of etcd differs; see `quoinctl move status`"
            );
        }
    }

    /// Takes the proof that `etcd` has the same `revision`. An earlier revision proves nothing.
    pub(crate) fn remove(&self, etcd: &Connection, revision: i64) {
        (self.0.lock()).retain(|endpoint, it| *endpoint != etcd.endpoint || it.revision > revision);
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
                "member {own_id:x} sends no calls to {endpoints}, because the newest revision \
                 differs here, so etcd's members have diverged, or may be {TWO_CLUSTERS}; find \
                 the odd one with `etcdctl endpoint hashkv --cluster`, save its snapshot, and \
                 stop it. If it is not named here, this cluster is its copy: first point the \
                 clients at the others, and later start again from empty data directories"
            )
        })
    }
}
