//! Compares the members' keys before a rollback.
//!
//! The leader replays what it has stored, and compares etcd with that. If it has lost a record,
//! only the other members can tell.

use futures_util::future::join_all;
use quoin_client::Client;
use quoin_client::proto::etcdserverpb::{HashKvRequest, StatusRequest};
use quoin_client::proto::quoinapipb::{Finding, finding::Kind};

use super::members::MEMBER_TIMEOUT;
use crate::one_member;

/// A compaction between two members' hashes makes them incomparable.
const ATTEMPTS_MAX: usize = 3;

/// An obstacle unless most members that answer have the leader's hash. Warns if none is compared.
pub(super) async fn obstacle(client: &Client) -> Option<Finding> {
    let ask = async |member: Client| {
        let status = member.status(StatusRequest {}).await.ok()?;
        Some((member, status.leader, status.header?.revision))
    };
    for _ in 0..ATTEMPTS_MAX {
        let Ok(members) = one_member::ask_each(client, |_| true, MEMBER_TIMEOUT, ask).await else {
            continue;
        };
        if members.len() == 1 {
            return None;
        }
        let members = Vec::from_iter(members.into_iter().filter_map(|it| it.1));
        let revision = members.iter().map(|it| it.2).min().unwrap_or(0);
        let hashes = members.iter().map(async |(member, leader, _)| {
            let hash = member.hash_kv(HashKvRequest { revision }).await.ok()?;
            let is_leader = hash.header?.member_id == *leader;
            Some((is_leader, hash.compact_revision, hash.hash))
        });
        let hashes = Vec::from_iter(join_all(hashes).await.into_iter().flatten());
        let Some(&(_, compacted, hash)) = hashes.iter().find(|it| it.0 && hashes.len() > 1) else {
            break;
        };
        if hashes.iter().any(|it| it.1 != compacted) {
            continue;
        }
        let equal_count = hashes.iter().filter(|it| it.2 == hash).count();
        return (2 * equal_count <= hashes.len()).then(|| Finding {
            kind: Kind::Obstacle.into(),
            text: format!(
                "the leader's HashKV at revision {revision} is not that of most members, so etcd \
                 could get wrong keys; compare them with `quoinctl endpoint hashkv --cluster`, and \
                 run `quoinctl move-leader` to a right one"
            ),
        });
    }
    crate::complain(
        "The leader's keys were not compared with another member's. That needs their client URLs, \
         and for a large store a longer --command-timeout.",
    );
    None
}
