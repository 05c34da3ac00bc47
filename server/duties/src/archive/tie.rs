//! Distrusts the timeline while the members' states are tied, because its writer may be wrong.
//!
//! An operator ends a tie without naming the wrong member, and may restart all. So the storage
//! remembers it, and the first survey after it leaves the timeline.

use std::sync::Arc;

use quoin_archive::Timeline;
use quoin_base::{blocking, error_chain::error_chain};

use super::{archivist::Archivist, shared::Archive};

/// Marks the timeline `id`, unless it has the mark. Blocks.
pub(super) fn distrust(archive: &Archive, id: &str) -> Result<(), quoin_archive::Error> {
    let timeline = Timeline::new(Arc::clone(&archive.target.storage), id);
    match timeline.is_distrusted()? {
        true => Ok(()),
        false => timeline.distrust(),
    }
}

/// Runs on every member, until dropped. One that has lost its quorum in a dispute can raise no
/// alarm, and would forget the dispute at a restart. So that counts as a tie here.
pub(super) async fn run(member: &Archivist, archive: &Arc<Archive>) {
    let mut marked = String::new();
    loop {
        tokio::time::sleep(archive.tick()).await;
        let is_stranded = member.agreement.is_disputed() && member.node.status().leader.is_none();
        let id = member.mark().timeline;
        if id == marked || !archive.has_seen_tie(&id, is_stranded) {
            continue;
        }
        let (shared, name) = (Arc::clone(archive), id.clone());
        match blocking::run_at_low_priority("archive", move || distrust(&shared, &name)).await {
            Some(Ok(())) => marked = id,
            Some(Err(error)) => {
                let error = error_chain(&error);
                tracing::warn!(
                    error,
                    "cannot mark the timeline as distrusted; trying again"
                );
                tokio::time::sleep(archive.config.interval).await;
            }
            None => {}
        }
    }
}
