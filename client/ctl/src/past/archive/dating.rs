//! Decides whether another cluster's timeline can answer for a time.
//!
//! A timeline dates only its own cluster's writes. Its state is also that of a descendant, if the
//! descendant has inherited the next write, because no copy can precede a write that it has. From
//! the fork on, a copy may have served. Then only the connected cluster's marks can tell, and only
//! about itself.

use quoin_client::Error;
use quoin_offline::archive::{Catalog, Inheritance, REVISION_BUMP, Target};

use super::connected::{Place, marks_reach, revision_in_cluster};
use super::descent::Descent;
use super::point::{describe_end, is_after_end};
use crate::failure::{Failure, STATUS_ERROR};

/// What is known about one time, for a timeline that the cluster does not write.
#[derive(Debug)]
pub(super) struct Dating<'a> {
    catalog: &'a Catalog,
    target: Target,
    /// The timeline's last revision in the cluster's history, if that is recorded.
    fork: Option<i64>,
    /// The cluster's revision at the time.
    marked: Option<i64>,
    /// A standby marks changes when they arrive, so its source may have been further.
    has_followed: bool,
    /// Without a mark, neither the cluster nor one in between had begun by the time.
    is_before_copies: bool,
    /// Without a mark, no copy had written by the time, although one may have run.
    is_unwritten: bool,
    /// The cluster's, read after the listing.
    revision: i64,
}

impl<'a> Dating<'a> {
    pub(super) async fn new(
        descent: &Descent<'_>,
        catalog: &'a Catalog,
        time: i64,
    ) -> Result<Self, Error> {
        let target = Target::Time(time);
        let nearest = (descent.sources.iter()).find(|it| descent.lists(&it.timeline));
        let is_source = |it: &&Inheritance| it.timeline == catalog.id();
        let noted = match catalog.kept {
            // Without a timeline of its own, the archive does not know the cluster's last fork.
            Some(_) => nearest.filter(|_| !matches!(descent.place, Place::Writes(_))),
            None => descent.sources.iter().find(is_source),
        };
        let forks = [catalog.kept, noted.and_then(Inheritance::last_revision)];
        let fork = forks.into_iter().flatten().min();
        let has_marks = marks_reach(descent.client, time).await?;
        // The clusters in between have added nothing but bumps.
        let received = descent.sources.first().and_then(Inheritance::last_revision);
        let added = received.zip(fork).map(|(received, fork)| received - fork);
        Ok(Self {
            catalog,
            target,
            fork,
            marked: revision_in_cluster(descent.client, target).await?,
            has_followed: !descent.followed.is_empty(),
            is_before_copies: descent.revision <= 1 || has_marks && is_next_after(descent, catalog),
            is_unwritten: has_marks && added.is_some_and(|it| it >= 0 && it % REVISION_BUMP == 0),
            revision: descent.revision,
        })
    }

    /// Refuses a time by which the timeline's own cluster may have had writes beyond its end.
    pub(super) fn check_end(&self) -> Result<(), Failure> {
        let end = self.catalog.end().revision;
        let is_complete = match (self.fork, self.marked) {
            _ if !is_after_end(self.catalog, self.target) => true,
            (Some(fork), _) if fork == end && self.catalog.sequel.is_none() => true,
            (_, Some(marked)) => marked == end && !self.has_followed,
            (Some(_), None) => false,
            (None, None) => self.revision <= end && self.catalog.restored_from.is_none(),
        };
        if is_complete {
            return Ok(());
        }
        Err(self.refuse(describe_end(self.catalog, self.target).unwrap_or_else(|| {
            format!(
                "the timeline ends at revision {end}, and this cluster may have writes from before \
                 that time which it lacks"
            )
        })))
    }

    /// Refuses `revision`, the timeline's at the time, if a copy may have had another state then.
    pub(super) fn check_fork(&self, revision: i64) -> Result<(), Failure> {
        let is_same = match self.marked {
            _ if Some(revision) < self.fork => true,
            Some(marked) => marked <= revision && self.fork.is_none_or(|it| it == revision),
            None => self.is_before_copies || self.is_unwritten && self.fork == Some(revision),
        };
        if is_same {
            return Ok(());
        }
        let mut text = format!(
            "timeline {} was at revision {revision} then, but a copy from which this cluster \
             descends, or this cluster itself, may have served by that time",
            self.catalog.id()
        );
        if let Some(fork) = self.fork {
            text += &format!(". Their last common revision is {fork}");
        }
        if self.marked.is_some() {
            text +=
                ". This cluster has an earlier time mark, which is wrong if its clock was behind";
        }
        Err(self.refuse(text))
    }

    fn refuse(&self, text: String) -> Failure {
        let mut failure = Failure::new(STATUS_ERROR, text);
        failure.diagnosis = format!(
            "Next: give a revision instead of the time, or add --timeline={} to take that timeline's \
             state all the same",
            self.catalog.id()
        );
        failure
    }
}

/// Whether no cluster is known to have come between that of `catalog` and the connected one.
fn is_next_after(descent: &Descent<'_>, catalog: &Catalog) -> bool {
    let is_first_source = (descent.sources.first()).is_none_or(|it| it.timeline == catalog.id());
    match descent.own() {
        // A forced cluster notes no source, because it keeps its parent's marks.
        Some(own) => {
            let is_parent = (own.parent.as_ref()).is_some_and(|it| it.timeline == catalog.id());
            is_parent && (is_first_source || !own.has_source())
        }
        None => is_first_source && catalog.kept.is_none(),
    }
}
