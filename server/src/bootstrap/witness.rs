//! Gives Raft the state's ancestry and the process's flags, by which it finds forks and clones.

use std::sync::Arc;

use bytes::Bytes;
use quoin_base::config::{ServerConfig, Url};
use quoin_proto::quoinpb::MemberAttributes;
use quoin_raft::Witness;
use quoin_state::cluster::Cluster;
use quoin_store::mvcc::{
    Store,
    change_set::Position,
    lineage::{Ancestry, EpochId, Point, founding},
};

use super::{identity::Identity, stores::Stores};

#[derive(Debug)]
struct MemberWitness {
    store: Store,
    cluster: Cluster,
    attributes: MemberAttributes,
    peer_urls: Vec<String>,
    /// The member has drawn its id. One that an operator has restored or bootstrapped has not.
    is_enrolled: bool,
}

/// The witness of a process that is going to publish `attributes`.
pub(super) fn of(
    config: &ServerConfig,
    identity: &Identity,
    stores: &Stores,
    attributes: MemberAttributes,
) -> Arc<dyn Witness> {
    Arc::new(MemberWitness {
        store: stores.store.clone(),
        cluster: stores.cluster.clone(),
        attributes,
        peer_urls: texts(&config.advertise_peer_urls),
        is_enrolled: config.extended().manages_membership && identity.has_joined,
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
        let view = self.store.read();
        let point = match view.point() {
            Some(Point { epoch, position }) => vec![epoch.term, epoch.nonce, position.index],
            None => vec![view.backend().applied().map_or(0, |at| at.term)],
        };
        let fields = point.into_iter().chain(founding(view.backend()));
        fields.flat_map(u64::to_le_bytes).collect()
    }

    fn is_forked(&self, point: &[u8]) -> bool {
        let view = self.store.read();
        let fields = Vec::from_iter(point.as_chunks().0.iter().map(|it| u64::from_le_bytes(*it)));
        if let [_, theirs] | [_, _, _, theirs, ..] = fields[..]
            && founding(view.backend()).is_some_and(|own| own != theirs)
        {
            return true;
        }
        let [term, nonce, index, ..] = fields[..] else {
            // The peer has no epochs, as on a volume from before the finalization.
            return fields
                .first()
                .is_some_and(|term| view.lineage().began_before(*term));
        };
        let point = Point {
            epoch: EpochId { term, nonce },
            // A corrupt member may have another revision at the same entry, which is no fork.
            position: Position { revision: 0, index },
        };
        // A cluster from before 0.8.2 names no founding. But the same history would have the
        // peer's epoch once it has passed the point.
        let has_passed = (1..=view.position().index).contains(&index);
        match view.ancestry(point) {
            Ancestry::Ancestor => false,
            Ancestry::Forked { .. } => true,
            Ancestry::Ahead => has_passed,
            Ancestry::Unknown => has_passed && view.point().is_none(),
        }
    }

    fn has_run(&self, member: u64) -> bool {
        self.cluster.published_name(member).is_some()
    }

    fn has_derived_id(&self) -> bool {
        !self.is_enrolled
    }

    fn advertises(&self, peer_urls: &[String]) -> bool {
        self.peer_urls.iter().any(|url| peer_urls.contains(url))
    }

    fn is_configured_as(&self, peer_urls: &[String]) -> bool {
        let published = self.cluster.published_name(self.attributes.member_id);
        self.advertises(peer_urls) && (published.is_none() || self.cluster.has(&self.attributes))
    }
}
