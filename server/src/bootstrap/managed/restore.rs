//! The founder's choice between an archive and an empty state.

use std::time::{Duration, Instant};

use quoin_base::config::{ArchiveUrl, ServerConfig};
use quoin_base::error_chain::error_chain;
use quoin_offline::Progress;
use quoin_offline::archive::{ArchiveError, FoundingError, History};
use quoin_offline::identity::Ids;
use quoin_raft::Member;

use super::applicant::Applicant;
use super::archive_views::{Found, doubt, find, view_of};
use super::directory::Directory;
use super::restore_flags::sites;
use super::sources::archives;
use super::waiting::Waiting;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const CLAIM_PAUSE_MIN: Duration = Duration::from_secs(1);
const FORBIDDEN: &str = "--forbid-empty-cluster forbids a new cluster, and no --archive has its \
    data; restore a snapshot, or to start anew, from --restore-from or from --follow, drop the \
    flag on all members (the chart's ConfigMap NAME-founded)";

/// Makes the member from an archive, or returns false if the cluster is to start empty. Blocks.
///
/// # Errors
/// The reason to wait.
pub(crate) fn restore(
    config: &ServerConfig,
    ids: Ids,
    founders: Vec<Member>,
    applicant: &Applicant,
    waiting: &Waiting,
) -> Result<bool, String> {
    let Some(Found {
        url,
        is_own,
        history,
    }) = choose(config, applicant, waiting)?
    else {
        return Ok(false);
    };
    check_other_side(config, url, is_own, &history)?;
    let mut due = Instant::now();
    let mut report = |Progress {
                          step, done, unit, ..
                      }: &Progress| {
        if Instant::now() >= due {
            waiting.report(format!("restoring {url}: {step}, {done} {unit}"));
            due = Instant::now() + PROGRESS_INTERVAL;
        }
    };
    let directory = Directory::of(config);
    let make = || {
        history.restore(
            config,
            &directory.begin_restore()?,
            ids,
            founders,
            &mut report,
        )
    };
    let revision = make().map_err(|error| failure(url, &error))?;
    if is_own {
        claim(config, applicant, url, &history, ids.cluster_id)?;
    }
    let published = directory.publish_restore();
    published.map_err(|error| failure(url, &error.into()))?;
    tracing::warn!(
        archive = %url,
        revision,
        "restored the archive; writes after its revision are lost"
    );
    Ok(true)
}

/// No storage checks and writes in one step, so two sites can both claim the archive. Each then
/// waits until the other's write must have landed, and only the last writer goes on (Fischer).
fn claim(
    config: &ServerConfig,
    applicant: &Applicant,
    url: &ArchiveUrl,
    history: &History,
    cluster_id: u64,
) -> Result<(), String> {
    let (began, sites) = (Instant::now(), sites(config));
    check_again(config, applicant, url, history)?;
    let overtaken = || format!("{url} was claimed by another restore at the same time");
    match history.take_over(cluster_id, &sites) {
        Ok(true) => {}
        Ok(false) => return Err(overtaken()),
        // A bucket that refuses writes must not prevent the recovery. The cluster then alerts.
        Err(error) => {
            tracing::warn!(error = error_chain(&error), "cannot take the archive over");
            // The write may have stalled for long enough to let an operator restore elsewhere.
            return check_again(config, applicant, url, history);
        }
    }
    std::thread::sleep(CLAIM_PAUSE_MIN.max(2 * began.elapsed()));
    let confirmed = history.confirm_claim(cluster_id, &sites);
    let is_confirmed = confirmed.map_err(|error| failure(url, &error.into()))?;
    is_confirmed.then_some(()).ok_or_else(overtaken)
}

/// A slow restore is a reason for an operator to restore elsewhere, or to promote a standby.
fn check_again(
    config: &ServerConfig,
    applicant: &Applicant,
    url: &ArchiveUrl,
    restored: &History,
) -> Result<(), String> {
    let found = find(config, &applicant.seen).map_err(|(url, error)| failure(url, &error))?;
    match found.filter(|it| it.is_own && it.history.newest.id() == restored.newest.id()) {
        Some(Found { history, .. }) => check_other_side(config, url, true, &history),
        None => Err(format!(
            "{url} has changed or lost its owner during the restore"
        )),
    }
}

