//! Tells beforehand how long a rollback would take, and what would stop it or close its window.

use std::{collections::BTreeSet, collections::VecDeque, convert::Infallible, time::Duration};

use quoin_base::{blocking, key_range::KeyRange};
use tokio::time::{Instant, sleep};

use super::bandwidth::{PROBE_BYTES_MAX, SendWindow, byte_seconds, sent_bytes, time_upload};
use super::guard::{close, closing};
use super::{backlog, mirror::room_below, renewals, transaction};
use crate::error::{Error, Result};
use crate::member::{Concern, Local, TICK};
use crate::source::{Connection, census, fence};
use crate::{notes::Note, session::Session};

/// The newest revisions, from which the pace of all is estimated.
const SAMPLE_REVISIONS: i64 = 256;
/// What a copy of a batch costs etcd, beside the round trip that it shares with the others.
/// Source: docs/benchmarks/move.md, where three members share two processors.
const REVISION_SECONDS: f64 = 0.0015;
/// The shares of the room for data at which held history is reported, and given up.
const WARNING_PERCENT: u64 = 70;
const CLOSING_PERCENT: u64 = 90;
/// A backlog of this size is not worth reading etcd's quota.
const BACKLOG_BYTES_SMALL: i64 = 1 << 20;
/// The log announces the end of the window so many milliseconds before.
const NOTICE_MILLIS: u128 = 600_000;
const UNDATED: &str = "the rollback window may stay open beyond --way-back, because the members' \
    clocks disagree; correct them, as `quoinctl status` shows";
/// The precision of the backlog's size.
const STRETCH_BYTES: i64 = 256 << 10;

/// The surveyed backlog in stretches, oldest first.
type Sizes = VecDeque<Stretch>;

#[derive(Debug, Default)]
struct Stretch {
    last_revision: i64,
    bytes: i64,
    /// The bytes of its largest request, and that revision.
    largest: (usize, i64),
}

/// Revisions a second on both sides.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    /// Of a call that etcd commits.
    pub(crate) round_trip: Duration,
    pub(crate) write_rate: f64,
    replay_rate: f64,
}

impl Pace {
    /// Plans the replay of the newest revisions, without writing to etcd.
    pub(crate) async fn estimate(local: &Local, etcd: &Connection) -> Result<Self> {
        let mut round_trip = Duration::MAX;
        // One call alone may have met a stall.
        for _ in 0..2 {
            let began = Instant::now();
            fence::alarms(etcd).await?;
            round_trip = round_trip.min(began.elapsed());
        }
        let (floor, newest) = (local.store.read().rollback_floor()?, local.revision());
        let after = (newest - SAMPLE_REVISIONS).max(floor).max(1);
        // A compaction may come in between, and leaves nothing to plan.
        let sample = backlog::read(&local.store, after, newest).await;
        let sample = sample.unwrap_or_default();
        let (mut rest, mut trips_count, mut leases) = (&sample[..], 0, BTreeSet::new());
        let byte_seconds = match sent_bytes(&sample) {
            ..PROBE_BYTES_MAX => 0.0,
            _ => byte_seconds(local, etcd).await?,
        };
        let (window, mut bytes) = (SendWindow::of(byte_seconds), 0);
        while !rest.is_empty() {
            let (batch, known_count);
            let allowed = window.limit(&rest[..rest.len().min(etcd.prepared_max())]);
            (batch, rest) = rest.split_at(transaction::batch_count(allowed));
            bytes += sent_bytes(batch);
            known_count = leases.len();
            leases.extend(batch.iter().flat_map(backlog::Revision::leases));
            let grants = (leases.len() - known_count).div_ceil(super::leases::concurrency(etcd));
            // The first grants are not prepared ahead, nor is a batch without a spare stream.
            let lacks_stream = etcd.ahead_max(etcd.prepared_max()) == 0;
            trips_count += 1 + grants + grants.min(1) + usize::from(lacks_stream);
        }
        let trips = trips_count.max(1) as f64 / sample.len().max(1) as f64;
        let upload = byte_seconds * bytes as f64 / sample.len().max(1) as f64;
        Ok(Self {
            round_trip,
            write_rate: local.write_rate(),
            replay_rate: 1.0 / (trips * round_trip.as_secs_f64() + upload + REVISION_SECONDS),
        })
    }

