//! Finds the place of the connected cluster among an archive's timelines.

use quoin_client::proto::etcdserverpb::ResponseHeader;
use quoin_client::proto::quoinapipb::{AncestryRequest, HistoryPoint, Relation};
use quoin_client::{Client, Error};
use quoin_offline::archive::{Catalog, Role, view_from};
use tonic::Code;

/// How the cluster relates to an archive.
#[derive(Debug)]
pub(crate) enum Place {
    /// It writes the timeline with this id.
    Writes(String),
    /// It has its data from one of the timelines.
    Descends,
    /// It names none of them.
    Unknown,
}

/// Marks `catalogs` for a reader of the cluster's past. `cluster` was read after the listing, and
/// `named` is the value of `--timeline`.
pub(crate) async fn locate(
    client: &Client,
    catalogs: &mut [Catalog],
    cluster: &ResponseHeader,
    named: Option<&str>,
) -> Result<Place, Error> {
    let (own, sources) = match client.check_ancestry(AncestryRequest::default()).await {
        Ok(reply) => (reply.timeline, reply.source_timelines),
        Err(Error::Server(refusal)) if refusal.code == Code::Unimplemented => (
            guess(catalogs, cluster, named).unwrap_or_default(),
            Vec::new(),
        ),
        Err(error) => return Err(error),
    };
    let find = |id: &String| catalogs.iter().find(|it| it.id() == id);
    let Some(tip) = [&own].into_iter().chain(&sources).find_map(find) else {
        return Ok(Place::Unknown);
    };
    // A clone goes on naming its original's timeline, unless it meets that in its own archive.
    let is_current = tip.id() == own
        && tip.end().revision <= cluster.revision
        && relation_of(client, tip).await? != Relation::Foreign;
    let id = tip.id().to_owned();
    view_from(catalogs, Some(&id));
    let current = catalogs.iter_mut().find(|it| is_current && it.id() == id);
    Ok(current.map_or(Place::Descends, |current| {
        // A forced clone has left this timeline, but the cluster has not.
        current.forked_after = None;
        Place::Writes(id)
    }))
}

/// What the epochs say of the end of `catalog` and the cluster's history.
pub(crate) async fn relation_of(client: &Client, catalog: &Catalog) -> Result<Relation, Error> {
    let end = catalog.head.as_ref().and_then(|head| head.point());
    let point = end.map(|end| HistoryPoint {
        term: end.epoch.term,
        nonce: end.epoch.nonce,
        revision: end.position.revision,
        index: end.position.index,
    });
    match client.check_ancestry(AncestryRequest { point }).await {
        Err(Error::Server(refusal)) if refusal.code == Code::Unimplemented => {
            Ok(Relation::default())
        }
        reply => Ok(reply?.relation()),
    }
}

/// The timeline of a cluster before 0.8.1, which does not name it: the last with its id. After a
/// fork two clusters have that id, and only `--timeline` says which one this is.
fn guess(all: &[Catalog], cluster: &ResponseHeader, named: Option<&str>) -> Option<String> {
    let cluster_id = |it: &Catalog| it.head.as_ref().map(|head| head.cluster_id);
    let own = all
        .iter()
        .filter(|it| cluster_id(it) == Some(cluster.cluster_id));
    let mut newest = own.clone().max_by_key(|it| it.role);
    if newest.is_some_and(|it| it.role == Role::Rival && it.parent.is_some()) {
        let mut claimants = own.filter(|it| it.role >= Role::Owner);
        newest = claimants.find(|it| named == Some(it.id()));
    }
    let newest = newest.filter(|it| it.end().revision <= cluster.revision);
    newest.map(|it| it.id().to_owned())
}
