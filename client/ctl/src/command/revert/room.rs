//! Checks before a revert in parts that every member has room for all of them.

use std::time::Duration;

use futures_util::future::join_all;
use quoin_client::proto::etcdserverpb::{Member, MemberListRequest, StatusRequest};
use quoin_client::proto::quoinapipb::RevertRequest;
use quoin_client::{Client, Error};
use tokio::time::timeout;

use crate::failure::{Failure, STATUS_ERROR};
use crate::metrics::Metrics;
use crate::one_member::{self, Proof};

/// What the server charges for a put beside its key and value.
const PUT_OVERHEAD_BYTES: usize = 256;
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
    let pairs = requests.iter().flat_map(|request| &request.pairs);
    let bytes: usize = pairs
        .map(|it| it.key.len() + it.value.len() + PUT_OVERHEAD_BYTES)
        .sum();
    let mut rooms = vec![Room::ask(client, is_from_history).await?];
    // Each member has its own flags, and any of them can compact or raise the alarm for all.
    let list = client.member_list(MemberListRequest::default()).await?;
    let (cluster_id, asked_id) = (
        list.header.unwrap_or_default().cluster_id,
        rooms[0].member_id,
    );
    let is_due = |it: &&Member| it.id != asked_id && !it.client_urls.is_empty();
    let ask = async |member| {
        let alone = one_member::reach(client, member, cluster_id, Proof::Alive)
            .await
            .ok()?;
        Room::ask(&alone, is_from_history).await.ok()
    };
    let others = list.members.iter().filter(is_due);
    let answers = others.map(async |member| (member, timeout(MEMBER_TIMEOUT, ask(member)).await));
    for (member, answer) in join_all(answers).await {
        match answer {
            Ok(Some(room)) if room.member_id == member.id => rooms.push(room),
            _ => crate::complain(&format!(
                "Member {:x} does not answer at its client URLs, so its quota is unchecked.",
                member.id
            )),
        }
    }
    let Some(room) = rooms.iter().find(|it| it.bytes <= bytes as i64) else {
        return Ok(());
    };
    let text = format!(
        "nothing was changed: the revert needs {bytes} bytes, and {} leaves {} on member {:x}; \
         raise --quota-backend-bytes, because a compaction would drop the old values",
        room.limit, room.bytes, room.member_id
    );
    Err(Failure::new(STATUS_ERROR, text))
}

/// What a revert may add to one member's store.
struct Room {
    member_id: u64,
    limit: &'static str,
    bytes: i64,
}

impl Room {
    async fn ask(member: &Client, is_from_history: bool) -> Result<Self, Error> {
        let status = member.status(StatusRequest {}).await?;
        let metrics = Metrics(member.metrics().await.unwrap_or_default());
        let member_id = status.header.unwrap_or_default().member_id;
        // With --listen-client-http-urls or a load balancer, the metrics may not be this member's.
        let may_be_managed = metrics.member_id() != Some(member_id)
            || metrics.value("quoin_space_compactions_total").is_some();
        let (limit, limit_bytes) = match status.db_size_quota {
            ..=0 => ("no quota", i64::MAX),
            quota if may_be_managed && is_from_history => (
                "the threshold of --manage-space",
                quota / 100 * MANAGED_PERCENT_MAX,
            ),
            quota => ("the quota", quota),
        };
        Ok(Self {
            member_id,
            limit,
            bytes: (limit_bytes - status.db_size_in_use).max(0),
        })
    }
}
