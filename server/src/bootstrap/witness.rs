//! Gives Raft the state's ancestry and the process's flags, by which it finds forks and clones.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use quoin_base::config::{ServerConfig, Url};
use quoin_proto::quoinpb::MemberAttributes;
use quoin_raft::Witness;
use quoin_state::cluster::Cluster;
use quoin_store::mvcc::{
    Store,
    change_set::Position,
    lineage::{Ancestry, EpochId, Point},
};

use super::stores::Stores;

#[derive(Debug)]
struct MemberWitness {
    store: Store,
    cluster: Cluster,
    attributes: MemberAttributes,
    peer_urls: Vec<String>,
}

/// The witness of a process that is going to publish `attributes`.
pub(super) fn of(
    config: &ServerConfig,
    stores: &Stores,
    attributes: MemberAttributes,
) -> Arc<dyn Witness> {
    Arc::new(MemberWitness {
        store: stores.store.clone(),
        cluster: stores.cluster.clone(),
        attributes,
        peer_urls: texts(&config.advertise_peer_urls),
    })
}

/// What a member with these flags publishes about itself.
pub(super) fn attributes(config: &ServerConfig, member_id: u64) -> MemberAttributes {
    MemberAttributes {
        member_id,
        name: config.name.clone(),
        client_urls: texts(&config.advertise_client_urls),
    }
}

pub(super) fn texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(|url| url.as_str().to_owned()).collect()
}

impl Witness for MemberWitness {
    fn point(&self) -> Bytes {
        let Some(Point { epoch, position }) = self.store.read().point() else {
            return Bytes::new();
        };
        let fields = [epoch.term, epoch.nonce, position.index].map(u64::to_le_bytes);
        Bytes::copy_from_slice(fields.as_flattened())
    }

    fn is_forked(&self, mut point: &[u8]) -> bool {
        let [Ok(term), Ok(nonce), Ok(index)] = [(); 3].map(|()| point.try_get_u64_le()) else {
            return false;
        };
        let point = Point {
            epoch: EpochId { term, nonce },
            // A corrupt member may have another revision at the same entry, which is no fork.
            position: Position { revision: 0, index },
        };
        let view = self.store.read();
        // A cluster that was bootstrapped again records no epochs until all its founders have
        // started. The same history would have the peer's epoch once it has passed the point.
        let has_passed = (1..=view.position().index).contains(&index);
        match view.ancestry(point) {
            Ancestry::Ancestor => false,
            Ancestry::Forked { .. } => true,
            Ancestry::Ahead => has_passed,
            Ancestry::Unknown => has_passed && view.point().is_none(),
        }
    }

    fn advertises(&self, peer_urls: &[String]) -> bool {
        self.peer_urls.iter().any(|url| peer_urls.contains(url))
    }

    fn is_configured_as(&self, peer_urls: &[String]) -> bool {
        let published = self.cluster.published_name(self.attributes.member_id);
        self.advertises(peer_urls) && (published.is_none() || self.cluster.has(&self.attributes))
    }
}
