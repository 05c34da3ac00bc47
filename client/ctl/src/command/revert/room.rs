//! Checks before a revert in parts that every member has room for all of them.

use std::time::Duration;

use quoin_client::Client;
use quoin_client::proto::etcdserverpb::StatusResponse;
use quoin_client::proto::quoinapipb::RevertRequest;

use crate::failure::{Failure, STATUS_ERROR};
use crate::metrics::{AMPLE_BYTES, Metrics};
use crate::usage::Usage;

/// What the server charges for a put beside its key and value.
const PUT_OVERHEAD_BYTES: usize = 256;
/// What a deletion stores beside its key, at most.
const TOMBSTONE_BYTES: usize = 64;
/// What a member's log keeps of the parts.
const LOG_BYTES_MAX: i64 = 512 << 20;
/// A checkpoint needs room for a second copy of what it writes, and leaves a reserve free.
const HOT_BYTES_MAX: i64 = 128 << 20;
const RESERVE_BYTES: i64 = 16 << 20;
/// `--manage-space` compacts from this share of the quota.
const MANAGED_PERCENT_MAX: i64 = 80;
/// A member that is down must not hold up the revert for longer.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);

/// A store that fills half-way would need a compaction, which takes both ends of the revert away.
pub(super) async fn check(
    client: &Client,
    requests: &[RevertRequest],
    is_from_history: bool,
) -> Result<(), Failure> {
    let growth = Growth::of(requests, is_from_history);
    // Each member has its own flags, and any of them can compact or raise the alarm for all.
    let members = Usage::of_all(client, MEMBER_TIMEOUT, crate::complain).await?;
    match (members.iter()).find_map(|it| growth.shortage(&it.status, &it.metrics)) {
        Some(text) => Err(Failure::new(
            STATUS_ERROR,
            format!("nothing was changed: {text}"),
        )),
        None => Ok(()),
    }
}

/// What a revert adds to each member's store.
#[derive(Clone, Copy)]
struct Growth {
    bytes: i64,
    /// The files hold each key twice.
    file_bytes: i64,
    is_from_history: bool,
}

impl Growth {
    fn of(requests: &[RevertRequest], is_from_history: bool) -> Self {
        let puts = requests.iter().flat_map(|it| &it.pairs);
        let puts = puts.map(|it| (it.key.len(), it.value.len() + PUT_OVERHEAD_BYTES));
        let deletions = requests.iter().flat_map(|it| &it.deletions);
        let all = puts.chain(deletions.map(|key| (key.len(), TOMBSTONE_BYTES)));
        let (keys, rest) = all.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        Self {
            bytes: (keys + rest) as i64,
            file_bytes: (2 * keys + rest) as i64,
            is_from_history,
        }
    }

    /// Why it does not fit the member with this status and these metrics.
    fn shortage(self, status: &StatusResponse, metrics: &Metrics) -> Option<String> {
        let member_id = status.header.unwrap_or_default().member_id;
        let figure = |name| Some(metrics.value(name).filter(|it| !it.is_nan())? as i64);
        let free_bytes = figure("quoin_volume_available_bytes").unwrap_or(i64::MAX);
        let checkpoint_bytes = self.file_bytes.min(HOT_BYTES_MAX) + RESERVE_BYTES;
        let volume_bytes = self.file_bytes + self.bytes.min(LOG_BYTES_MAX) + checkpoint_bytes;
        if volume_bytes >= free_bytes {
            return Some(format!(
                "the revert and its log need {volume_bytes} bytes, and the volume of member \
                 {member_id:x} has {free_bytes} free; enlarge it, or revert a smaller prefix"
            ));
        }
        let may_be_managed =
            metrics.0.is_empty() || figure("quoin_space_compactions_total").is_some();
        let (limit, limit_bytes) = match status.db_size_quota {
            ..=0 => return None,
            quota if may_be_managed && self.is_from_history => (
                "the threshold of --manage-space",
                quota / 100 * MANAGED_PERCENT_MAX,
            ),
            quota => ("the quota", quota),
        };
        let (bytes, used_bytes) = match figure("quoin_quota_used_bytes") {
            _ if free_bytes - volume_bytes < AMPLE_BYTES => (self.file_bytes, status.db_size),
            used_bytes => (self.bytes, used_bytes.unwrap_or(status.db_size_in_use)),
        };
        let left_bytes = (limit_bytes - used_bytes).max(0);
        (left_bytes <= bytes).then(|| {
            format!(
                "the revert needs {bytes} bytes, and {limit} leaves {left_bytes} on member \
                 {member_id:x}; raise --quota-backend-bytes (on volumes of three times that size), \
                 because a compaction would drop the old values"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletions_need_room_in_the_quota_and_on_the_volume() {
        let request = RevertRequest {
            deletions: vec![vec![0; 1000].into()],
            ..Default::default()
        };
        let growth = Growth::of(&[request], true);
        let status = StatusResponse {
            db_size: 9000,
            db_size_in_use: 9000,
            db_size_quota: 10_000,
            ..Default::default()
        };
        for (used, free, sign) in [
            (6000, "1e12", "fits"),
            (6000, "NaN", "fits"),
            (7000, "1e12", "--manage-space leaves 1000"),
            (6000, "16782409", "needs 2064 bytes"),
            (6000, "16782408", "its log need 16782408 bytes"),
        ] {
            let metrics = Metrics(format!(
                "quoin_space_compactions_total 0\n\
                 quoin_quota_used_bytes {used}\nquoin_volume_available_bytes {free}"
            ));
            let found = growth.shortage(&status, &metrics).unwrap_or("fits".into());
            assert!(found.contains(sign), "{found}");
        }
    }
}
