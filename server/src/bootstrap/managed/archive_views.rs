//! Compares what the empty members find in the archive, so that a founder without its mount does
//! not start the cluster empty, or from a stale copy.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use quoin_archive::Timeline;
use quoin_base::blocking;
use quoin_base::config::{ArchiveUrl, ServerConfig};

use super::applicant::Applicant;
use crate::service::enrolment_call::Archived;

const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The timelines in a reply, each of which costs a request at every look.
const TIMELINES_MAX: usize = 8;

type Ends = BTreeMap<String, i64>;

/// Keeps the applicant's replies current. Runs until dropped.
pub(crate) async fn watch_archive(config: &ServerConfig, applicant: &Applicant) -> Infallible {
    while let Some(archive) = &config.extended().archive {
        applicant.archived.lock().get_or_insert(Archived::Unread);
        let url = archive.url.clone();
        let found =
            blocking::run_at_low_priority("archive", move || ends(&url, TIMELINES_MAX)).await;
        *applicant.archived.lock() = Some(found.flatten().map_or(Archived::Unread, Archived::Ends));
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
    std::future::pending().await
}

/// Fails with the reason to wait, if another founder may know better. Blocks.
pub(super) fn check(url: &ArchiveUrl, applicant: &Applicant) -> Result<(), String> {
    let own = ends(url, usize::MAX).unwrap_or_default();
    let peers = applicant.archived_at_peers.lock();
    let reason = peers.iter().find_map(|(name, theirs)| {
        let doubt = doubt(&own, theirs)?;
        Some(format!(
            "{url}: {name} {doubt}; mount the same archive on all members, and check their \
             credentials"
        ))
    });
    reason.map_or(Ok(()), Err)
}

fn doubt(own: &Ends, theirs: &Archived) -> Option<String> {
    let Archived::Ends(theirs) = theirs else {
        // One member's bad credentials must not prevent a restore.
        return own.is_empty().then(|| "cannot read it yet".into());
    };
    let (id, end) = theirs.iter().find(|(id, end)| own.get(*id) < Some(end))?;
    Some(format!(
        "finds revision {end} of timeline {id}, and this member does not"
    ))
}

/// Reads the heads of the newest `count` timelines. Blocks.
fn ends(url: &ArchiveUrl, count: usize) -> Option<Ends> {
    let timelines = Timeline::all(&quoin_archive::storage::open(url).ok()?).ok()?;
    let ends = timelines.iter().rev().take(count).map(|timeline| {
        // A timeline in cold storage must not hide the others, and still forbids an empty start.
        let end = timeline.head().ok().flatten().and_then(|head| head.end);
        (timeline.id().to_owned(), end.map_or(0, |it| it.revision))
    });
    Some(ends.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeline_that_cannot_be_read_is_listed_without_a_revision() {
        let (root, id) = (
            tempfile::tempdir().unwrap(),
            "20261229T161327.026Z-7036fd0c",
        );
        std::fs::create_dir_all(root.path().join(id).join("timeline.json")).unwrap();
        let url = format!("file://{}", root.path().display()).parse().unwrap();
        assert_eq!(ends(&url, 1), Some(Ends::from([(id.into(), 0)])));
    }

    #[test]
    fn a_founder_waits_for_what_a_peer_finds_and_starts_empty_only_with_its_consent() {
        // A drill's revisions are far above those of production.
        let at = |end| Ends::from([("production".into(), end), ("drill".into(), 1 << 30)]);
        for (own, theirs, waits) in [
            (at(5), Archived::Ends(at(6)), true),
            (at(6), Archived::Ends(at(6)), false),
            (at(6), Archived::Ends(Ends::new()), false),
            (at(6), Archived::Unread, false),
            (Ends::new(), Archived::Ends(at(6)), true),
            (Ends::new(), Archived::Unread, true),
            (Ends::new(), Archived::Ends(Ends::new()), false),
        ] {
            assert_eq!(doubt(&own, &theirs).is_some(), waits, "{own:?} {theirs:?}");
        }
    }
}