/// A restored cluster takes writes at once, and its source or its standby may do so too.
fn check_other_side(
    config: &ServerConfig,
    url: &ArchiveUrl,
    is_own: bool,
    history: &History,
) -> Result<(), String> {
    let (sites, unread) = (sites(config), |error| {
        failure(url, &FoundingError::Listing(error))
    });
    if is_own && history.is_claimed(&sites).map_err(unread)? {
        return Err(format!(
            "another restore has claimed {url}, and that cluster may take writes; if it is \
             discarded, run `quoinctl archive take-over URL --timeline={}`",
            history.newest.id()
        ));
    }
    let superseded = history.superseded(if is_own { &sites } else { &[] });
    let superseded = superseded.map_err(unread)?;
    let end = history.newest.end().revision;
    // `--restore-from` makes a copy beside a primary that may be well.
    let has_standby = is_own && history.newest.has_standby;
    let standby = has_standby.then(|| format!("{}/standby.json", history.newest.id()));
    let objects = Vec::from_iter(superseded.iter().cloned().chain(standby)).join(" and ");
    let deletion = format!("deleting the object {objects}");
    let (reason, consent) = if config.extended().follow.is_some() {
        let reason = "it is unknown whether the followed cluster is newer";
        (reason, "removing --follow")
    } else if !superseded.is_empty() {
        (
            "this cluster had left its writes to a standby, or to other hosts, or another \
             timeline has taken its archive over",
            &*deletion,
        )
    } else if has_standby {
        let reason = "this cluster had a standby, which may have later writes or be promoted";
        (reason, &*deletion)
    } else {
        return Ok(());
    };
    // Revisions alone do not decide: a drill and a deposed primary can have the highest.
    Err(format!(
        "{url} ends at revision {end}, but {reason}. That end is in timeline {}. Look at the other \
         cluster, and choose by the table in docs/standby.md#when-a-restore-waits. Only if that \
         says to restore this archive, allow it by {consent}",
        history.newest.id()
    ))
}

/// What the founder is to restore, once its peers do not contradict it.
fn choose<'a>(
    config: &'a ServerConfig,
    applicant: &Applicant,
    waiting: &Waiting,
) -> Result<Option<Found<'a>>, String> {
    let is_guarded = *applicant.is_any_guarded.lock();
    let Some((first, _)) = archives(config).next() else {
        return if is_guarded {
            Err(FORBIDDEN.into())
        } else {
            Ok(None)
        };
    };
    waiting.report_attempt(format!("reading {first}"));
    let found = find(config, &applicant.seen).map_err(|(url, error)| failure(url, &error))?;
    if let Some(doubt) = doubt(&view_of(found.as_ref()), &applicant.views_of_peers.lock()) {
        let url = Vec::from_iter(archives(config).map(|(url, _)| url.to_string())).join(" or ");
        return Err(format!(
            "{url}: {doubt}; mount the same archive on all members, and check their credentials"
        ));
    }
    // `--restore-from` has only what the cluster began with.
    if is_guarded && !found.as_ref().is_some_and(|it| it.is_own) {
        return Err(FORBIDDEN.into());
    }
    match (found, &config.extended().restore_from) {
        (None, Some(url)) => Err(format!(
            "--restore-from: {url} has no archive; correct the URL, or omit the flag"
        )),
        (None, None) => {
            tracing::warn!(archive = %first, "the archive has no history; starting empty");
            Ok(None)
        }
        (found, _) => Ok(found),
    }
}

fn failure(url: &ArchiveUrl, error: &FoundingError) -> String {
    let choice = "Compare the timelines with `quoinctl archive list URL`, and name the right one \
        with `quoinctl archive take-over URL --timeline=ID`";
    let reason = match error {
        FoundingError::Archive(ArchiveError::Ambiguous(ids)) => {
            format!(
                "the timelines {} do not continue each other. {choice}",
                ids.join(", ")
            )
        }
        FoundingError::NotOwner(_) => format!("{error}. {choice}"),
        FoundingError::OwnerMissing(_) => {
            format!("{error}. Put the folder back, or remove owner.json if its data is given up")
        }
        FoundingError::Emptied(_) => {
            format!("{error}. Put the rest back, or remove site-*.json if that data is given up")
        }
        FoundingError::Vanished(_) => {
            format!("{error}. Mount it again, or restart all members if that data is given up")
        }
        FoundingError::Distrusted(_) => format!(
            "{error}, so its data may be wrong. If there is a standby, consider promoting it. To \
             accept this data, stop this member, empty its directory, and make it a cluster of one \
             with `quoinctl snapshot restore`"
        ),
        _ => format!(
            "{}. Mend that, or stop this member, empty its directory, and make it a cluster of one \
             with `quoinctl snapshot restore`. If there is a standby, promoting it may lose less",
            error_chain(error)
        ),
    };
    format!("cannot bootstrap the cluster from the archive {url}: {reason}")
}
