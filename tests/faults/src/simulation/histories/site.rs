//! Connects the members on one network to the census and the bucket.

use std::ops::ControlFlow;
use std::sync::Arc;

use parking_lot::Mutex;
use quoin_raft::LogId;
use quoin_server::bootstrap::{ArchiveTarget, Observer, Seen};
use quoin_store::mvcc::{Store, record};

use super::bucket::Bucket;
use super::census::{Census, Holding, VolumeId};
use super::tree::{ClusterNumber, Write, WriteId, id_of};
use crate::simulation::{archive::Checked, record::Record};

/// Replaces the oracle and the archive in a member's surroundings.
#[derive(Clone)]
pub(crate) struct Site {
    pub(crate) number: usize,
    /// The cluster of new volumes.
    pub(crate) cluster: ClusterNumber,
    pub(crate) census: Arc<Mutex<Census>>,
    pub(crate) bucket: Option<Bucket>,
    pub(crate) record: Record,
}

struct Inspector {
    site: Site,
    volume: VolumeId,
}

impl Site {
    pub(crate) fn flags(&self) -> impl Iterator<Item = String> {
        self.bucket.iter().flat_map(Bucket::flags)
    }

    pub(crate) fn target(&self, id: u64) -> Option<ArchiveTarget> {
        Some(self.bucket.as_ref()?.target((self.number, id)))
    }

    pub(crate) fn observer(&self, id: u64) -> Arc<dyn Observer> {
        let (site, volume, mut empty) = (self.clone(), (self.number, id), Holding::default());
        empty.cluster = self.cluster;
        self.census
            .lock()
            .volumes
            .entry(volume)
            .or_insert(empty)
            .restart();
        Arc::new(Inspector { site, volume })
    }
}

impl Inspector {
    fn reach(&self, index: u64, store: &Store, read: impl FnOnce(&mut Census) -> Checked<WriteId>) {
        let (mut census, volume) = (self.site.census.lock(), self.volume);
        if let Err(problem) = read(&mut census).and_then(|state| Ok(census.reach(volume, state)?)) {
            self.site
                .record
                .violated(|| format!("member {volume:?} {problem}"));
        }
        let holding = census.holding(volume);
        self.site
            .record
            .note("apply", &[volume.0 as u64, volume.1, index, holding.state]);
        if self.site.bucket.is_none() {
            holding
                .points
                .insert(index, (holding.state, store.read().point()));
        }
    }
}

impl Observer for Inspector {
    fn resumed(&self, at: Option<LogId>, seen: &Seen<'_>, is_snapshot: bool) {
        self.site.record.note(
            if is_snapshot { "install" } else { "resume" },
            &[self.volume.1],
        );
        self.reach(at.map_or(0, |at| at.index), seen.store, |census| {
            let mut writes = Vec::new();
            let collect = |key: &[u8], revision| writes.extend(id_of(key).map(|id| (revision, id)));
            seen.store.read().for_each_live_key(collect);
            Ok(census.tree.state_of(writes)?)
        });
    }

    fn applied(&self, at: LogId, _: &[u8], seen: &Seen<'_>) {
        self.reach(at.index, seen.store, |census| {
            let Holding {
                cluster, mut state, ..
            } = *census.holding(self.volume);
            let (view, mut writes) = (seen.store.read(), Vec::new());
            let revisions = census.tree.get(state).revision + 1..=view.revision();
            if !revisions.is_empty() {
                view.backend().scan(revisions, &mut |at, encoded| {
                    writes.extend(id_of(record::key_of(encoded)).map(|id| (at.main, id)));
                    ControlFlow::Continue(())
                })?;
            }
            let time = self.site.record.now();
            for (revision, id) in writes {
                state = census.tree.add(
                    id,
                    Write {
                        parent: state,
                        revision,
                        cluster,
                        time,
                    },
                )?;
            }
            Ok(state)
        });
    }
}
