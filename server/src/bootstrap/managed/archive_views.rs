//! Every empty member chooses what it would restore, and the founder compares the choices. So one
//! without its mount does not start the cluster empty, or from a stale copy.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quoin_base::config::{ArchiveUrl, ServerConfig};
use quoin_base::{blocking, error_chain::error_chain};
use quoin_offline::archive::{FoundingError, History, Seen};

use super::{applicant::Applicant, restore_flags::sites, sources::archives};
use crate::service::enrolment_call::ArchiveView;

const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A look lists the whole archive, so looks get only a small share of the time.
const PAUSE_FACTOR: u32 = 20;

/// A history, and where it is.
pub(super) struct Found<'a> {
    pub(super) url: &'a ArchiveUrl,
    /// It is in `--archive`, not in `--restore-from`.
    pub(super) is_own: bool,
    pub(super) history: History,
}

/// What this member would restore. `seen` has its earlier listings of `--archive`. Blocks.
pub(super) fn find<'a>(
    config: &'a ServerConfig,
    seen: &Mutex<Seen>,
) -> Result<Option<Found<'a>>, (&'a ArchiveUrl, Box<FoundingError>)> {
    for (url, is_own) in archives(config) {
        let find = || {
            let storage = quoin_archive::storage::open(url)?;
            match is_own {
                true => History::find_of(storage, &sites(config), &mut seen.lock()),
                false => History::find(storage),
            }
        };
        if let Some(history) = find().map_err(|error| (url, error.into()))? {
            return Ok(Some(Found {
                url,
                is_own,
                history,
            }));
        }
    }
    Ok(None)
}

pub(super) fn view_of(found: Option<&Found<'_>>) -> ArchiveView {
    found.map_or(ArchiveView::Nothing, |it| ArchiveView::History {
        is_own: it.is_own,
        timeline: it.history.newest.timeline.id().to_owned(),
        end: it.history.newest.end(),
    })
}

/// This member's view, and the error behind it. Blocks.
fn look(config: &ServerConfig, seen: &Mutex<Seen>) -> (ArchiveView, Option<String>) {
    let (url, error) = match find(config, seen) {
        Ok(found) => return (view_of(found.as_ref()), None),
        Err(failure) => failure,
    };
    let view = match error.is_unreadable() {
        true if archives(config).next() == Some((url, true)) => ArchiveView::Unread,
        // Only the founder needs access to `--restore-from`.
        true => ArchiveView::Nothing,
        false => ArchiveView::Disputed,
    };
    (view, Some(format!("{url}: {}", error_chain(&error))))
}

/// Keeps the applicant's replies to the founder current. Runs until dropped.
pub(crate) async fn watch_archive(config: &Arc<ServerConfig>, applicant: &Applicant) -> Infallible {
    let mut has_failed = false;
    while archives(config).next().is_some() && applicant.founder_name() != config.name {
        applicant.view.lock().get_or_insert(ArchiveView::Unread);
        let (config, began) = (Arc::clone(config), Instant::now());
        let seen = Arc::clone(&applicant.seen);
        let looked = blocking::run_at_low_priority("archive", move || look(&config, &seen)).await;
        let (view, error) = looked.unwrap_or((ArchiveView::Unread, None));
        *applicant.view.lock() = Some(view);
        if !std::mem::replace(&mut has_failed, error.is_some()) && has_failed {
            tracing::warn!(error, "this member could not restore the archive");
        }
        tokio::time::sleep((began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
    std::future::pending().await
}

/// The founder's reason to wait, if one of its `peers` may know better. They have looked before it,
/// so an archive that still grows is no reason.
pub(super) fn doubt(own: &ArchiveView, peers: &[(String, ArchiveView)]) -> Option<String> {
    let mut blind = Vec::new();
    for (name, theirs) in peers {
        match theirs {
            ArchiveView::Unread => blind.push(name.as_str()),
            _ if covers(own, theirs) => {}
            _ => {
                let (own, theirs) = (describe(own), describe(theirs));
                return Some(format!(
                    "the members disagree: {name} finds {theirs}, and this one {own}"
                ));
            }
        }
    }
    // A minority's bad credentials prevent no restore, but all must find that `--archive` is empty.
    let tolerated_count = match own {
        ArchiveView::History { is_own: true, .. } => peers.len() / 2,
        _ => 0,
    };
    (blind.len() > tolerated_count).then(|| format!("{} cannot read it yet", blind.join(", ")))
}

fn describe(view: &ArchiveView) -> String {
    match view {
        ArchiveView::Unread | ArchiveView::Nothing => "nothing".into(),
        ArchiveView::Disputed => "timelines that it would not restore".into(),
        ArchiveView::Something => "timelines".into(),
        ArchiveView::History { timeline, end, .. } => {
            format!("timeline {timeline} up to {}.{}", end.revision, end.index)
        }
    }
}

/// Whether a restore of `own` loses nothing that one of `theirs` would have.
fn covers(own: &ArchiveView, theirs: &ArchiveView) -> bool {
    use ArchiveView::{History, Nothing, Something};
    match (own, theirs) {
        // An operator may have put the archive on the founder's disk alone.
        (_, Nothing)
        | (History { is_own: true, .. }, History { is_own: false, .. } | Something) => true,
        (
            History { timeline, end, .. },
            History {
                timeline: other,
                end: other_end,
                ..
            },
        ) => timeline == other && end >= other_end,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use quoin_store::mvcc::change_set::Position;

    use super::ArchiveView::{Disputed, Nothing, Something, Unread};
    use super::*;

    #[test]
    fn a_founder_waits_for_what_a_peer_finds_and_starts_empty_only_with_its_consent() {
        // A change of a user moves the index alone.
        let of = |timeline: &str, index| ArchiveView::History {
            is_own: timeline != "seed",
            timeline: timeline.into(),
            end: Position { revision: 5, index },
        };
        let (at, seed) = (|index| of("production", index), |index| of("seed", index));
        for (own, theirs, waits) in [
            (at(5), [at(5), at(6)], true),
            (at(6), [at(5), Unread], false),
            (at(6), [Nothing, seed(9)], false),
            (at(6), [Unread, Unread], true),
            (at(6), [at(6), Disputed], true),
            (at(6), [at(6), of("next owner", 1)], true),
            (seed(5), [seed(5), seed(6)], true),
            (seed(9), [seed(9), at(1)], true),
            (seed(9), [seed(9), Unread], true),
            (at(6), [Something, Something], false),
            (Nothing, [Nothing, Something], true),
            (Nothing, [Nothing, Unread], true),
            (Nothing, [Nothing, at(6)], true),
            (Nothing, [Nothing, Nothing], false),
        ] {
            let peers = theirs.map(|it| (String::new(), it));
            assert_eq!(doubt(&own, &peers).is_some(), waits, "{own:?} {peers:?}");
        }
    }
}
