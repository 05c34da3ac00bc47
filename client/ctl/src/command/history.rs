//! history

use bytes::Bytes;
use quoin_client::KeyValue;
use quoin_client::proto::quoinapipb::Version;
use serde_json::{Value, json};

use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;
use crate::output::{self, pair_json, plain};
use crate::past::decode::{Decoded, Decoder, Transition};
use crate::past::history::{History, count_of};
use crate::past::moment::time_text;

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let [key] = &flags.arguments()[..] else {
        return Err(Failure::arguments(
            "history expects one key; diff takes a prefix",
        ));
    };
    let printer = connect::printer(flags)?;
    let (is_json, limit) = (printer.is_json()?, flags.integer("limit")?);
    let (decoder, has_archive) = (Decoder::of(flags, &[])?, flags.is_given("archive"));
    let skips_status = flags.switch("skip-status")?;
    let read_limit = match decoder {
        None if skips_status => return Err(Failure::arguments("--skip-status needs --decode")),
        Some(_) if skips_status => 0,
        // The diff of the oldest change shown needs the version before it.
        Some(_) if limit > 0 => limit.saturating_add(1),
        _ => limit,
    };
    let client = connect::client(flags, Patience::Short).await?;
    let key = Bytes::copy_from_slice(key);
    let History {
        versions,
        more,
        compacted,
        hidden,
    } = History::read(flags, &client, key.clone(), read_limit).await?;
    let is_skipped = |step: &Step<'_>| {
        skips_status && decoder.is_some_and(|it| step.transition(it).is_of_status())
    };
    let mut wanted = Step::all(&versions).filter(|step| !is_skipped(step));
    let steps = Vec::from_iter(wanted.by_ref().take(count_of(limit)));
    let more = more || wanted.next().is_some();
    if is_json {
        let versions: Vec<_> = steps.iter().map(|step| step.json(decoder)).collect();
        let mut fields = json!({"versions": versions, "more": more, "compact_revision": compacted});
        if has_archive {
            fields["hidden"] = json!(hidden);
        }
        return output::write_json(&fields);
    }
    if versions.is_empty() {
        let (since, next) = match compacted {
            _ if has_archive => (
                " in the archive".to_owned(),
                "Next: only one timeline was searched; give another from `quoinctl archive list` \
                 as --timeline",
            ),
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
    if let Some(decoder) = decoder {
        for step in steps {
            output::write(step.diff(decoder).as_bytes())?;
        }
    } else {
        let rows: Vec<_> = steps.iter().map(Step::row).collect();
        let header = ["REVISION", "TIME", "CHANGE", "LEASE", "VALUE"];
        output::write(printer.rows(&header, &rows).as_bytes())?;
    }
    if more {
        let are = if has_archive { "may be" } else { "are" };
        crate::complain(&format!("There {are} older changes; --limit=0 shows all."));
    }
    Ok(())
}

/// A change, and the one before it if that is known.
struct Step<'a> {
    version: &'a Version,
    older: Option<&'a Version>,
}

impl<'a> Step<'a> {
    fn all(versions: &'a [Version]) -> impl Iterator<Item = Self> {
        versions.iter().enumerate().map(|(index, version)| Self {
            version,
            older: versions.get(index + 1),
        })
    }

    fn row(&self) -> Vec<String> {
        let pair = pair_of(self.version);
        let lease = pair
            .filter(|it| it.lease != 0)
            .map(|it| format!("{:x}", it.lease));
        let rest = [lease, pair.map(|it| plain(&it.value))].map(Option::unwrap_or_default);
        self.heading().into_iter().chain(rest).collect()
    }

    fn diff(&self, decoder: Decoder) -> String {
        let (heading, transition) = (self.heading().join("  "), self.transition(decoder));
        match &transition.after {
            Some(after) if self.lacks_older() => {
                format!(
                    "{heading}; the version before it is gone\n{}",
                    after.lines(' ')
                )
            }
            _ => format!("{heading}{}\n{}", transition.byline(), transition.lines()),
        }
    }

    fn json(&self, decoder: Option<Decoder>) -> Value {
        let mut fields = json!({
            "kv": self.version.kv.as_ref().map(pair_json),
            "deleted": self.version.deleted,
            "time": time_text(self.version.time),
            "unmarked": self.version.unmarked,
        });
        if let Some(transition) = decoder.map(|it| self.transition(it)) {
            if let Some(pair) = transition.after.as_ref().map(Decoded::json) {
                fields["kv"] = pair;
            }
            fields["changed_by"] = match self.lacks_older() {
                true => json!([]),
                false => json!(transition.authors()),
            };
        }
        fields
    }

    /// Revision, time and kind of change.
    fn heading(&self) -> [String; 3] {
        let revision = self.version.kv.as_ref().map_or(0, |it| it.mod_revision);
        let before = if self.version.unmarked { "before " } else { "" };
        let change = match pair_of(self.version).map(|it| it.version) {
            None => "deleted",
            Some(1) => "created",
            Some(_) => "changed",
        };
        let time = format!("{before}{}", time_text(self.version.time));
        [revision.to_string(), time, change.to_owned()]
    }

    fn transition(&self, decoder: Decoder) -> Transition<'_> {
        decoder.transition(self.older.and_then(pair_of), pair_of(self.version))
    }

    /// Whether the key had a value before this change, which a compaction or a gap hides.
    fn lacks_older(&self) -> bool {
        let count = |version| pair_of(version).map_or(0, |it| it.version);
        count(self.version) > self.older.map_or(0, count) + 1
    }
}

/// `None` for a deletion.
fn pair_of(version: &Version) -> Option<&KeyValue> {
    version.kv.as_ref().filter(|_| !version.deleted)
}
