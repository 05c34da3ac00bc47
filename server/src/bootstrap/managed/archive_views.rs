//! Compares what the empty members find in the archive, so that a founder without its mount does
//! not start the cluster empty, or from a stale copy.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use quoin_archive::Timeline;
use quoin_base::blocking;
use quoin_base::config::{ArchiveUrl, ServerConfig};
use quoin_offline::archive::History;

use super::applicant::Applicant;
use crate::service::enrolment_call::Archived;

const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The timelines in a reply, each of which costs a request at every look.
const TIMELINES_MAX: usize = 8;
/// The end of a timeline whose head cannot be read.
const UNREADABLE: i64 = 0;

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

/// What the founder and its peers find in the archive.
pub(super) struct Views {
    own: Ends,
    peers: Vec<(String, Archived)>,
}

impl Views {
    /// Blocks.
    pub(super) fn take(url: &ArchiveUrl, applicant: &Applicant) -> Self {
        Self {
            own: ends(url, usize::MAX).unwrap_or_default(),
            peers: applicant.archived_at_peers.lock().clone(),
        }
    }

    /// The reason to wait, if a peer may know better than the founder, which has found `history`.
    pub(super) fn doubt(&self, history: Option<&History>) -> Option<String> {
        let is_superseded = |id: &str| history.is_some_and(|it| it.has_seen(id));
        let chosen = history.map(|it| it.newest.timeline.id());
        self.ahead(is_superseded).or_else(|| self.blind(chosen))
    }

    fn ahead(&self, is_superseded: impl Fn(&str) -> bool) -> Option<String> {
        let lacks = |(id, end): &(&String, &i64)| match self.own.get(*id) {
            Some(&UNREADABLE) if is_superseded(id) => false,
            own => own < Some(end),
        };
        self.peers.iter().find_map(|(name, theirs)| {
            let Archived::Ends(theirs) = theirs else {
                return None;
            };
            let (id, end) = theirs.iter().find(lacks)?;
            Some(format!(
                "{name} finds revision {end} of timeline {id}, and this member does not"
            ))
        })
    }

    /// A minority's bad credentials prevent no restore of the timeline `chosen`, but every peer
    /// must confirm that there is none.
    fn blind(&self, chosen: Option<&str>) -> Option<String> {
        let is_unreadable = |ends: &Ends| chosen.and_then(|id| ends.get(id)) == Some(&UNREADABLE);
        let blind = self.peers.iter().filter(|(_, theirs)| match theirs {
            Archived::Unread => true,
            Archived::Ends(theirs) => is_unreadable(theirs) && !is_unreadable(&self.own),
        });
        let names = Vec::from_iter(blind.map(|(name, _)| name.as_str()));
        let tolerated_count = chosen.map_or(0, |_| self.peers.len().div_ceil(2));
        (names.len() > tolerated_count).then(|| format!("{} cannot read it yet", names.join(", ")))
    }
}

/// Reads the heads of the newest `count` timelines. Blocks.
fn ends(url: &ArchiveUrl, count: usize) -> Option<Ends> {
    let timelines = Timeline::all(&quoin_archive::storage::open(url).ok()?).ok()?;
    let ends = timelines.iter().rev().take(count).map(|timeline| {
        // A timeline in cold storage must not hide the others, and still forbids an empty start.
        let end = timeline.head().ok().flatten().and_then(|head| head.end);
        (
            timeline.id().to_owned(),
            end.map_or(UNREADABLE, |it| it.revision),
        )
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
        let (sees, unread) = (|end| Archived::Ends(at(end)), || Archived::Unread);
        let (nothing, restores) = (|| Archived::Ends(Ends::new()), Some("production"));
        let cold_drill = Ends::from([("production".into(), 6), ("drill".into(), UNREADABLE)]);
        for (own, chosen, theirs, waits) in [
            (at(5), restores, [sees(5), sees(6)], true),
            (at(6), restores, [sees(6), unread()], false),
            (at(6), restores, [nothing(), nothing()], false),
            (at(6), restores, [sees(UNREADABLE), unread()], true),
            (at(UNREADABLE), restores, [sees(6), sees(6)], true),
            (
                at(UNREADABLE),
                restores,
                [sees(UNREADABLE), unread()],
                false,
            ),
            (cold_drill, restores, [sees(6), sees(6)], false),
            (at(UNREADABLE), None, [nothing(), unread()], true),
            (Ends::new(), None, [nothing(), sees(6)], true),
            (Ends::new(), None, [nothing(), nothing()], false),
        ] {
            let case = format!("{own:?} {theirs:?}");
            let peers = theirs.map(|it| (String::new(), it)).into();
            let views = Views { own, peers };
            let doubt = views.ahead(|id| id == "drill").or(views.blind(chosen));
            assert_eq!(doubt.is_some(), waits, "{case}");
        }
    }
}
