//! The changes of one key, from the cluster and its archive.

use bytes::Bytes;
use quoin_client::Client;
use quoin_client::proto::quoinapipb::{HistoryRequest, Version};

use crate::failure::Failure;
use crate::flags::Flags;
use crate::past::archive::ArchivedPast;

/// The changes of a key.
#[derive(Default)]
pub(crate) struct History {
    /// Newest first.
    pub(crate) versions: Vec<Version>,
    /// The limit ended the search.
    pub(crate) more: bool,
    /// The cluster's compact revision; `None` if the cluster was not asked.
    pub(crate) compacted: Option<i64>,
    /// Ranges of revisions in which neither the cluster nor the archive has every change.
    pub(crate) hidden: Vec<(i64, i64)>,
}

impl History {
    /// Asks the cluster and `--archive`, and names the gaps on stderr.
    pub(crate) async fn read(
        flags: Flags<'_>,
        client: &Client,
        key: Bytes,
        limit: i64,
    ) -> Result<Self, Failure> {
        let archive = ArchivedPast::open(flags, client, key.clone()).await?;
        let mut history = match &archive {
            Some(archive) if !archive.joins_cluster()? => Self::default(),
            _ => Self::of_cluster(client, key.clone(), limit).await?,
        };
        if let Some(archive) = &archive {
            history.extend(archive, key, limit).await?;
        }
        for (first, last) in &history.hidden {
            crate::complain(&format!(
                "Changes from revision {first} to {last} may be missing: this timeline lacks them."
            ));
        }
        Ok(history)
    }

    async fn of_cluster(client: &Client, key: Bytes, limit: i64) -> Result<Self, Failure> {
        let mut request = HistoryRequest {
            key,
            before_revision: 0,
            limit,
        };
        let mut history = Self::default();
        loop {
            let page = client.history(request.clone()).await?;
            history.versions.extend(page.versions);
            (history.more, history.compacted) = (page.more, Some(page.compact_revision));
            request.limit = limit.saturating_sub(history.versions.len() as i64);
            if !page.more || (limit > 0 && request.limit <= 0) {
                return Ok(history);
            }
            request.before_revision = history.oldest_revision().unwrap_or(1);
        }
    }

    /// Adds the changes that the cluster has compacted, or all if it was not asked.
    async fn extend(
        &mut self,
        archive: &ArchivedPast,
        key: Bytes,
        limit: i64,
    ) -> Result<(), Failure> {
        let before_oldest = self.oldest_revision().map_or(i64::MAX, |oldest| oldest - 1);
        let last = self.compacted.map(|compacted| compacted.min(before_oldest));
        let wanted_count = count_of(limit).saturating_sub(self.versions.len());
        let older = archive.versions(key, last, wanted_count).await?;
        // Finding out whether there is one more could take a search of the whole archive.
        self.more |= older.found.len() == wanted_count && last.is_none_or(|last| last > 1);
        self.versions.extend(older.found);
        self.hidden = older.hidden;
        Ok(())
    }

    fn oldest_revision(&self) -> Option<i64> {
        Some(self.versions.last()?.kv.as_ref()?.mod_revision)
    }
}

/// The number of changes that a `--limit` stands for.
pub(crate) fn count_of(limit: i64) -> usize {
    usize::try_from(limit)
        .ok()
        .filter(|limit| *limit > 0)
        .unwrap_or(usize::MAX)
}
