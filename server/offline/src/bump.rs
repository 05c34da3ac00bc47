//! Skips the revisions that lost writes may have had, and compacts the history before them.
//!
//! A client that has seen such a revision is then told that it is compacted, and lists again.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quoin_base::config::ServerConfig;
use quoin_store::backend::{self, Backend};
use quoin_store::encryption::KeyFile;

use crate::{
    archive::PROMOTION_BUMP_MAX, error::OfflineError, plan::Source, progress::Progress,
    state::State, survivor::Survivor,
};

/// The limit of a restore too. The backend opens no state beyond twice this revision.
const REVISION_MAX: i64 = i64::MAX / 4;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Bumps `state`, which was read in `from`, at a position of its own that no log holds.
pub(crate) fn bump(state: &mut State, amount: u64, from: &Path) -> Result<(), OfflineError> {
    assert!(amount > 0, "a compaction needs a new revision");
    let refused =
        |text| OfflineError::Flags(format!("cannot bump the revision by {amount}: {text}"));
    if state.shares_revisions() {
        return Err(refused(
            "it must stay equal to that of the other cluster of the migration or standby",
        ));
    }
    let mut tx = state.store.write();
    let revision = tx.current().saturating_add_unsigned(amount);
    if revision > REVISION_MAX {
        return Err(refused("the result is too large"));
    }
    let mut lineage = tx.lineage();
    if lineage.last().is_some() {
        // Otherwise the revisions of the lost writes would pass for part of the last epoch.
        lineage.end(tx.position_before());
        tx.set_lineage(&lineage);
    }
    tx.skip_to(revision);
    // The archive must not continue across the skipped revisions.
    tx.hold_history(None);
    tx.compact(revision).map_err(OfflineError::state(from))?;
    state.last.index += 1;
    tx.commit((state.last.index, state.last.term));
    Ok(())
}

/// Applies the whole log of a member that `--force-new-cluster` has made the only voter, and bumps
/// its state. One checkpoint makes that durable. The state is then ahead of the log, as after a
/// snapshot, so the next start purges the log and new members receive the state. Blocks.
///
/// # Errors
/// The data is damaged or in use, or the disk fails.
pub fn bump_in_place(config: &ServerConfig) -> Result<(), OfflineError> {
    let survivor = Survivor::open(&Source {
        data_directory: config.data_directory.clone(),
        wal_directory: Some(config.wal_directory.clone()),
        key: config
            .encryption_key_file
            .as_deref()
            .map(KeyFile::read)
            .transpose()?,
    })?;
    let Some(log) = survivor
        .log
        .as_ref()
        .filter(|_| survivor.report.is_log_sound)
    else {
        return Err(OfflineError::Unusable(survivor.report.damage.join("; ")));
    };
    let open = |mut settings: backend::Config| {
        // Before its first checkpoint, only the flag names a member's engine.
        settings.engine = config.backend.engine.map_or(settings.engine, Into::into);
        Backend::open(settings, Arc::new(backend::Unlogged))
    };
    let mut reported = Instant::now();
    let mut told = |it: &Progress| {
        if reported.elapsed() >= PROGRESS_INTERVAL {
            tracing::info!(done = it.done, total = it.total, "{}", it.step);
            reported = Instant::now();
        }
    };
    let (path, cipher) = (&survivor.backend_directory, survivor.cipher.clone());
    let mut state = State::open(path, path, survivor.owner(), cipher, log, &mut told, open)?;
    if let Some(cut) = state.cut.take() {
        return Err(OfflineError::Unusable(cut));
    }
    let from = state.store.revision();
    let amount = config.extended().forced_revision_bump;
    if state.has_had_standby() && amount <= PROMOTION_BUMP_MAX.unsigned_abs() {
        tracing::warn!(
            "this cluster has had a standby; if that was promoted, it has used these revisions, so \
             stop one of the two and restart its clients"
        );
    }
    if state.shares_revisions() {
        tracing::warn!(
            "the revision is not bumped, because the other cluster shares it. A promotion skips \
             the revisions that may be lost; if this cluster opens in any other way, restart it \
             once more with these flags"
        );
    } else {
        bump(&mut state, amount, path)?;
        tracing::warn!(
            from,
            to = state.store.revision(),
            "bumping the revision, and compacting"
        );
    }
    Ok(state.backend.close()?)
}
