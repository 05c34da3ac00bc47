//! Reads the state at a target, and describes the point that was reached.

use quoin_base::wall_time::ERROR_MAX;
use quoin_offline::archive::{ArchiveError, Catalog, Past, Position, REVISION_BUMP, Role, Target};
use serde_json::{Value, json};

use super::source::{Source, Told};
use crate::failure::Failure;
use crate::past::moment::time_text;

/// A state that was read.
#[derive(Debug)]
pub(crate) struct Point {
    pub(crate) timeline: String,
    pub(crate) position: Position,
    pub(crate) time: i64,
    /// The target was a time after the timeline's last object.
    is_after_end: bool,
    is_distrusted: bool,
    /// The timeline's cluster may have been a standby then.
    is_followed: bool,
    /// The target was a time at which a cluster that was restored from this one may have served.
    is_after_restore: bool,
    rows_revision: Option<i64>,
    bypassed: Vec<String>,
}

impl Point {
    /// Passes the state at `target` to `work`, and prints warnings about its keys. Blocks.
    pub(crate) fn read<T>(
        source: &Source,
        catalog: &Catalog,
        target: Target,
        work: impl FnOnce(&Past<'_>, Told<'_>) -> Result<T, ArchiveError>,
    ) -> Result<(Self, T), Failure> {
        source.read(catalog, |reader, told| {
            let past = match Past::read(catalog, reader, target, told) {
                Err(ArchiveError::Overtaken) if source.timeline.is_some() => {
                    crate::complain(
                        "Warning: a leader's clock went back when this timeline began, so that \
                         time may also be in an earlier one.",
                    );
                    let mut named = catalog.clone();
                    named.overtaken_time = None;
                    Past::read(&named, reader, target, told)?
                }
                read => read?,
            };
            if let (None, Some(fork)) = (&source.timeline, catalog.forked_after)
                && past.position() > fork
            {
                let (timeline, revision) = (catalog.timeline.id().to_owned(), fork.revision);
                return Err(ArchiveError::OtherBranch { timeline, revision });
            }
            let point = Self {
                timeline: catalog.timeline.id().to_owned(),
                position: past.position(),
                time: past.time,
                is_after_end: is_after_end(catalog, target),
                is_distrusted: catalog.is_distrusted,
                is_followed: target != Target::Latest
                    && Some(past.position().revision) <= catalog.followed_until,
                is_after_restore: matches!(target, Target::Time(_))
                    && (catalog.restored_from).is_some_and(|it| it <= past.position().revision),
                rows_revision: past.rows_revision,
                bypassed: past.bypassed.iter().map(ToString::to_string).collect(),
            };
            for fault in &point.bypassed {
                crate::complain(&format!("Warning: {fault}. Other objects made up for it."));
            }
            if point.is_followed && matches!(target, Target::Time(_)) {
                crate::complain(
                    "Warning: this timeline's cluster may have been a standby then, which dates \
                     changes by their arrival. If it was behind, this state is older than the \
                     time. If it was a standby, prefer its source's timeline or archive. If both \
                     warn, the higher revision is closer to the time.",
                );
            }
            if catalog.followed_until == Some(i64::MAX) && matches!(target, Target::Latest) {
                crate::complain("Note: this is a standby's timeline; its source's may be newer.");
            }
            if let Some(text) = describe_end(catalog, target) {
                crate::complain(&format!("Warning: {text}."));
            } else if point.is_after_end {
                crate::complain(&format!(
                    "Warning: the archive ends at {}, before the time that was asked for. Any \
                     change in between is missing; an idle cluster has none.",
                    time_text(point.time)
                ));
            }
            if point.is_after_restore && !point.is_after_end && source.timeline.is_none() {
                crate::complain(
                    "Warning: a later cluster was restored from this point or an earlier one. If \
                     it served at that time already, without this archive, this is the old \
                     cluster's state and not its own.",
                );
            }
            Ok((point, work(&past, told)?))
        })
    }

