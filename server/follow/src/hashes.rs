//! Compares this cluster's keys and history with those of one member of the source.

use std::time::Duration;

use prost::Message;
use quoin_base::blocking;
use quoin_proto::etcdserverpb::{HashKvRequest, HashKvResponse};
use quoin_proto::quoinapipb::MovePhase;
use quoin_store::mvcc::{HashKv, ReadTransaction};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::error::Result;
use crate::member::{Local, TICK};
use crate::source::{Connection, path};

/// The member reads all its records for a hash.
const HASH_TIMEOUT: Duration = Duration::from_secs(600);
/// This cluster may compact while the member hashes.
const ATTEMPTS_COUNT: usize = 4;
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(4);

/// Two hashes of the same revisions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hashes {
    pub(crate) revision: i64,
    pub(crate) own: u32,
    pub(crate) theirs: u32,
    pub(crate) their_time: Duration,
}

/// The member's hash at `revision`, or with 0 at its newest.
pub(crate) async fn ask(member: &Connection, revision: i64) -> Result<HashKv> {
    let request = HashKvRequest { revision }.encode_to_vec().into();
    let reply = member.call_encoded(path::HASH, request, HASH_TIMEOUT);
    let reply = HashKvResponse::decode(reply.await?)?;
    Ok(HashKv {
        hash: reply.hash,
        // A compaction at revision 1 or below removes nothing.
        compact_revision: reply.compact_revision.max(1),
        // Older etcds name the hashed revision only in the header.
        hash_revision: match reply.hash_revision {
            0 => reply.header.unwrap_or_default().revision,
            named => named,
        },
    })
}

/// Both hashes at `revision`, as in [`ask`]. `None` if this cluster lacks a part of that history.
/// `bumps` are the revisions to which restores have bumped an etcd.
pub(crate) async fn compare(
    local: &Local,
    member: &Connection,
    revision: i64,
    bumps: &[i64],
) -> Result<Option<Hashes>> {
    // The hash of a given revision would stay the same.
    for attempt in 0..if revision == 0 { ATTEMPTS_COUNT } else { 1 } {
        let replayed = match attempt {
            0 => None,
            _ => next_round(local).await,
        };
        let began = Instant::now();
        let (theirs, their_time) = (ask(member, revision).await?, began.elapsed());
        let (revision, compacted) = (theirs.hash_revision, theirs.compact_revision);
        let _ = timeout(CATCH_UP_TIMEOUT, local.reached(revision)).await;
        let replayed = replayed.filter(|it| it.revision() >= revision);
        let (before, view) = (local.mark(), replayed.unwrap_or_else(|| local.store.read()));
        // A seed raises the revision before the store has all keys.
        let is_whole = before.phase() != MovePhase::Seeding
            && before.breaks_count == local.mark().breaks_count;
        if is_whole && view.revision() >= revision && view.compact_revision() <= compacted {
            let bumps = bumps.to_vec();
            let own = blocking::spawn(move || view.hash_kv_bumped(revision, compacted, &bumps));
            return Ok(Some(Hashes {
                revision,
                own: own.await??.hash,
                theirs: theirs.hash,
                their_time,
            }));
        }
    }
    Ok(None)
}

/// Waits until a compaction can have reached the other side. In a rollback, returns the state that
/// etcd has then: clients may compact again before every hash, so the present one never fits.
async fn next_round(local: &Local) -> Option<ReadTransaction> {
    if !local.mark().has_way_back() {
        sleep(TICK).await;
        return None;
    }
    let (sender, view) = oneshot::channel();
    *local.replayed.lock() = Some(sender);
    timeout(CATCH_UP_TIMEOUT, view).await.ok()?.ok()
}
