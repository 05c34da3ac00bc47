//! Finds the place of the connected cluster among an archive's timelines.

use quoin_base::wall_time::MARKS_AGE_MAX;
use quoin_client::proto::FIRST_MARKS_LOST;
use quoin_client::proto::etcdserverpb::ResponseHeader;
use quoin_client::proto::quoinapipb::{AncestryRequest, HistoryPoint, Relation, RevisionAtRequest};
use quoin_client::{Client, Error, ServerErrorKind};
use quoin_offline::archive::{Catalog, Position, Role, Target, view_from};
use tonic::Code;

/// How the cluster relates to an archive.
#[derive(Debug)]
pub(crate) enum Place {
    /// It writes the timeline with this id.
    Writes(String),
    /// It has its data from one of the timelines.
    Descends,
    /// It names one of them, which a clone or its original has continued differently.
    Forked(String),
    /// It names none of them, but one in another archive.
    Elsewhere,
    /// It has neither a timeline nor a source.
    Unknown,
}

impl Place {
    /// Whether `catalog` is the cluster's own timeline.
    pub(super) fn writes(&self, catalog: &Catalog) -> bool {
        matches!(self, Self::Writes(id) if id == catalog.id())
    }
}

/// Marks `catalogs` for a reader of the cluster's past. `cluster` was read after the listing, and
/// `named` is the value of `--timeline`. Drops the timeline of a cluster that has no data yet.
pub(crate) async fn locate(
    client: &Client,
    catalogs: &mut Vec<Catalog>,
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
    // A cluster that has started empty and is still at revision 1 has no past but the owner's.
    let is_blank = |it: &Catalog| it.id() == own && it.parent.is_none() && it.role != Role::Owner;
    if cluster.revision <= 1 && named.is_none() {
        catalogs.retain(|it| !is_blank(it));
    }
    let find = |id: &String| catalogs.iter().find(|it| it.id() == id);
    let Some(tip) = [&own].into_iter().chain(&sources).find_map(find) else {
        // Successors and rivals may be drills.
        let claimants = catalogs.iter_mut().filter(|it| it.role > Role::Owner);
        claimants.for_each(|it| it.is_disputed = true);
        return Ok(match own.is_empty() && sources.is_empty() {
            true => Place::Unknown,
            false => Place::Elsewhere,
        });
    };
    // A clone goes on naming its original's timeline, unless it meets that in its own archive.
    let is_forked = tip.id() == own && relation_of(client, tip, None).await? == Relation::Foreign;
    let is_current = tip.id() == own && tip.end().revision <= cluster.revision && !is_forked;
    let id = tip.id().to_owned();
    view_from(catalogs, Some(&id));
    if is_forked {
        return Ok(Place::Forked(id));
    }
    let current = catalogs.iter_mut().find(|it| is_current && it.id() == id);
    Ok(current.map_or(Place::Descends, |current| {
        // A forced clone has left this timeline, but the cluster has not.
        current.forked_after = None;
        Place::Writes(id)
    }))
}

/// Whether the epochs show that `catalog` is the cluster's history up to `position`, or to its end.
pub(crate) async fn relation_of(
    client: &Client,
    catalog: &Catalog,
    position: Option<Position>,
) -> Result<Relation, Error> {
    // Only the ends of objects have a known epoch.
    let later = catalog
        .dated()
        .filter(|it| position.is_some_and(|at| at <= it.to));
    let next = later.min_by_key(|it| it.to).and_then(|it| it.point());
    let end = next.or_else(|| catalog.head.as_ref()?.point());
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

/// `None` for a time without a mark, as at an etcd, and for a target that only an archive has.
pub(super) async fn revision_in_cluster(
    client: &Client,
    target: Target,
) -> Result<Option<i64>, Error> {
    match target {
        Target::Revision(revision) => Ok(Some(revision)),
        Target::Time(time) => match client.revision_at(RevisionAtRequest { time }).await {
            Err(Error::Server(refusal)) if refusal.code == Code::Unimplemented => Ok(None),
            // A time that a member's slow clock calls the future may well have a mark.
            Err(error) if error.server_kind() == Some(ServerErrorKind::NoTimeMark) => Ok(None),
            found => Ok(Some(found?.revision)),
        },
        Target::Latest | Target::Position(_) => Ok(None),
    }
}

/// Whether the lack of a mark for `time` shows that the cluster had not begun by then.
pub(super) async fn marks_reach(client: &Client, time: i64) -> Result<bool, Error> {
    let age = chrono::Utc::now().timestamp_millis().saturating_sub(time);
    let is_lost = match client.revision_at(RevisionAtRequest { time }).await {
        Ok(_) => false,
        Err(Error::Server(refusal))
            if refusal.code == Code::Unimplemented
                || refusal.kind == ServerErrorKind::NoTimeMark =>
        {
            refusal.message.contains(FIRST_MARKS_LOST)
        }
        Err(error) => return Err(error),
    };
    Ok(age < MARKS_AGE_MAX && !is_lost)
}