    /// The time to replay `backlog` revisions beside the clients' writes, in words.
    ///
    /// # Errors
    /// The replay would never end; the text says what to do.
    pub(crate) fn rollback_time(&self, backlog: f64) -> Result<String, String> {
        let (write_rate, replay_rate) = (self.write_rate, self.replay_rate);
        if write_rate >= replay_rate {
            return Err(format!(
                "a rollback would not catch up, because clients make {write_rate:.0} revisions a \
                 second and etcd would take about {replay_rate:.0}; it needs fewer writes, or a \
                 stop and `quoinctl export --to-etcd`"
            ));
        }
        Ok(match backlog / (replay_rate - write_rate) {
            ..10.0 => "some seconds".to_owned(),
            seconds @ ..120.0 => format!("about {seconds:.0} s"),
            seconds => format!("about {:.0} minutes", seconds / 60.0),
        })
    }
}

/// Runs until dropped.
pub(super) async fn run(session: &Session) -> Infallible {
    // The limits hold also while etcd does not answer. A failed commit ends the session.
    let limits = async {
        let mut has_given_notice = false;
        loop {
            let _ = check_time(session, &mut has_given_notice).await;
            let _ = check_space(session).await;
            session.set_concern(Concern::OldRelease, session.old_release_problem());
            sleep(TICK).await;
        }
    };
    // The guard's rounds report an etcd that does not answer.
    let forecasts = async {
        let (mut surveyed, mut sizes) = (0, Sizes::new());
        loop {
            let _ = survey(session, &mut surveyed, &mut sizes).await;
            let _ = forecast(session, &mut sizes).await;
            sleep(2 * TICK).await;
        }
    };
    tokio::select! {
        biased;
        () = session.moving.wait_for(|mark| !mark.has_way_back()) => {}
        () = limits => {}
        () = forecasts => {}
    }
    for concern in [
        Concern::Pace,
        Concern::SlowLink,
        Concern::LargeRevision,
        Concern::Gap,
        Concern::Refusal,
        Concern::EtcdQuota,
        Concern::Space,
        Concern::OldRelease,
        Concern::Clocks,
    ] {
        session.set_concern(concern, None);
    }
    std::future::pending().await
}

async fn check_time(session: &Session, has_given_notice: &mut bool) -> Result<()> {
    let left = session.window_left().as_millis();
    // After a restart of all members, the leader may have the only wrong clock and no majority to
    // outvote it.
    let is_uncertain = left == 0 && !session.clock.has_reached(session.mark().way_back_until);
    let is_undated = is_uncertain || session.steady_window_left().is_none();
    let is_disputed = is_undated && session.clock.offset() != 0;
    session.set_concern(Concern::Clocks, is_disputed.then(|| UNDATED.to_owned()));
    match left {
        0 if is_uncertain => {}
        // The operator has agreed to an etcd without a fence only for this long.
        0 if Note::RollbackBegun.is_set(session) => {
            Note::ReverseReplication.write(session, "").await?
        }
        _ if Note::RollbackBegun.is_set(session) || !session.mark().has_way_back() => {}
        0 => {
            tracing::warn!("--way-back has run out, so the way back to etcd closes");
            session.commit(closing(session, "")).await?;
        }
        left @ ..NOTICE_MILLIS if !std::mem::replace(has_given_notice, true) => {
            tracing::warn!(
                seconds = left as u64 / 1000,
                "the way back to etcd closes soon"
            );
        }
        _ => {}
    }
    Ok(())
}

