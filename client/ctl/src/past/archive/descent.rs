//! Refuses the state of a stranger, such as a drill or a clone, as the past of the cluster.
//!
//! A cluster that is empty, or has no archive and began after that one's end, may be reading the
//! archive of its lost predecessor.

use quoin_client::proto::quoinapipb::{HistoryPoint, Relation};
use quoin_client::{Client, Error};
use quoin_offline::archive::{Catalog, Inheritance, REVISION_BUMP, Sequel, Target, Wanted};
use tonic::Code;

use super::connected::{Place, relation_of, revision_in_cluster};
use super::point::Point;
use crate::failure::{Failure, STATUS_ERROR};

/// The cluster beside an archive.
pub(super) struct Descent<'a> {
    pub(super) client: &'a Client,
    pub(super) place: &'a Place,
    catalogs: &'a [Catalog],
    /// The cluster's, read after the listing.
    pub(super) revision: i64,
    /// Those of its restores, nearest first, and then `followed`.
    pub(super) sources: Vec<Inheritance>,
    /// The source that it has followed as a standby, if any.
    pub(super) followed: Vec<Inheritance>,
}

impl<'a> Descent<'a> {
    /// Asks the cluster for its sources.
    pub(super) async fn new(
        client: &'a Client,
        place: &'a Place,
        catalogs: &'a [Catalog],
        revision: i64,
    ) -> Result<Self, Error> {
        let followed = inherited(client.followed().await)?;
        let mut sources = inherited(client.restored_from().await)?;
        sources.extend_from_slice(&followed);
        Ok(Self {
            client,
            place,
            catalogs,
            revision,
            sources,
            followed,
        })
    }

    /// The timeline that the cluster writes.
    pub(super) fn own(&self) -> Option<&Catalog> {
        self.catalogs.iter().find(|it| self.place.writes(it))
    }

    /// `catalog`, without a sequel that only the cluster's own first writes have made.
    pub(super) fn view_of(&self, catalog: &Catalog) -> Catalog {
        let is_copied_whole = |source: &Inheritance| {
            source.timeline == catalog.id()
                && source.last_revision() == Some(catalog.end().revision)
        };
        let mut viewed = catalog.clone();
        let is_own = |it: &mut Sequel| self.own().is_some_and(|own| own.id() == it.timeline);
        if self.sources.first().is_some_and(is_copied_whole) {
            viewed.sequel.take_if(is_own);
        }
        viewed
    }

    /// Whether the archive has the timeline `id`.
    pub(super) fn lists(&self, id: &str) -> bool {
        self.catalogs.iter().any(|it| it.id() == id)
    }

    /// `point` is what `catalog`, which the cluster does not write, has for `target`.
    pub(super) async fn check(
        &self,
        catalog: &Catalog,
        target: Target,
        point: &Point,
    ) -> Result<(), Failure> {
        assert!(!self.place.writes(catalog), "no stranger");
        let wanted = Wanted {
            catalog,
            revision: point.position.revision,
            is_by_time: matches!(target, Target::Time(_)),
        };
        if !self.is_suspect(wanted, target, point.time).await?
            || (self.followed.iter()).any(|it| it.has_copied(wanted, self.catalogs))
            || relation_of(self.client, catalog, Some(point.position)).await? == Relation::Ancestor
        {
            return Ok(());
        }
        let text = "this cluster has a history of its own, and nothing shows that it descends from \
                    that state of the archive";
        let mut failure = Failure::new(STATUS_ERROR, text);
        failure.diagnosis = format!(
            "Next: check the URL in --archive, or leave it out for this cluster's own history. If \
             that state is the one you mean, add --timeline={}",
            catalog.id()
        );
        Err(failure)
    }

    /// Whether `wanted`, which dates from `time`, needs a proof by the cluster's epochs or notes.
    async fn is_suspect(
        &self,
        wanted: Wanted<'_>,
        target: Target,
        time: i64,
    ) -> Result<bool, Error> {
        let (client, catalog, sources) = (self.client, wanted.catalog, &self.sources);
        let marked = async |time| revision_in_cluster(client, Target::Time(time)).await;
        // Revision 1 is that of an empty store.
        let has_data = self.revision > 1;
        let asked = match target {
            Target::Time(asked) => asked,
            _ => time,
        };
        Ok(match (self.place, target) {
            (Place::Writes(_), Target::Revision(it)) if catalog.may_share_number(it) => {
                sources.iter().any(|it| it.doubts(wanted))
            }
            // Its own archive also has the writes that its restore has discarded.
            (Place::Writes(_), _) => sources.iter().any(|it| it.refutes(wanted)),
            // A restore drops all marks, so a copy with one ran beside its original by then.
            (Place::Descends, _) => {
                sources.iter().any(|it| it.doubts(wanted))
                    || marked(asked.max(time)).await?.is_some()
            }
            (Place::Forked(id), _) => id == catalog.id(),
            (Place::Elsewhere, _) => has_data,
            // A standby is no new cluster, although its marks begin with its seed.
            (Place::Unknown, _) if !sources.is_empty() => has_data,
            // Nor is one that a restore has bumped.
            (Place::Unknown, _) if self.revision > REVISION_BUMP => true,
            // The cluster has a revision of that number itself.
            (Place::Unknown, Target::Revision(it)) if has_data && it <= self.revision => true,
            (Place::Unknown, _) => {
                // A predecessor's last upload precedes this cluster's first write.
                let last = catalog.dated().map(|it| it.time).fold(asked, i64::max);
                marked(last).await? > Some(1)
            }
        })
    }
}

/// Empty for a server without `Ancestry`.
fn inherited(
    reply: Result<impl IntoIterator<Item = (String, Vec<HistoryPoint>)>, Error>,
) -> Result<Vec<Inheritance>, Error> {
    let of = |(timeline, points)| Inheritance { timeline, points };
    match reply {
        Err(Error::Server(refusal)) if refusal.code == Code::Unimplemented => Ok(Vec::new()),
        reply => Ok(reply?.into_iter().map(of).collect()),
    }
}