    /// Warns if only the keys are exact.
    pub(crate) fn warn_of_rows(&self) {
        if self.is_followed {
            crate::complain(
                "Warning: the keys are those of this revision, but a standby has the users, roles \
                 and leases that it last saw at its source. Check them, and whether \
                 authentication is on.",
            );
        }
        if let Some(revision) = self.rows_revision {
            crate::complain(&format!(
                "Warning: the keys are exact, but users, roles and leases are those of revision \
                 {revision}: the archive does not know when they changed around this point."
            ));
        }
    }

    /// A `--bump-revision` that passes every timeline's end by at least half of [`REVISION_BUMP`].
    /// It is a round number, so that it stays the same while the archive grows.
    pub(crate) fn bump(&self, catalogs: &[Catalog]) -> i64 {
        let last = highest_possible_revision(catalogs);
        (last - self.position.revision).saturating_add(REVISION_BUMP + REVISION_BUMP / 2)
            / REVISION_BUMP
            * REVISION_BUMP
    }

    /// The fields of the JSON output.
    pub(crate) fn json(&self) -> Value {
        json!({
            "timeline": self.timeline,
            "revision": self.position.revision,
            "time": time_text(self.time),
            "to": position_text(self.position),
            "after_end": self.is_after_end,
            "after_restore": self.is_after_restore,
            "followed": self.is_followed,
            "distrusted": self.is_distrusted,
            "rows_revision": self.rows_revision,
            "bypassed": self.bypassed,
        })
    }
}

impl std::fmt::Display for Point {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (revision, time) = (self.position.revision, time_text(self.time));
        write!(
            out,
            "revision {revision} of timeline {}, reached by {time}",
            self.timeline
        )
    }
}

/// The highest revision in any timeline, which a client may have seen.
pub(crate) fn highest_revision(catalogs: &[Catalog]) -> i64 {
    let ends = catalogs.iter().map(|it| it.end().revision);
    ends.max().unwrap_or(0)
}

/// The same, with a promotion that the archive may have missed.
pub(crate) fn highest_possible_revision(catalogs: &[Catalog]) -> i64 {
    let owner = catalogs.iter().find(|it| it.role == Role::Owner);
    highest_revision(catalogs).saturating_add(owner.map_or(0, Catalog::unrecorded_bump))
}

/// Whether `target` is a revision or time that the timeline has not reached.
pub(crate) fn is_after_end(catalog: &Catalog, target: Target) -> bool {
    match target {
        Target::Revision(revision) => revision > catalog.end().revision,
        // While the clock is still behind the parent's, the time may also be before the timeline.
        Target::Time(time) => {
            let now = chrono::Utc::now().timestamp_millis();
            let last = catalog.objects_near(now).map(|it| it.time).max();
            let overtaken = catalog.overtaken_time.filter(|it| *it <= now + ERROR_MAX);
            last < Some(time) && last >= overtaken
        }
        Target::Latest | Target::Position(_) => false,
    }
}

/// For a time after the end of `catalog`, says how the next cluster's state differs from that end.
pub(super) fn describe_end(catalog: &Catalog, target: Target) -> Option<String> {
    if !matches!(target, Target::Time(_)) || !is_after_end(catalog, target) {
        return None;
    }
    let end = catalog.end().revision;
    let difference = match (catalog.discarded_after(), &catalog.sequel) {
        (Some(kept), _) => format!(
            "a restore may have discarded its writes after revision {kept}. This is the old \
             cluster's state, also if the restored one served at that time"
        ),
        (None, Some(sequel)) => format!(
            "has no times for any writes that came next. Its next state, revision {} of timeline \
             {}, has those that survived",
            sequel.revision, sequel.timeline
        ),
        (None, None) => return None,
    };
    Some(format!(
        "the archive ends at revision {end}, before the time that was asked for, and {difference}"
    ))
}

/// The `--to` that names exactly this position.
pub(crate) fn position_text(position: Position) -> String {
    match position.index {
        0 => position.revision.to_string(),
        index => format!("{}.{index}", position.revision),
    }
}
