//! history

use bytes::Bytes;
use quoin_client::Client;
use quoin_client::proto::quoinapipb::{HistoryRequest, Version};
use serde_json::json;

use super::archive::ArchivedPast;
use super::moment::time_text;
use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;
use crate::output::{self, pair_json, plain};

/// The changes of a key.
#[derive(Default)]
struct History {
    /// Newest first.
    versions: Vec<Version>,
    /// The limit ended the search.
    more: bool,
    /// The cluster's compact revision; `None` if the cluster was not asked.
    compacted: Option<i64>,
    /// Ranges of revisions in which neither the cluster nor the archive has every change.
    hidden: Vec<(i64, i64)>,
}

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let [key] = &flags.arguments()[..] else {
        return Err(Failure::arguments(
            "history expects one key; diff takes a prefix",
        ));
    };
    let printer = connect::printer(flags)?;
    let (is_json, limit) = (printer.is_json()?, flags.integer("limit")?);
    let client = connect::client(flags, Patience::Short).await?;
    let key = Bytes::copy_from_slice(key);
    let archive = ArchivedPast::open(flags, &client, key.clone()).await?;
    let mut history = match &archive {
        Some(archive) if !archive.joins_cluster()? => History::default(),
        _ => History::of_cluster(&client, key.clone(), limit).await?,
    };
    if let Some(archive) = &archive {
        history.extend(archive, key.clone(), limit).await?;
    }
    let History {
        versions,
        more,
        compacted,
        hidden,
    } = history;
    for (first, last) in &hidden {
        crate::complain(&format!(
            "Changes from revision {first} to {last} may be missing: this timeline lacks them."
        ));
    }
    if is_json {
        let versions = versions.iter().map(|it| {
            json!({
                "kv": it.kv.as_ref().map(pair_json),
                "deleted": it.deleted,
                "time": time_text(it.time),
                "unmarked": it.unmarked,
            })
        });
        let versions: Vec<_> = versions.collect();
        let mut fields = json!({"versions": versions, "more": more, "compact_revision": compacted});
        if archive.is_some() {
            fields["hidden"] = json!(hidden);
        }
        return output::write_json(&fields);
    }
    if versions.is_empty() {
        let (since, next) = match compacted {
            _ if archive.is_some() => (" in the archive".to_owned(), ""),
            Some(compacted @ 1..) => (
                format!(" since the compaction at revision {compacted}"),
                "Next: --archive=URL searches the continuous backup too",
            ),
            _ => (String::new(), ""),
        };
        let text = format!(
            "{} has no history{since}; `quoinctl diff` takes a prefix",
            plain(&key)
        );
        return Err(Failure {
            diagnosis: next.to_owned(),
            ..Failure::new(STATUS_ERROR, text)
        });
    }
    let rows: Vec<_> = versions.into_iter().map(row).collect();
    output::write(
        printer
            .rows(&["REVISION", "TIME", "CHANGE", "LEASE", "VALUE"], &rows)
            .as_bytes(),
    )?;
    if more {
        let are = if archive.is_some() { "may be" } else { "are" };
        crate::complain(&format!("There {are} older changes; --limit=0 shows all."));
    }
    Ok(())
}

impl History {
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
        let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0);
        let wanted_count = limit
            .unwrap_or(usize::MAX)
            .saturating_sub(self.versions.len());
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

fn row(version: Version) -> Vec<String> {
    let pair = version.kv.unwrap_or_default();
    let before = if version.unmarked { "before " } else { "" };
    let change = match pair.version {
        0 => "deleted",
        1 => "created",
        _ => "changed",
    };
    vec![
        pair.mod_revision.to_string(),
        format!("{before}{}", time_text(version.time)),
        change.to_owned(),
        match pair.lease {
            0 => String::new(),
            id => format!("{id:x}"),
        },
        if version.deleted {
            String::new()
        } else {
            plain(&pair.value)
        },
    ]
}
