//! A new cluster from what is left of an old one.

use std::path::PathBuf;

use quoin_state::cluster::ArchiveMark;
use quoin_store::{backend::Applied, etcd_file::Provenance};

use crate::{
    archive::{PROMOTION_BUMP_MAX, REVISION_BUMP},
    bump::bump,
    directory::NewDirectory,
    error::OfflineError,
    founder::Founder,
    identity::Ids,
    plan::Plan,
    progress::Progress,
    survivor::Report,
    verdict::Verdict,
};

/// What was made of a lost cluster.
#[derive(Debug, Clone)]
pub struct Recovery {
    /// The directory that the state is from.
    pub source: Report,
    /// Id of the new cluster.
    pub cluster_id: u64,
    /// Id of the member in it.
    pub member_id: u64,
    /// Revision that it begins with.
    pub revision: i64,
    /// Its keys.
    pub keys_count: usize,
    /// An earlier run had made it already; nothing was done.
    pub was_there: bool,
}

impl Plan {
    /// The revisions that [`Self::apply`] skips; unless 0, it also compacts the history. By default
    /// it skips a billion if writes may be missing, because clients may know their revisions.
    /// A standby skips none before its promotion: it fetches the missing writes from its source.
    /// A primary skips three billion, because its standby may have been promoted.
    pub fn revision_bump(&self) -> u64 {
        let is_needed =
            !self.verdict().is_complete() && self.state().is_some_and(|it| !it.shares_revisions());
        let default = match (is_needed, self.has_had_standby()) {
            (false, _) => 0,
            (true, false) => REVISION_BUMP,
            (true, true) => REVISION_BUMP + PROMOTION_BUMP_MAX,
        };
        self.asked_bump.unwrap_or(default.unsigned_abs())
    }

    /// The verdict in one sentence. That knows only of this cluster's log, so a standby or a
    /// deposed primary gets a caveat.
    #[doc(hidden)]
    pub fn summary(&self) -> String {
        let is_copy = (self.state()).is_some_and(crate::state::State::shares_revisions);
        match (is_copy, self.verdict().is_complete()) {
            (false, _) => self.verdict().summary(),
            (true, true) => "the log is complete, but another cluster took the writes, and may \
                             have acknowledged later ones"
                .to_owned(),
            (true, false) => format!(
                "{}; another cluster took the writes, and may have later ones",
                self.verdict().summary()
            ),
        }
    }

    /// Whether the cluster is a primary, whose standby may be newer or promoted.
    #[doc(hidden)]
    pub fn has_had_standby(&self) -> bool {
        self.state()
            .is_some_and(crate::state::State::has_had_standby)
    }

    /// Whether the cluster has uploaded to an archive, which may be newer than these directories.
    #[doc(hidden)]
    pub fn has_had_archive(&self) -> bool {
        self.state()
            .is_some_and(crate::state::State::has_had_archive)
    }

    /// Whether a `move back` may have returned the writes to etcd since this state.
    #[doc(hidden)]
    pub fn has_rollback_window(&self) -> bool {
        self.state()
            .is_some_and(crate::state::State::has_rollback_window)
    }

    /// The same plan with another [`Self::revision_bump`].
    #[must_use]
    pub fn with_revision_bump(mut self, amount: u64) -> Self {
        self.asked_bump = Some(amount);
        self
    }

    /// The cluster token that tells the new cluster from the old one, the same in
    /// every run on the same directories; `None` if there is nothing to use. With the
    /// digest, because the state of a member that went wrong ends where the others do.
    pub fn default_token(&self) -> Option<String> {
        let cluster_id = self.chosen()?.cluster_id;
        let (end, digest) = (self.end()?, self.digest()?);
        let bump = match self.revision_bump() {
            0 => String::new(),
            amount => format!("-{amount}"),
        };
        Some(format!(
            "recovered-{cluster_id:x}-{}-{}-{digest:x}{bump}",
            end.term, end.index
        ))
    }

    /// Makes the directory of a first member of a new cluster from the freshest
    /// usable state, with everything that is readable in its log. The sources
    /// stay as they are. Run again after a crash, it begins anew; run again after
    /// it was done with the default token, it finds that.
    ///
    /// # Errors
    /// Something acknowledged may be missing and `accept_missing_writes` is not
    /// set, the freshest log has entries that no state leads up to, two states or histories
    /// contradict each other, the new cluster would be the old one, or the place is taken.
    pub fn apply(
        self,
        founder: Founder,
        accept_missing_writes: bool,
        told: &mut dyn FnMut(&Progress),
    ) -> Result<Recovery, OfflineError> {
        if let Some(text) = self.fork.as_deref().or(self.unreached()) {
            return Err(OfflineError::Sources(text.to_owned()));
        }
        if let Some(text) = &self.dispute {
            return Err(OfflineError::Sources(text.clone()));
        }
        // Without a usable state, the operator's consent would not help.
        if let verdict @ Verdict::Unproven { .. } = self.verdict()
            && !accept_missing_writes
            && self.chosen().is_some()
        {
            let argument = format!("{} ({})", verdict.summary(), verdict.argument());
            return Err(OfflineError::Unproven { argument });
        }
        let was_there = self.was_made(&founder)?;
        let (amount, is_complete) = (self.revision_bump(), self.verdict().is_complete());
        let is_distrusted = self.distrusts_archive();
        let (source, mut state) = self.into_state()?;
        if amount > 0 {
            bump(&mut state, amount, &source.directory)?;
        } else if !is_complete {
            state.defer_bump();
        }
        if source.cluster_id == founder.cluster_id() {
            let text = "--initial-cluster-token and --initial-cluster are those of the lost \
                        cluster; choose another token, so that no old member joins by mistake";
            return Err(OfflineError::Flags(text.to_owned()));
        }
        let recovery = Recovery {
            cluster_id: founder.cluster_id(),
            member_id: founder.member_id(),
            revision: state.store.revision(),
            keys_count: state.store.keys_count(),
            source,
            was_there,
        };
        if !was_there {
            let path = founder.data_directory.clone();
            let mut directory = NewDirectory::create(founder)?;
            directory.name_source(&recovery.source.directory);
            let snapshot = state.backend.snapshot();
            let step = format!("writing {}", path.display());
            let mut progress = Progress::new(step, snapshot.total_bytes(), "bytes");
            directory.write_all(snapshot, &mut |bytes| {
                progress.advance(bytes - progress.done, told);
            })?;
            let view = state.backend.read();
            let mark = ArchiveMark::read(&view, recovery.source.cluster_id);
            if is_distrusted && !mark.timeline.is_empty() {
                directory.distrust(&mark);
            }
            if let Some(mut provenance) = Provenance::of_state(&view) {
                // A cluster that never archived passes its own source on unchanged.
                match mark.timeline == provenance.timeline {
                    true => provenance.is_complete |= is_complete,
                    false => provenance = provenance.founding_at(view.revision()),
                }
                directory.set_provenance(&provenance);
            }
            directory.finish(Applied {
                term: state.last.term,
                index: state.last.index,
            })?;
        }
        Ok(recovery)
    }

    /// Whether an earlier run made exactly this. The default token names the
    /// source, so that the ids do.
    fn was_made(&self, founder: &Founder) -> Result<bool, OfflineError> {
        let member: PathBuf = founder.data_directory.join("member");
        let found = Ids::read(&member)?;
        Ok(found == Some(founder.ids) && self.default_token().as_deref() == Some(&founder.token))
    }
}
