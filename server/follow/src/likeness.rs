//! Notices a member of etcd that has another history than the one that this cluster copies.
//!
//! A clone has that, and so has a member that has skipped a write (etcd issue 18667). Its revision
//! numbers then mean other states, so that a read would wait for the wrong one. A key of the newest
//! revision shows that, unless all writes are equal. Only the preflight check compares all keys.

use std::{ops::ControlFlow, sync::atomic::Ordering};

use futures_util::future::join_all;
use quoin_base::blocking;
use quoin_proto::{etcdserverpb as pb, mvccpb::KeyValue, quoinapipb::MovePhase};
use quoin_store::mvcc::change_set::{Effect, Position};
use quoin_store::mvcc::{Feed, ReadTransaction, record::Record};

use crate::error::Result;
use crate::member::Local;
use crate::notes::Note;
use crate::source::{Connection, path};

/// A larger value is not fetched from etcd.
const VALUE_BYTES_MAX: usize = 16 << 10;

/// A read of one key, and this cluster's answer.
type Sample = (pb::RangeRequest, Option<KeyValue>);

/// Whether `etcd` has this cluster's newest revision, which the link is told too. `None` without a
/// new proof either way, as after a compaction; the last verdict then stands.
pub(crate) async fn check(local: &Local, etcd: &Connection) -> Result<Option<bool>> {
    let (mark, link, view) = (local.mark(), local.link()?, local.store.read());
    let revision = view.revision();
    let is_copy = etcd.is_etcd() && mark.phase() == MovePhase::Following && !mark.is_halted;
    if !is_copy || etcd.compared_revision.load(Ordering::Relaxed) == revision {
        return Ok(None);
    }
    let (mut is_alike, mut compared) = (compare(etcd, view, revision).await?, revision);
    // A client's retry can make the newest revisions equal again, while older keys still differ.
    if let (Some(true), Some(earlier)) = (is_alike, link.outliers.revision_of(etcd)) {
        (is_alike, compared) = (compare(etcd, local.store.read(), earlier).await?, earlier);
    }
    // After a cut or during a seed, the view need not have been a state of etcd.
    let now = local.mark();
    if (now.epoch, now.phase) != (mark.epoch, mark.phase) {
        return Ok(None);
    }
    match is_alike {
        Some(true) => link.outliers.remove(etcd, revision),
        Some(false) => link.outliers.insert(etcd, compared),
        None => {}
    }
    if is_alike != Some(false) {
        etcd.compared_revision.store(revision, Ordering::Relaxed);
    }
    if compared != revision && is_alike == Some(false) {
        Box::pin(note_hidden_difference(local, etcd, compared)).await;
    }
    Ok(is_alike)
}

/// Keeps a difference that [`check`] would not find again after this member's restart in the
/// status, until the preflight check has compared all keys.
pub(crate) async fn note_hidden_difference(local: &Local, etcd: &Connection, revision: i64) {
    let text = format!("revision {revision} differs at {}", etcd.endpoint);
    if !Note::Difference.is_set(local)
        && let Err(error) = Note::Difference.write(local, &text).await
    {
        tracing::warn!(%error, "cannot store that a member of etcd differs");
    }
}

/// Whether most members of `etcd`'s cluster are seen to differ, and none to agree.
pub(crate) async fn do_most_differ(local: &Local, etcd: &Connection) -> Result<bool> {
    let (link, listed) = (local.link()?, etcd.members().await?);
    let voters_count = listed.iter().filter(|it| !it.is_learner).count();
    let mut members = link.connect_all().await;
    members.sort_by_key(|it| it.member_id);
    members.dedup_by_key(|it| it.member_id);
    let verdicts = join_all(members.iter().map(|it| check(local, it))).await;
    let verdicts = Vec::from_iter(verdicts.into_iter().flatten().flatten());
    let is_majority = 2 * verdicts.len() > voters_count.min(link.source.endpoints.len());
    Ok(is_majority && !verdicts.contains(&true))
}

async fn compare(etcd: &Connection, view: ReadTransaction, revision: i64) -> Result<Option<bool>> {
    let Some(samples) = blocking::spawn(move || samples(&view, revision)).await? else {
        return Ok(None);
    };
    for sample in samples {
        match agrees(etcd, sample).await? {
            Some(true) => {}
            other => return Ok(other),
        }
    }
    Ok(Some(true))
}

/// `None` if etcd has compacted the revision.
async fn agrees(etcd: &Connection, (request, own): Sample) -> Result<Option<bool>> {
    match etcd.call::<pb::RangeResponse>(path::RANGE, &request).await {
        Ok(mut reply) => {
            let comparable = |it: KeyValue| {
                let value = (!request.keys_only).then_some(it.value);
                (it.mod_revision, it.version, value)
            };
            Ok(Some(reply.kvs.pop().map(comparable) == own.map(comparable)))
        }
        // The read is linearizable, so this member does not merely lag.
        Err(error) if error.says("is a future revision") => Ok(Some(false)),
        Err(error) if error.is_compacted() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The first key `of` a revision, and after a deletion also its state before. `None` if that
/// revision has no record that can be read.
fn samples(view: &ReadTransaction, of: i64) -> Option<Vec<Sample>> {
    let mut first = None;
    let start = (of > 1).then(|| Position::of_revision(of - 1))?;
    let read = Feed::pinned(None, view, start)
        .ok()?
        .read(start, &mut |change| {
            first.clone_from(&change.effect);
            ControlFlow::Break(())
        });
    let (Ok(_), Some(Effect::Record(first))) = (read, first) else {
        return None;
    };
    let first = Record::decode(first).ok()?;
    let sample = |revision| {
        let own = view.key_value(&first.key(), revision).ok()?;
        let request = pb::RangeRequest {
            key: first.key(),
            revision,
            keys_only: own.as_ref().is_none_or(|it| it.len() > VALUE_BYTES_MAX),
            ..Default::default()
        };
        Some((request, own.map(prost::Message::decode).transpose().ok()?))
    };
    (of - i64::from(first.is_tombstone())..=of)
        .map(sample)
        .collect()
}
