//! Refuses the state of a stranger, such as a drill or a clone, as the past of the cluster.
//!
//! A cluster that is empty, or has no archive and began after that one's end, may be reading the
//! archive of its lost predecessor.

use quoin_client::proto::quoinapipb::{HistoryPoint, Relation};
use quoin_client::{Client, Error};
use quoin_offline::archive::{Catalog, Inheritance, REVISION_BUMP, Target, Wanted};
use tonic::Code;

use super::connected::{Place, relation_of, revision_in_cluster};
use super::point::Point;
use crate::failure::{Failure, STATUS_ERROR};

/// The cluster beside an archive.
pub(super) struct Descent<'a> {
    pub(super) client: &'a Client,
    pub(super) place: &'a Place,
    pub(super) catalogs: &'a [Catalog],
    /// The cluster's, read after the listing.
    pub(super) revision: i64,
}

impl Descent<'_> {
    /// `point` is what `catalog` has for `target`.
    pub(super) async fn check(
        &self,
        catalog: &Catalog,
        target: Target,
        point: &Point,
    ) -> Result<(), Failure> {
        let wanted = Wanted {
            catalog,
            revision: point.position.revision,
            is_by_time: matches!(target, Target::Time(_)),
        };
        if matches!(self.place, Place::Writes(id) if id == catalog.id()) {
            return Ok(());
        }
        let followed = inherited(self.client.followed().await)?;
        let mut sources = inherited(self.client.restored_from().await)?;
        sources.extend_from_slice(&followed);
        if !self
            .is_suspect(wanted, &sources, target, point.time)
            .await?
        {
            return Ok(());
        }
        // The source may have idled at a common state, while this cluster went on from there.
        let has_passed = wanted.is_by_time
            && !matches!(self.place, Place::Writes(_))
            && revision_in_cluster(self.client, target).await? > Some(wanted.revision);
        if !has_passed
            && ((followed.iter()).any(|it| it.has_copied(wanted, self.catalogs))
                || relation_of(self.client, catalog, Some(point.position)).await?
                    == Relation::Ancestor)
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
        sources: &[Inheritance],
        target: Target,
        time: i64,
    ) -> Result<bool, Error> {
        let (client, catalog) = (self.client, wanted.catalog);
        let marked = async |time| revision_in_cluster(client, Target::Time(time)).await;
        let is_undated = |it: &Inheritance| wanted.is_by_time && it.ends_at(wanted);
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
            (Place::Writes(own), _) => {
                // No object dates the writes of a copy that had no archive.
                let is_indirect = sources.first().is_some_and(Inheritance::is_nameless);
                let own = self.catalogs.iter().find(|it| it.id() == own);
                let parent = own.and_then(|it| it.parent.as_ref());
                let is_parent = parent.is_some_and(|it| it.timeline == catalog.id());
                // The cluster in between may have served by then, before it used the archive.
                let is_bypassed = wanted.is_by_time
                    && catalog.may_overlap_child(wanted.revision)
                    && (is_indirect || !is_parent);
                is_bypassed
                    || (sources.iter())
                        .any(|it| it.refutes(wanted) || is_indirect && is_undated(it))
            }
            // A restore drops all marks, so a copy with one ran beside its original by then.
            (Place::Descends, _) => {
                // A second restore has dropped the marks of the first copy.
                sources.iter().any(|it| it.doubts(wanted))
                    || sources.iter().skip(1).any(is_undated)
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
