//! Remembers the promotions that can no longer depose this cluster.
//!
//! A promotion has one chance, at its first call. It has none if this cluster has followed it,
//! because whatever this cluster writes afterwards is newer. The record of a standby in the mark
//! cannot tell that: a clone or an earlier volume has the same instance, and replaces the record.

use quoin_proto::quoinapipb::{AnnounceRequest, MovePhase};

use crate::error::Result;
use crate::member::Local;
use crate::{notes::Note, writer};

/// A promotion that was both followed and heard takes three.
const IDS_MAX: usize = 128;

/// Whether the `promotion` of `standby` has had its chance, so that its call must change nothing.
/// A caller before 0.12.29 names no promotion.
pub(crate) fn is_repeated(
    local: &Local,
    standby: &AnnounceRequest,
    promotion: Option<u64>,
) -> bool {
    let (mark, ids) = (local.mark(), read(local));
    let is_promotion = |it: &AnnounceRequest| it.instance == standby.instance && it.is_promoted;
    let is_recorded = mark.standbys.iter().any(is_promotion);
    let is_spent = |id| ids.contains(&id) || ids.contains(&writer::name(id, standby.cluster_id));
    match promotion {
        // A cluster that cannot be deposed records it all the same, to report it as a rival.
        Some(id) if is_spent(id) => {
            is_recorded || matches!(mark.phase(), MovePhase::Open | MovePhase::Fenced)
        }
        // The id of the recorded promotion is known, and is another.
        Some(_) if ids.contains(&standby.instance) => false,
        _ => is_recorded,
    }
}

/// Commits that the `promotion` of `standby` has had its effect.
pub(crate) async fn note_heard(
    local: &Local,
    standby: &AnnounceRequest,
    promotion: Option<u64>,
) -> Result<()> {
    match promotion.filter(|_| standby.is_promoted) {
        Some(id) => add(local, &[id, standby.instance]).await,
        None => Ok(()),
    }
}

/// Commits that the id of the next promotion of the standby `instance` is not known, before that
/// promotion is recorded. It would otherwise pass for a further one once it calls with its id.
pub(crate) async fn note_unnamed(local: &Local, instance: u64) -> Result<()> {
    let mut known = read(local);
    if !known.contains(&instance) {
        return Ok(());
    }
    known.retain(|id| *id != instance);
    write(local, known.iter()).await
}

/// Commits that this cluster follows the `writer` that its source's feed names.
pub(crate) async fn note_followed(local: &Local, writer: u64) -> Result<()> {
    let source = local.mark().source;
    // A source that was not promoted names its instance.
    if writer == writer::name(source.instance, source.cluster_id) {
        return Ok(());
    }
    // The second is the id itself, unless the source is a standby too. A recovered copy keeps it.
    add(local, &[writer, writer::name(writer, source.cluster_id)]).await
}

/// Of two concurrent calls one can be lost. The next announcement or feed message repeats it.
async fn add(local: &Local, ids: &[u64]) -> Result<()> {
    let mut known = read(local);
    if ids.iter().all(|id| known.contains(id)) {
        return Ok(());
    }
    known.retain(|id| !ids.contains(id));
    write(local, ids.iter().chain(&known)).await
}

async fn write(local: &Local, ids: impl Iterator<Item = &u64>) -> Result<()> {
    let text = Vec::from_iter(ids.take(IDS_MAX).map(u64::to_string)).join(" ");
    Note::Spent.write(local, &text).await
}

fn read(local: &Local) -> Vec<u64> {
    let text = Note::Spent.read(local);
    text.split(' ').filter_map(|id| id.parse().ok()).collect()
}