/// Gives the rollback up rather than let its history stop this cluster's writes.
async fn check_space(session: &Session) -> Result<()> {
    let backend = session.backend.clone();
    let free_bytes = blocking::spawn(move || backend.available_bytes()).await?;
    let used_bytes = session.backend.charged_bytes();
    let volume_bytes = used_bytes.saturating_add(free_bytes.unwrap_or(u64::MAX));
    let room_bytes = volume_bytes.min(session.quota_bytes.unwrap_or(u64::MAX));
    let percent = used_bytes * 100 / room_bytes.max(1);
    let text = format!(
        "this cluster uses {percent} % of its quota or volume, and compactions free nothing that \
         etcd lacks; from {CLOSING_PERCENT} % on they close the way back, so raise \
         --quota-backend-bytes, or run `quoinctl move back` or `quoinctl move finish`"
    );
    session.set_concern(Concern::Space, (percent >= WARNING_PERCENT).then_some(text));
    let holds_history = session.store.compact_revision() > session.mark().mirrored_revision;
    match holds_history && (percent >= CLOSING_PERCENT || session.alarms.no_space()) {
        true => close(session, "a compaction needed the space of its history").await,
        false => Ok(()),
    }
}

/// Reads the backlog after `surveyed`, and reports its largest revision if etcd would refuse that.
async fn survey(session: &Session, surveyed: &mut i64, sizes: &mut Sizes) -> Result<()> {
    let newest = session.revision();
    *surveyed = session.mark().mirrored_revision.max(*surveyed);
    while *surveyed < newest {
        let revisions = match backlog::read(&session.store, *surveyed, newest).await {
            // The replay has passed the survey.
            Err(_) if session.mark().mirrored_revision > *surveyed => break,
            // A bump of the revision, which all members share, comes with a compaction.
            Err(Error::Compacted(_)) if *surveyed >= session.store.compact_revision() => {
                return report_gap(session, *surveyed).await;
            }
            Err(error @ (Error::Compacted(_) | Error::TooLarge(_))) => {
                // A leader whose own state is wrong may lack a revision that the others have.
                return match session.is_undisputed().await {
                    true => close(session, &error.to_string()).await,
                    false => Ok(()),
                };
            }
            read => read?,
        };
        for revision in revisions {
            let request = (request_bytes(session, &revision).await?, revision.number);
            *surveyed = revision.number;
            let stretch = sizes
                .pop_back_if(|it| it.bytes < STRETCH_BYTES)
                .unwrap_or_default();
            sizes.push_back(Stretch {
                last_revision: revision.number,
                bytes: stretch.bytes + revision.bytes as i64,
                largest: stretch.largest.max(request),
            });
        }
    }
    let (bytes_max, mirrored) = (
        session.link()?.source.request_bytes_max,
        session.mark().mirrored_revision,
    );
    let requests = sizes.iter().map(|it| it.largest);
    let refused = requests.filter(|&(bytes, number)| bytes > bytes_max && number > mirrored);
    let problem = refused.max().map(|(bytes, number)| {
        format!(
            "revision {number} needs a request of {bytes} bytes; before a rollback, restart \
             etcd's members with a --max-request-bytes of {}",
            2 * bytes
        )
    });
    session.set_concern(Concern::LargeRevision, problem);
    session.set_concern(Concern::Gap, None);
    Ok(())
}

/// No compaction explains a gap in the held history, so the other members may have all of it. The
/// window stays open, and a comparison of the hashes takes a damaged leader out of service.
async fn report_gap(session: &Session, after: i64) -> Result<()> {
    if !(session.figures.borrow().concerns).contains_key(&Concern::Gap) {
        session.begin_hash().await?;
    }
    let problem = format!(
        "the leader lacks a change after revision {after}, so it cannot return to etcd; run \
         `quoinctl move-leader`, and if no member has it, `quoinctl export --to-etcd` remains"
    );
    session.set_concern(Concern::Gap, Some(problem));
    Ok(())
}

