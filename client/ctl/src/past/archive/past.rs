//! An archive as the past of the connected cluster, for history, diff and revert.
//!
//! After a restore, one revision number can mean different states in the archive and in the
//! cluster. So a state of the archive leaves this module as pairs, and the cluster's own history
//! only continues the timeline that the cluster writes.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoin_base::key_range::KeyRange;
use quoin_client::proto::etcdserverpb::{RangeRequest, ResponseHeader};
use quoin_client::{Client, Error, Get, KeyValue, ServerErrorKind};
use quoin_offline::archive::{
    ArchiveError, Catalog, Position, Role, Target, Versions, choose, is_own_time,
};
use tonic::Code;

use super::connected::{Place, locate, revision_in_cluster};
use super::dating::Dating;
use super::descent::Descent;
use super::point::{Point, is_after_end};
use super::refill;
use super::source::{Source, refuse_flags};
use crate::failure::{Failure, STATUS_ERROR};
use crate::files::{aside, failure};
use crate::flags::Flags;
use crate::past::moment::warn_if_copied;

/// The pairs of a range, by key.
pub(crate) type Pairs = BTreeMap<Bytes, KeyValue>;

/// One end of a comparison.
#[derive(Debug)]
pub(crate) enum State {
    /// A revision of the cluster; 0 is the newest.
    Cluster(i64),
    /// Pairs from an archive with their revision there, or from a backup with 0.
    Saved(Pairs, i64),
}

/// The archive of `--archive`, as it relates to the cluster.
#[derive(Debug)]
pub(crate) struct ArchivedPast {
    source: Source,
    catalogs: Vec<Catalog>,
    /// Read after the listing, so no object of this cluster is beyond its revision.
    cluster: ResponseHeader,
    place: Place,
    /// A key that the user may read.
    key: Bytes,
}

impl ArchivedPast {
    /// Lists the archive; `None` without `--archive`. The user must be allowed to read `key`.
    pub(crate) async fn open(
        flags: Flags<'_>,
        client: &Client,
        key: Bytes,
    ) -> Result<Option<Self>, Failure> {
        if !flags.is_given("archive") {
            return refuse_flags(flags, &["timeline", "work-dir"]).map(|()| None);
        }
        let source = Source::new(flags, flags.text("archive"))?;
        let (mut catalogs, source) = aside(move || Ok((source.catalogs()?, source))).await?;
        let request = RangeRequest {
            key: key.clone(),
            count_only: true,
            ..RangeRequest::default()
        };
        let cluster = client
            .get(Get::from(request))
            .await?
            .header
            .unwrap_or_default();
        let place = locate(client, &mut catalogs, &cluster, source.timeline.as_deref()).await?;
        Ok(Some(Self {
            source,
            catalogs,
            cluster,
            place,
            key,
        }))
    }

    /// The state of `range` at `target`; says on stderr where it is from. The cluster continues
    /// the timeline that it writes, and any timeline for the later end of a diff.
    pub(crate) async fn state(
        &self,
        client: &Client,
        target: Target,
        range: KeyRange,
        is_later_end: bool,
    ) -> Result<State, Failure> {
        match self.find(client, target, range, is_later_end).await {
            Err(failure) if self.source.timeline.is_none() => {
                Err(self.with_own_history(client, target, failure).await)
            }
            found => found,
        }
    }

    async fn find(
        &self,
        client: &Client,
        target: Target,
        range: KeyRange,
        is_later_end: bool,
    ) -> Result<State, Failure> {
        if let Some(revision) = self.served_unarchived(client, target).await? {
            crate::complain(&format!(
                "Using revision {revision} of the cluster, because its timeline lacks that time."
            ));
            return Ok(State::Cluster(revision));
        }
        let catalog = self.undisputed(self.choose(target)?, target)?;
        if self.is_current(catalog) && self.source.timeline.is_none() {
            refill::check(catalog, &self.catalogs, target, &self.source)?;
        }
        if is_after_end(catalog, target)
            && (is_later_end || self.is_current(catalog))
            && let Some(revision) = revision_in_cluster(client, target).await?
            && (revision > catalog.end().revision || !self.is_current(catalog))
        {
            crate::complain(&format!(
                "Using revision {revision} of the cluster, because the archive ends before it."
            ));
            if matches!(target, Target::Time(_)) {
                warn_if_copied(client, revision).await;
            }
            return Ok(State::Cluster(revision));
        }
        let (point, pairs) = match (&self.source.timeline, self.is_current(catalog)) {
            (Some(_), _) => self.read(catalog, target, range).await?,
            (None, true) => self.read_own(client, catalog, target, range).await?,
            (None, false) => self.read_other(client, catalog, target, range).await?,
        };
        crate::complain(&format!("Using {point}."));
        if !self.is_current(catalog) {
            crate::complain(match catalog.is_distrusted {
                true => "This cluster does not write that timeline.",
                false => "That timeline is of another cluster, or from before a restore.",
            });
        }
        Ok(State::Saved(pairs, point.position.revision))
    }

