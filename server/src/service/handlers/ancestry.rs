//! `quoinapipb.Ancestry`: whether a copy of the data belongs to this cluster's history.

use quoin_proto::quoinapipb::{AncestryRequest, AncestryResponse, HistoryPoint, Relation};
use quoin_proto::server::quoinapipb::ancestry_server;
use quoin_state::cluster::ArchiveMark;
use quoin_store::etcd_file::Provenance;
use quoin_store::mvcc::change_set::Position;
use quoin_store::mvcc::lineage::{Ancestry, EpochId, Point};
use tonic::{Request, Response, Status};

use crate::{duties::archive::earlier_timeline, service::Context};

#[derive(Debug)]
pub(crate) struct AncestryService(pub(crate) Context);

#[tonic::async_trait]
impl ancestry_server::Ancestry for AncestryService {
    async fn check(
        &self,
        request: Request<AncestryRequest>,
    ) -> Result<Response<AncestryResponse>, Status> {
        let context = &self.0;
        context.linearize().await?;
        let view = context.store.read();
        let relation = match request
            .into_inner()
            .point
            .map(|it| view.ancestry(point(it)))
        {
            None | Some(Ancestry::Unknown) => Relation::Unknown,
            Some(Ancestry::Ancestor) => Relation::Ancestor,
            // The view is current, so this history has not reached a point that is ahead of it.
            Some(Ancestry::Ahead | Ancestry::Forked { .. }) => Relation::Foreign,
        };
        let timeline = ArchiveMark::read(view.backend(), context.header.cluster_id).timeline;
        let source = Provenance::source_of(view.backend());
        let sources = source
            .iter()
            .flat_map(Provenance::line)
            .map(|it| it.timeline.clone());
        let earlier = earlier_timeline(&context.cluster, &timeline);
        Ok(Response::new(AncestryResponse {
            header: Some(context.header.with_revision(view.revision())),
            relation: relation.into(),
            source_timelines: earlier.into_iter().chain(sources).collect(),
            timeline,
        }))
    }
}

fn point(sent: HistoryPoint) -> Point {
    let HistoryPoint {
        term,
        nonce,
        revision,
        index,
    } = sent;
    Point {
        epoch: EpochId { term, nonce },
        position: Position { revision, index },
    }
}
