//! The writes that each volume holds and each cluster has acknowledged.
//!
//! Any volume may have the last copy of a write. So only an accident may take an applied write from
//! it: the product must never move it to another branch of the tree.

use std::collections::BTreeMap;

use quoin_store::mvcc::lineage::Point;

use super::tree::{ClusterNumber, Tree, WriteId};

/// A site, and the id of a member on its network.
pub(crate) type VolumeId = (usize, u64);

#[derive(Debug, Default)]
pub(crate) struct Census {
    pub(crate) tree: Tree,
    pub(crate) clusters: Vec<Cluster>,
    pub(crate) volumes: BTreeMap<VolumeId, Holding>,
    /// The last id that a client has taken.
    pub(crate) last_write: WriteId,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cluster {
    /// The newest state that a client was told of.
    pub(crate) answered: WriteId,
    /// Once volumes were rolled back: the size of a quorum. Its members may have forked since.
    pub(crate) rolled_back_quorum: Option<usize>,
    /// Counts the volumes that were rolled back.
    pub(crate) rollbacks_count: u32,
    /// It has no claim to the archive.
    pub(crate) is_drill: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Holding {
    pub(crate) cluster: ClusterNumber,
    /// The state of the store.
    pub(crate) state: WriteId,
    /// The newest state that the member knows to be committed; ahead of `state` after a restart.
    pub(crate) held: WriteId,
    /// The part of `held` that it still knows of after a crash.
    pub(crate) stored: WriteId,
    /// The next `stored`, once the log is durable beyond this index.
    pending: Option<(WriteId, u64)>,
    /// When the last answered read and the last answered write were sent, in milliseconds.
    pub(crate) served_at: [u64; 2],
    /// The state and the product's name for it by log index, only at a site without an archive.
    pub(crate) points: BTreeMap<u64, (WriteId, Option<Point>)>,
}

/// What an answer must include, taken when the request is sent.
#[derive(Debug)]
pub(crate) struct Floor {
    number: ClusterNumber,
    cluster: Cluster,
    own: WriteId,
    of_peers: Vec<WriteId>,
}

impl Holding {
    /// A member stores its commit index with the next write of its log.
    pub(crate) fn note_log(&mut self, last_index: u64, durable_index: u64) {
        if let Some((state, _)) = self.pending.take_if(|(_, index)| durable_index > *index) {
            self.stored = state;
        }
        self.pending.get_or_insert((self.held, last_index));
    }

    pub(crate) fn restart(&mut self) {
        (self.held, self.pending) = (self.stored, None);
    }
}

impl Census {
    pub(crate) fn add_cluster(&mut self) -> ClusterNumber {
        self.clusters.push(Cluster::default());
        self.clusters.len() - 1
    }

    pub(crate) fn holding(&mut self, volume: VolumeId) -> &mut Holding {
        self.volumes.entry(volume).or_default()
    }

    pub(crate) fn cluster_of(&mut self, volume: VolumeId) -> &mut Cluster {
        let number = self.holding(volume).cluster;
        &mut self.clusters[number]
    }

    /// The store of `volume` has reached `state`.
    pub(crate) fn reach(&mut self, volume: VolumeId, state: WriteId) -> Result<(), String> {
        let held = self.holding(volume).held;
        let lost = || format!("has overwritten committed write {held} with the history of {state}");
        let later = self.tree.later(held, state).ok_or_else(lost)?;
        let holding = self.holding(volume);
        (holding.state, holding.held) = (state, later);
        Ok(())
    }

    pub(crate) fn floor(&mut self, volume: VolumeId) -> Floor {
        let Holding {
            cluster: number,
            held: own,
            ..
        } = *self.holding(volume);
        let peers = self.volumes.values().filter(|it| it.cluster == number);
        Floor {
            number,
            cluster: self.clusters[number],
            own,
            of_peers: peers.map(|it| it.held).collect(),
        }
    }

    /// A linearizable request was answered from `state`.
    pub(crate) fn answer(&mut self, floor: &Floor, state: WriteId) -> Result<(), String> {
        let lacks = |write: &WriteId| !self.tree.has(state, *write);
        let cluster = &mut self.clusters[floor.number];
        // After a rollback, Raft cannot keep a write in service that only a minority knows of.
        let is_stale = match floor.cluster.rolled_back_quorum {
            // The floor counts writes that the accident has taken from their volumes since.
            _ if cluster.rollbacks_count != floor.cluster.rollbacks_count => false,
            Some(quorum) => floor.of_peers.iter().filter(|it| lacks(it)).count() >= quorum,
            None => lacks(&floor.cluster.answered),
        };
        if is_stale || lacks(&floor.own) {
            return Err(format!(
                "gives a stale answer, from write {state} after {floor:?}"
            ));
        }
        cluster.answered = self.tree.later(cluster.answered, state).unwrap_or(state);
        Ok(())
    }
}