/// The size of the request that makes `revision` in etcd. The mirror sends one range for many
/// deletions only if that range has no other key.
async fn request_bytes(session: &Session, revision: &backlog::Revision) -> Result<usize> {
    let Some(deleted) = transaction::deleted_range(revision) else {
        return Ok(revision.bytes);
    };
    let range = KeyRange::new(deleted.key, deleted.range_end);
    let (view, number) = (session.store.read(), revision.number);
    let has_others = blocking::spawn(move || view.had_key_for_rollback(range, number)).await??;
    Ok(if has_others { revision.bytes } else { 0 })
}

async fn forecast(session: &Session, sizes: &mut Sizes) -> Result<()> {
    let etcd = session.link()?.shared().await?;
    let pace = Pace::estimate(session, &etcd).await?;
    let backlog = session.revision() - session.mark().mirrored_revision;
    let time = pace.rollback_time(backlog as f64);
    session.set_concern(Concern::Pace, time.clone().err());
    let mirrored = session.mark().mirrored_revision;
    sizes.retain(|it| it.last_revision > mirrored);
    let mut problem = slow_link(session, &etcd, sizes).await?;
    let in_flight = renewals::renewals_in_flight(&etcd);
    let shortfall = |trip| renewals::shortfall(session.lease_ttls().into_values(), in_flight, trip);
    if problem.is_none() && shortfall(pace.round_trip).is_some() {
        // A renewal waits for no disk of etcd.
        problem = shortfall(time_upload(&etcd, 0).await?);
    }
    let time = time.ok().filter(|_| problem.is_none());
    (session.figures).send_modify(|figures| figures.rollback_time = time);
    session.set_concern(Concern::SlowLink, problem);
    // The replay compacts etcd too, so at least these revisions must fit.
    let compacted = session.store.compact_revision();
    let kept = sizes.iter().filter(|it| it.last_revision > compacted);
    let (bytes, mut problem) = (kept.map(|it| it.bytes).sum::<i64>(), None);
    if bytes > BACKLOG_BYTES_SMALL
        && let Some(quota) = census::quota_bytes(session.link()?, etcd.position).await
        && bytes * 3 / 2 > room_below(&etcd, quota).await?
    {
        problem = Some(format!(
            "etcd may have no room for the {bytes} bytes that it lacks; before a rollback, \
             restart its members with a larger --quota-backend-bytes"
        ));
    }
    session.set_concern(Concern::EtcdQuota, problem);
    Ok(())
}

/// A revision cannot be split, so it may outlast its call, or a lease that waits behind it.
async fn slow_link(session: &Session, etcd: &Connection, sizes: &Sizes) -> Result<Option<String>> {
    let bytes = sizes.iter().map(|it| it.largest.0).max().unwrap_or(0);
    if bytes < PROBE_BYTES_MAX {
        return Ok(None);
    }
    let seconds = bytes as f64 * byte_seconds(session, etcd).await?;
    let slacks = session
        .lease_ttls()
        .into_values()
        .map(|ttl| ttl as f64 * 2.0 / 3.0);
    let limit = slacks.fold(super::writes::DEADLINE.as_secs_f64(), f64::min);
    Ok((seconds > limit).then(|| {
        format!(
            "a revision of {bytes} bytes needs about {seconds:.0} s on the link to etcd, so its \
             call or a lease may run out; a rollback needs a faster link, or a stop and `quoinctl \
             export --to-etcd`"
        )
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clients_writes_prolong_a_rollback_or_prevent_it() {
        let time = |write_rate| {
            let pace = Pace {
                round_trip: Duration::ZERO,
                write_rate,
                replay_rate: 500.0,
            };
            pace.rollback_time(30_000.0)
        };
        assert_eq!(time(0.0).unwrap(), "about 60 s");
        assert_eq!(time(400.0).unwrap(), "about 5 minutes");
        assert!(time(500.0).unwrap_err().contains("quoinctl export"));
    }
}
