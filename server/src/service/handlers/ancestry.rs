//! `quoinapipb.Ancestry`: whether a copy of the data belongs to this cluster's history.

use quoin_archive::Parent;
use quoin_proto::quoinapipb::{AncestryRequest, AncestryResponse, HistoryPoint, Relation};
use quoin_proto::server::quoinapipb::ancestry_server;
use quoin_state::cluster::{ArchiveMark, archive_note};
use quoin_store::etcd_file::Provenance;
use quoin_store::mvcc::change_set::Position;
use quoin_store::mvcc::lineage::{Ancestry, EpochId, Point};
use tonic::{Request, Response, Status, metadata::MetadataValue};

use crate::service::Context;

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
        let earlier = archive_note::read(&context.cluster, archive_note::PARENT_SLOT, &timeline)
            .and_then(|json| serde_json::from_str::<Parent>(&json).ok())
            .map(|parent| parent.timeline);
        let mut reply = Response::new(AncestryResponse {
            header: Some(context.header.with_revision(view.revision())),
            relation: relation.into(),
            source_timelines: earlier.into_iter().chain(sources).collect(),
            timeline,
        });
        // Metadata, because programs that build the message would break on a new field.
        if let Some(point) = view.point()
            && let Ok(text) = point_text(point).parse()
        {
            let metadata = reply.metadata_mut();
            metadata.insert(quoin_proto::POINT_KEY, text);
            metadata.insert(quoin_proto::POINT_INDEX_KEY, point.position.index.into());
        }
        if let Some(Ok(text)) = source.map(|it| sources_text(&it).parse()) {
            reply.metadata_mut().insert(quoin_proto::SOURCES_KEY, text);
        }
        let mark = context.moving.mark();
        let is_standby = mark.follows() && !mark.is_of_etcd();
        if is_standby || mark.is_promoted {
            let side = MetadataValue::from_static(if is_standby { "standby" } else { "promoted" });
            reply
                .metadata_mut()
                .insert(quoin_proto::UNCOMPARED_KEY, side);
        }
        if let source_id @ 1.. = mark.source.cluster_id {
            reply
                .metadata_mut()
                .insert(quoin_proto::SOURCE_ID_KEY, source_id.into());
        }
        if let Some(text) = context.mover.followed().and_then(|it| it.parse().ok()) {
            reply.metadata_mut().insert(quoin_proto::FOLLOWED_KEY, text);
        }
        Ok(reply)
    }
}

fn point_text(Point { epoch, position }: Point) -> String {
    format!("{}.{}.{}", epoch.term, epoch.nonce, position.revision)
}

fn sources_text(source: &Provenance) -> String {
    let texts = source.line().map(|source| {
        let points = source.epochs.iter().filter_map(|it| {
            let (epoch, position) = (it.id, it.end?);
            Some(point_text(Point { epoch, position }))
        });
        format!("{} {}", source.timeline, Vec::from_iter(points).join(" "))
    });
    let nameless = source
        .is_indirect
        .then(|| quoin_proto::NAMELESS_SOURCE.to_owned());
    Vec::from_iter(nameless.into_iter().chain(texts))
        .join(",")
        .trim_end()
        .to_owned()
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
