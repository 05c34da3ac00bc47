//! archive take-over: the operator names the timeline that an unattended restore takes.

use std::time::Duration;

use quoin_offline::archive::{
    ArchiveError, Catalog, REVISION_BUMP, Role, owner_of, owner_to_replace,
};
use serde_json::json;

use crate::failure::{Failure, STATUS_ERROR};
use crate::files::{aside, failure};
use crate::flags::Flags;
use crate::past::archive::source::{Source, warn_of_timeline};
use crate::{connect, output};

/// The time for a leader's write of the owner to land, if it began before the operator's.
const SETTLING_TIME: Duration = Duration::from_secs(1);

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let source = Source::of_argument(flags, "archive take-over")?;
    let is_json = connect::printer(flags)?.is_json()?;
    let Some(id) = source.timeline.clone() else {
        return Err(Failure::arguments(format!(
            "archive take-over needs --timeline; the leader's log names its own, and `quoinctl \
             archive list {}` shows all",
            source.word()
        )));
    };
    aside(move || {
        let catalogs = source.catalogs()?;
        let catalog = catalogs.iter().find(|it| source.includes(it));
        let catalog = catalog.ok_or_else(|| failure(&ArchiveError::NoTimeline(id.clone())))?;
        if catalog.bases.is_empty() {
            let text =
                format!("timeline {id} has no base; wait until its cluster has uploaded one");
            return Err(Failure::new(STATUS_ERROR, text));
        }
        warn_of_timeline(catalog);
        let owner = owner_to_replace(&source.storage()?).map_err(|error| failure(&error))?;
        let (before, revision) = (owner.timeline().map(str::to_owned), catalog.end().revision);
        if catalog.role == Role::Copy {
            crate::complain(
                "Warning: the former owner was alive after this timeline's last upload; check \
                 that it is not a drill's.",
            );
        }
        owner
            .hand_to(&catalog.timeline)
            .map_err(|error| failure(&error))?;
        confirm(&source, &id, &catalogs)?;
        if let Some(former) = catalogs.iter().find(|it| it.role == Role::Owner) {
            warn_if_behind(&source, catalog, former);
            warn_of_lacking_writes(catalog, former);
        }
        warn_of_reused_revisions(catalog, &catalogs);
        if is_json {
            return output::write_json(
                &json!({"owner": id, "revision": revision, "before": before}),
            );
        }
        let text = format!(
            "Timeline {id} owns the archive, and reaches revision {revision}.\n\
             Its cluster notices within a minute. No object was deleted.\n"
        );
        output::write(text.as_bytes())
    })
    .await
}

/// Fails if a leader has overwritten the decision. `known` was read before it. Blocks.
fn confirm(source: &Source, id: &str, known: &[Catalog]) -> Result<(), Failure> {
    std::thread::sleep(SETTLING_TIME);
    let owner = owner_of(&source.storage()?).map_err(|error| failure(&error))?;
    // Members that waited for the decision may have restored the timeline and inherited already.
    let is_known = |id: &&String| known.iter().any(|it| it.id() == *id);
    if owner.line.iter().rfind(is_known).is_some_and(|it| it == id) && owner.contested_by.is_none()
    {
        return Ok(());
    }
    let text = format!(
        "a cluster changed the archive's owner at the same moment; see `quoinctl archive list {}`, \
         and repeat the command",
        source.word()
    );
    Err(Failure::new(STATUS_ERROR, text))
}

/// As when the real volumes return after an unattended restore.
fn warn_of_reused_revisions(new: &Catalog, all: &[Catalog]) {
    // Its leader has yet to record the switchover, so all its revisions are its source's.
    if new.followed_until == Some(i64::MAX) {
        return;
    }
    let end = new.end().revision;
    // A parent and a standby have the same writes under the revisions that they share with it.
    let is_related = |it: &Catalog| {
        it.followed_until.is_some()
            || new
                .parent
                .as_ref()
                .is_some_and(|parent| parent.timeline == it.id())
    };
    let is_passed = |it: &Catalog| {
        it.end().revision > new.first_revision()
            && new.reaches(it.end().revision)
            && !is_related(it)
    };
    let served = all
        .iter()
        .filter(|it| it.role != Role::Copy && it.id() != new.id());
    let reused = served.filter(|it| it.end().revision > end || is_passed(it));
    if let Some(highest) = reused.map(|it| it.end().revision).max() {
        let passed = highest.saturating_add(new.unrecorded_bump());
        let bump = (passed / REVISION_BUMP + 2).saturating_mul(REVISION_BUMP);
        crate::complain(&format!(
            "Warning: another timeline has reached revision {highest}. If clients have used that \
             cluster, their watches now skip writes without an error. Restart those clients, or \
             restore this archive with --take-over --bump-revision={bump} --mark-compacted."
        ));
    }
}

/// A recovery from a member that lagged has less than the archive.
fn warn_of_lacking_writes(new: &Catalog, former: &Catalog) {
    let (id, end) = (former.id(), former.end().revision);
    if let Some(parent) = &new.parent
        && parent.timeline == id
        && let shared = parent.revision.max(last_followed(new, former))
        && shared < end
    {
        crate::complain(&format!(
            "Note: this timeline lacks the revisions {} to {end} of timeline {id}. Restore that \
             one elsewhere if you need those writes.",
            shared + 1
        ));
    }
}

/// The last revision that a standby and its primary have passed to each other, or else 0. Each
/// keeps its timeline through any number of switchovers.
fn last_followed(standby: &Catalog, primary: &Catalog) -> i64 {
    let Some(until) = (standby.followed_until).filter(|_| standby.was_standby_of(primary)) else {
        return 0;
    };
    // A promotion records the first revision that it has skipped.
    let own = (until - i64::from(!standby.reaches(until))).min(standby.end().revision);
    own.max(primary.followed_until.unwrap_or(0))
}

/// A cluster that missed its restore, as when the archive was mounted late, begins like this.
fn warn_if_behind(source: &Source, new: &Catalog, former: &Catalog) {
    let (first, end, id) = (
        new.first_revision(),
        former.end().revision,
        former.timeline.id(),
    );
    let is_new_cluster = new.parent.is_none() || new.has_source() && !new.has_followed();
    if is_new_cluster && new.timeline.began() > former.timeline.began() && first < end {
        crate::complain(&format!(
            "Warning: this timeline began at revision {first}. Unless its cluster was a standby, it \
             lacks the former owner's writes up to revision {end}. If it started empty by mistake, \
             stop it, run `quoinctl archive take-over {} --timeline={id}`, and restore.",
            source.word()
        ));
    }
}
