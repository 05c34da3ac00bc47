//! Care of a cluster by its API, at URLs: what can be done to anybody's cluster.

use std::time::Duration;

use quoin_proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, MoveLeaderRequest, StatusRequest, StatusResponse,
    kv_client::KvClient, maintenance_client::MaintenanceClient,
};
use quoin_tests::cluster::{channel, refused};
use tokio::time::timeout;

use crate::{Error, Result};

/// How long a call about the cluster may take.
const CALL_DEADLINE: Duration = Duration::from_secs(10);

/// How long somebody who is asked for the leader may take.
const LOOK_DEADLINE: Duration = Duration::from_millis(300);

/// What the member at `url` says of itself.
///
/// # Errors
/// It does not answer in time.
pub async fn status(url: &str, within: Duration) -> Result<StatusResponse> {
    let mut client = MaintenanceClient::new(channel(url)?);
    let status = timeout(within, client.status(StatusRequest {}));
    let late = |_elapsed| Error::Timeout {
        what: format!("{url} to answer"),
        waited: within,
        seen: "nothing".to_owned(),
    };
    let status = status.await.map_err(late)?;
    Ok(status.map_err(refused("status"))?.into_inner())
}

/// Position of the leader among `urls`, as somebody who answers names it, and the ids
/// of all who answer.
pub async fn leader(urls: &[String]) -> (Option<usize>, Vec<(usize, u64)>) {
    let (mut ids, mut leader) = (Vec::new(), 0);
    for (position, url) in urls.iter().enumerate() {
        let Ok(status) = status(url, LOOK_DEADLINE).await else {
            continue;
        };
        ids.push((position, status.header.map_or(0, |header| header.member_id)));
        if status.leader != 0 {
            leader = status.leader;
        }
    }
    let found = ids.iter().find(|(_, id)| *id == leader && leader != 0);
    (found.map(|(position, _)| *position), ids)
}

/// Something that was asked of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked {
    /// Of whom, in words.
    pub whom: String,
    /// It was done.
    pub is_done: bool,
}

/// Moves leadership to the member at position `to`.
pub async fn move_leader(urls: &[String], to: usize) -> Asked {
    let (leader, ids) = leader(urls).await;
    let target = ids.iter().find(|(position, _)| *position == to);
    let (Some(leader), Some((_, target_id))) = (leader, target) else {
        return Asked {
            whom: "no leader".to_owned(),
            is_done: false,
        };
    };
    let (target_id, url) = (*target_id, urls.get(leader).map_or("", String::as_str));
    let call = async {
        let mut client = MaintenanceClient::new(channel(url)?);
        let moved = client.move_leader(MoveLeaderRequest { target_id }).await;
        moved.map_err(refused("move-leader"))
    };
    let moved = timeout(CALL_DEADLINE, call).await;
    Asked {
        whom: format!("m{leader} to m{to}"),
        is_done: matches!(moved, Ok(Ok(_))),
    }
}

/// Compacts at `revision` through the member at `url`.
pub async fn compact(url: &str, revision: i64) -> Asked {
    let request = CompactionRequest {
        revision,
        physical: false,
    };
    let call = async {
        let compacted = KvClient::new(channel(url)?).compact(request).await;
        compacted.map_err(refused("compact"))
    };
    let compacted = timeout(CALL_DEADLINE, call).await;
    Asked {
        whom: format!("at {revision}"),
        is_done: matches!(compacted, Ok(Ok(_))),
    }
}

/// Defragments one member after the other.
pub async fn defragment(urls: &[String]) -> Asked {
    let mut done_count = 0;
    for url in urls {
        let call = async {
            let mut client = MaintenanceClient::new(channel(url)?);
            let done = client.defragment(DefragmentRequest {}).await;
            done.map_err(refused("defragment"))
        };
        let done = timeout(CALL_DEADLINE, call).await;
        done_count += usize::from(matches!(done, Ok(Ok(_))));
    }
    Asked {
        whom: format!("{done_count} of {}", urls.len()),
        is_done: done_count > 0,
    }
}
