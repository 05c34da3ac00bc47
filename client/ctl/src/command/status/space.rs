//! Tells what fills a store, and how to make room.

use quoin_client::Client;
use quoin_client::proto::quoinapipb::{MovePhase, TopRequest};

use super::problems::move_phase;
use super::survey::{Answer, Survey};
use crate::{metrics::AMPLE_BYTES, output::plain, unit};

pub(super) const QUOTA_PERCENT_MAX: f64 = 80.0;
/// A member lowers a quota that its volume cannot hold.
const RAISE: &str = "raise --quota-backend-bytes (on volumes of three times that size; a member \
                     sees an enlarged volume at its next start)";
const PREFIXES_COUNT: usize = 3;

/// Asks only if a store is nearly full. etcd does not answer, and Quoin only to root.
pub(super) async fn add_prefixes(survey: &mut Survey, client: &Client) {
    let is_full = |it: &Answer| quota_percent(it) >= Some(QUOTA_PERCENT_MAX);
    if survey.answers().any(is_full)
        && let Ok(top) = client.top(TopRequest::default()).await
    {
        for row in top.stored.iter().take(PREFIXES_COUNT) {
            let prefix = match row.prefix.is_empty() {
                true => "keys without a slash".to_owned(),
                false => plain(&row.prefix).to_string(),
            };
            let size = unit::size(row.bytes.unsigned_abs());
            survey.largest_prefixes.push(format!("{prefix} ({size})"));
        }
    }
}

/// A compaction costs history, so it comes second if every member has room in its quota.
pub(super) fn alarm_advice(survey: &Survey) -> String {
    let has_room = |it: &Answer| quota_percent(it).is_some_and(|it| it < QUOTA_PERCENT_MAX);
    match survey.answers().all(has_room) {
        true => format!(
            "the quota has room again, so run 'quoinctl alarm disarm'. If the alarm returns, {}",
            advice(survey)
        ),
        false => format!("{}. Then run 'quoinctl alarm disarm'", advice(survey)),
    }
}

/// A learner raises no alarm, so its quota is no reason to drop the cluster's history.
pub(super) fn member_advice(survey: &Survey, answer: &Answer) -> String {
    match answer.status.as_ref().is_some_and(|it| it.is_learner) {
        true => format!("for that learner, {RAISE}, or remove it"),
        false => advice(survey),
    }
}

/// Whether the quota is nearly used up because it counts the files, as on a crowded volume.
fn is_cramped(answer: &Answer) -> bool {
    let value = |name| answer.metrics.value(name);
    let data_bytes = answer.status.as_ref().map(|it| it.db_size_in_use as f64);
    quota_percent(answer) >= Some(QUOTA_PERCENT_MAX)
        && value("quoin_quota_used_bytes") >= data_bytes
        && value("quoin_volume_available_bytes").is_some_and(|it| it < AMPLE_BYTES as f64)
}

fn advice(survey: &Survey) -> String {
    match survey.answers().any(is_cramped) {
        true => format!(
            "first delete other files on that member's volume, or enlarge it: with so little free \
             space, the quota counts the size of the store's files. Otherwise {}",
            advice_for_data(survey)
        ),
        false => advice_for_data(survey),
    }
}

fn advice_for_data(survey: &Survey) -> String {
    let headers = survey.answers().filter_map(|it| it.status.as_ref()?.header);
    let revision = headers.map(|it| it.revision).max().unwrap_or(1);
    let largest = match survey.largest_prefixes.join(", ") {
        none if none.is_empty() => "On Quoin, 'quoinctl top' shows what takes the room".to_owned(),
        some => format!("The largest prefixes, with their history, are {some}, by a sample"),
    };
    if survey
        .answers()
        .any(|it| move_phase(&it.metrics) == Some(MovePhase::Following))
    {
        return format!("{RAISE}, or make room at the cluster that this one follows. {largest}");
    }
    if (survey.answers()).any(|it| it.metrics.is_set("quoin_move_way_back_open")) {
        return format!(
            "{RAISE}, or end the rollback window, which holds the history, \
             and then compact; see 'quoinctl move status'. {largest}"
        );
    }
    let compacted = |it: &Answer| it.metrics.value("etcd_debugging_mvcc_compact_revision");
    if (survey.answers()).any(|it| compacted(it) >= Some(revision as f64)) {
        return format!(
            "the history is compacted, so delete keys and compact, or {RAISE}. The keys of the \
             last deletion take room until a later revision is compacted. On etcd, first try \
             'quoinctl defrag --cluster'. {largest}"
        );
    }
    format!(
        "run 'quoinctl compaction {revision} --physical', which drops the history even if an \
         archive still needs it, and on etcd also 'quoinctl defrag --cluster'. If that frees too \
         little, delete keys, repeat it and defragment, or {RAISE}. {largest}"
    )
}

/// `None` without a quota, and for an etcd that does not report it.
pub(super) fn quota_percent(answer: &Answer) -> Option<f64> {
    let status = answer.status.as_ref()?;
    let used = answer
        .metrics
        .value("quoin_quota_used_bytes")
        .unwrap_or(status.db_size as f64);
    (status.db_size_quota > 0).then(|| 100.0 * used / status.db_size_quota as f64)
}
