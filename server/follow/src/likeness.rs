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
    let (samples, mut is_alike) = (blocking::spawn(move || samples(&view)).await?, None);
    for sample in samples.into_iter().flatten() {
        is_alike = agrees(etcd, sample).await?;
        if is_alike != Some(true) {
            break;
        }
    }
    // After a cut or during a seed, the view need not have been a state of etcd.
    let now = local.mark();
    if (now.epoch, now.phase) != (mark.epoch, mark.phase) {
        return Ok(None);
    }
    match is_alike {
        Some(true) => link.outliers.remove(etcd, revision),
        Some(false) => link.outliers.insert(etcd, revision),
        None => {}
    }
    if is_alike != Some(false) {
        etcd.compared_revision.store(revision, Ordering::Relaxed);
    }
    Ok(is_alike)
}

/// Whether any member of etcd has this cluster's newest revision.
pub(crate) async fn is_shared_by_any(local: &Local) -> Result<bool> {
    let members = local.link()?.connect_all().await;
    let verdicts = join_all(members.iter().map(|it| check(local, it))).await;
    Ok(verdicts.iter().any(|it| matches!(it, Ok(Some(true)))))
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

/// The first key of the newest revision, and after a deletion also its state before. `None` if that
/// revision has no record that can be read.
fn samples(view: &ReadTransaction) -> Option<Vec<Sample>> {
    let (newest, mut first) = (Some(view.revision()).filter(|it| *it > 1)?, None);
    let start = Position::of_revision(newest - 1);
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
    (newest - i64::from(first.is_tombstone())..=newest)
        .map(sample)
        .collect()
}