    async fn read(
        &self,
        catalog: &Catalog,
        target: Target,
        range: KeyRange,
    ) -> Result<(Point, Pairs), Failure> {
        let (source, chosen) = (self.source.clone(), catalog.clone());
        let read = move || {
            Point::read(&source, &chosen, target, |past, told| {
                past.pairs(&range, told)
            })
        };
        aside(read).await.map_err(|mut failure| {
            // Its advice is the end of the timeline, which a restore may have discarded.
            if matches!(target, Target::Revision(_))
                && !self.is_current(catalog)
                && is_after_end(catalog, target)
            {
                failure.diagnosis = format!(
                    "Next: for a revision of this cluster, which is at {}, leave out --archive. \
                     Timeline {} is of another cluster or from before a restore; `quoinctl \
                     archive list {}` shows what the archive has",
                    self.cluster.revision,
                    catalog.id(),
                    self.source.word()
                );
            }
            failure
        })
    }

    async fn read_own(
        &self,
        client: &Client,
        catalog: &Catalog,
        target: Target,
        range: KeyRange,
    ) -> Result<(Point, Pairs), Failure> {
        let read = self.read(catalog, target, range).await?;
        // The cluster's marks show that a clock went back before the next upload does.
        if let Err(error) = revision_in_cluster(client, target).await
            && matches!(&error, Error::Server(it) if it.code == Code::FailedPrecondition)
        {
            return Err(error.into());
        }
        Ok(read)
    }

    /// Reads a state that the cluster must have inherited, and have had at a given time.
    async fn read_other(
        &self,
        client: &Client,
        catalog: &Catalog,
        target: Target,
        range: KeyRange,
    ) -> Result<(Point, Pairs), Failure> {
        let descent =
            Descent::new(client, &self.place, &self.catalogs, self.cluster.revision).await?;
        let catalog = &descent.view_of(catalog);
        let dating = match target {
            Target::Time(time) => Some(Dating::new(&descent, catalog, time).await?),
            _ => None,
        };
        dating.iter().try_for_each(Dating::check_end)?;
        let (point, pairs) = self.read(catalog, target, range).await?;
        descent.check(catalog, target, &point).await?;
        (dating.iter()).try_for_each(|it| it.check_fork(point.position.revision))?;
        Ok((point, pairs))
    }

    /// Adds to a refusal that the cluster has `target` itself.
    async fn with_own_history(
        &self,
        client: &Client,
        target: Target,
        mut failure: Failure,
    ) -> Failure {
        let Ok(Some(revision)) = revision_in_cluster(client, target).await else {
            return failure;
        };
        let is_readable = self.probe(client, revision).await.is_ok();
        let note = match target {
            Target::Time(_) => format!(
                "Note: by its marks, the cluster had reached revision {revision} by then, so a \
                 lower one lacks earlier writes{}",
                match is_readable {
                    true => ". The command works without --archive",
                    false => "",
                }
            ),
            _ if !is_readable || failure.diagnosis.contains("--archive") => return failure,
            _ => format!("Note: for the cluster's own revision {revision}, leave out --archive"),
        };
        let diagnosis = format!("{note}\n{}", failure.diagnosis);
        diagnosis.trim_end().clone_into(&mut failure.diagnosis);
        failure
    }

    /// Whether the cluster can still read `revision`.
    async fn probe(&self, client: &Client, revision: i64) -> Result<(), Error> {
        let request = RangeRequest {
            key: self.key.clone(),
            revision,
            count_only: true,
            ..RangeRequest::default()
        };
        client.get(Get::from(request)).await.map(drop)
    }

    /// The cluster's revision, if it served by itself at a time that its timeline lacks. Its
    /// parent's timeline must not answer for that time.
    async fn served_unarchived(
        &self,
        client: &Client,
        target: Target,
    ) -> Result<Option<i64>, Failure> {
        let (Target::Time(time), None, Some(current)) =
            (target, &self.source.timeline, self.current())
        else {
            return Ok(None);
        };
        let Some(parent) = &current.parent else {
            return Ok(None);
        };
        if is_own_time(current, &self.catalogs, time) {
            return Ok(None);
        }
        // A restore drops all marks. A forced cluster keeps its parent's, and a standby's are times
        // of arrival.
        let first_own = match current.followed_until {
            Some(until) => until.max(parent.revision + 1),
            None => parent.revision + i64::from(!current.has_source()),
        };
        let revision = revision_in_cluster(client, target).await?;
        let Some(revision) = revision.filter(|it| *it >= first_own) else {
            return Ok(None);
        };
        // Marks of its own from before the last inherited write are those of a slow clock.
        let parents = self.catalogs.iter().filter(|it| it.id() == parent.timeline);
        let inherited = parents
            .flat_map(Catalog::dated)
            .filter(|it| it.to <= parent.position());
        if let Some(last) = inherited.map(|it| it.time).max()
            && (last >= time
                || revision_in_cluster(client, Target::Time(last)).await? >= Some(first_own))
        {
            return Ok(None);
        }
        match self.probe(client, revision).await {
            Err(error) if error.server_kind() == Some(ServerErrorKind::Compacted) => {
                let text = format!(
                    "the cluster was at revision {revision} then, which it has compacted, and \
                     which its timeline in this archive lacks; give the archive that it had then, \
                     or an earlier timeline from `quoinctl archive list` as --timeline"
                );
                Err(Failure::new(STATUS_ERROR, text))
            }
            _ => Ok(Some(revision)),
        }
    }

