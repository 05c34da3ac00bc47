//! history

use quoin_client::proto::quoinapipb::{HistoryRequest, Version};
use serde_json::json;

use super::moment::time_text;
use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;
use crate::output::{self, pair_json, plain};

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let [key] = &flags.arguments()[..] else {
        return Err(Failure::arguments(
            "history expects one key; diff takes a prefix",
        ));
    };
    let printer = connect::printer(flags)?;
    let (is_json, limit) = (printer.is_json()?, flags.integer("limit")?);
    let client = connect::client(flags, Patience::Short).await?;
    let mut request = HistoryRequest {
        key: key.clone().into(),
        before_revision: 0,
        limit,
    };
    let mut versions = Vec::new();
    let (more, compacted) = loop {
        let page = client.history(request.clone()).await?;
        versions.extend(page.versions);
        request.limit = limit.saturating_sub(versions.len() as i64);
        if !page.more || (limit > 0 && request.limit <= 0) {
            break (page.more, page.compact_revision);
        }
        let last = versions.last().and_then(|last| last.kv.as_ref());
        request.before_revision = last.map_or(1, |last| last.mod_revision);
    };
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
        return output::write_json(
            &json!({"versions": versions, "more": more, "compact_revision": compacted}),
        );
    }
    if versions.is_empty() {
        let since = match compacted {
            1.. => format!(" since the compaction at revision {compacted}"),
            _ => String::new(),
        };
        return Err(Failure::new(
            STATUS_ERROR,
            format!(
                "{} has no history{since}; `quoinctl diff` takes a prefix",
                plain(key)
            ),
        ));
    }
    let rows: Vec<_> = versions.into_iter().map(row).collect();
    output::write(
        printer
            .rows(&["REVISION", "TIME", "CHANGE", "LEASE", "VALUE"], &rows)
            .as_bytes(),
    )?;
    if more {
        crate::complain("There are older changes; --limit=0 shows all.");
    }
    Ok(())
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