    /// Whether the cluster's history continues the timeline that [`Self::versions`] searches.
    pub(crate) fn joins_cluster(&self) -> Result<bool, Failure> {
        Ok(self.is_current(self.searched()?))
    }

    /// The newest changes of `key`, up to the revision `last` or else the timeline's end.
    pub(crate) async fn versions(
        &self,
        key: Bytes,
        last: Option<i64>,
        count_max: usize,
    ) -> Result<Versions, Failure> {
        let (source, catalog) = (self.source.clone(), self.searched()?.clone());
        let id = catalog.timeline.id();
        if !self.is_current(&catalog) {
            crate::complain(&format!(
                "Showing timeline {id} alone, because this cluster does not write it."
            ));
        } else if self.catalogs.len() > 1 {
            crate::complain(&format!(
                "Using timeline {id}; --timeline shows the changes in another."
            ));
        }
        let last = last.unwrap_or(catalog.end().revision);
        aside(move || {
            source.read(&catalog, |reader, told| {
                Versions::read(&catalog, reader, &key, last, count_max, told)
            })
        })
        .await
    }

    fn searched(&self) -> Result<&Catalog, Failure> {
        match self.current().filter(|it| self.source.includes(it)) {
            Some(current) => Ok(current),
            None => self.undisputed(self.choose(Target::Latest)?, Target::Latest),
        }
    }

    fn choose(&self, target: Target) -> Result<&Catalog, Failure> {
        // These verbs read only keys, which a standby's timeline has exactly too.
        let has_target = |own: &Catalog| match target {
            Target::Time(time) => is_own_time(own, &self.catalogs, time),
            Target::Revision(revision) => own.has_followed() && own.reaches(revision),
            Target::Latest | Target::Position(_) => false,
        };
        if let Some(current) = self.current().filter(|it| self.source.includes(it))
            && has_target(current)
        {
            return Ok(current);
        }
        let mut all = self.catalogs.clone();
        let has_ancestors = !matches!(self.place, Place::Unknown | Place::Elsewhere);
        for catalog in &mut all {
            let is_current = self.is_current(catalog);
            // The cluster's past counts, also where it was a copy's. No ancestor has the latest.
            let is_past = has_ancestors && !catalog.is_disputed && target != Target::Latest;
            if catalog.role == Role::Copy && (is_past || is_current && catalog.head.is_some()) {
                catalog.role = Role::Successor;
            }
            // The revisions that the cluster has not uploaded yet belong to its timeline too.
            if is_current && let Some(head) = &mut catalog.head {
                head.end = Some(Position::of_revision(self.cluster.revision));
            }
        }
        let chosen =
            choose(all.clone(), self.source.timeline.as_deref(), target).or_else(|error| {
                let (ArchiveError::Ambiguous(ids) | ArchiveError::Disputed(ids)) = &error else {
                    return Err(error);
                };
                // Of several timelines that have a revision, the cluster's own is meant.
                let is_meant =
                    |it: &Catalog| self.is_current(it) && !matches!(target, Target::Time(_));
                all.retain(|it| is_meant(it) && ids.iter().any(|id| id == it.id()));
                all.pop().ok_or(error)
            });
        let chosen = chosen.map_err(|error| failure(&error))?;
        let listed = self
            .catalogs
            .iter()
            .find(|it| it.timeline.id() == chosen.timeline.id());
        listed.ok_or_else(|| failure(&ArchiveError::Empty))
    }

    /// The newest timeline may be a drill's, and then its end is no state of this cluster.
    fn undisputed<'a>(&'a self, chosen: &'a Catalog, to: Target) -> Result<&'a Catalog, Failure> {
        if to != Target::Latest || self.source.timeline.is_some() || !chosen.is_disputed {
            return Ok(chosen);
        }
        let claimants = self.catalogs.iter().filter(|it| it.role >= Role::Owner);
        let ids = claimants.map(|it| it.id().to_owned()).collect();
        (self.current()).ok_or_else(|| failure(&ArchiveError::Disputed(ids)))
    }

    fn current(&self) -> Option<&Catalog> {
        self.catalogs.iter().find(|it| self.is_current(it))
    }

    fn is_current(&self, catalog: &Catalog) -> bool {
        self.place.writes(catalog)
    }
}
