//! The verbs, one file each (`member` and `lease` with the verbs below them).

mod alarm;
mod archive;
mod auth;
mod bump;
mod check;
mod compaction;
mod completion;
mod decode;
mod defrag;
mod del;
mod diff;
mod downgrade;
mod elect;
mod encryption;
mod endpoint;
mod etcd_file;
mod export;
mod get;
mod history;
mod lease;
mod links;
mod lock;
mod member;
mod migrate;
mod mirror;
mod moment;
mod move_leader;
mod moving;
mod namespace;
mod put;
mod recover;
mod retain;
mod revert;
mod role;
mod snapshot;
mod top;
mod txn;
mod uncached;
mod upgrade;
mod upkeep;
mod user;
mod verify;
mod version;
mod watch;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Stdio};

use clap::ArgMatches;

use crate::failure::Failure;
use crate::flags::Flags;
use crate::progress::Progress;

pub(crate) use version::VERSION;

/// Whether the verb makes working copies or partial files.
pub(crate) fn writes_files(matches: &ArgMatches) -> bool {
    let verbs = [
        "archive", "export", "hashkv", "import", "recover", "snapshot",
    ];
    matches
        .subcommand()
        .is_some_and(|(verb, below)| match verb {
            "history" | "diff" | "revert" => Flags(below).is_given("archive"),
            _ => verbs.contains(&verb),
        })
}

/// Runs what the command line says.
pub(crate) async fn run(matches: &ArgMatches) -> Result<(), Failure> {
    let Some((verb, matches)) = matches.subcommand() else {
        return Ok(());
    };
    let flags = Flags(matches);
    match verb {
        "get" => get::run(flags).await,
        "put" => put::run(flags).await,
        "del" => del::run(flags).await,
        "txn" => txn::run(flags).await,
        "compaction" => compaction::run(flags).await,
        "watch" => watch::run(flags).await,
        "history" => history::run(flags).await,
        "diff" => diff::run(flags).await,
        "revert" => revert::run(flags).await,
        "top" => top::run(flags).await,
        "defrag" => defrag::run(flags).await,
        "move" => moving::run(flags).await,
        "move-leader" => move_leader::run(flags).await,
        "lock" => lock::run(flags).await,
        "elect" => elect::run(flags).await,
        "recover" => recover::run(flags).await,
        "import" => {
            let _progress = Progress::start("importing");
            etcd_file::import(flags).await
        }
        "export" => export::run(flags).await,
        "verify" => verify::run(flags).await,
        "version" => version::run(),
        "options" => crate::verbs::print_options(),
        "make-mirror" => mirror::run(flags).await,
        "migrate" => migrate::run(flags),
        "completion" => completion::run(flags),
        "hashkv" => upkeep::hash_kv(flags).await,
        _ => run_below(verb, matches).await,
    }
}

/// Runs a verb that stands below another one.
async fn run_below(group: &str, matches: &ArgMatches) -> Result<(), Failure> {
    let Some((verb, matches)) = matches.subcommand() else {
        return Ok(());
    };
    let flags = Flags(matches);
    match group {
        "lease" => lease::run(verb, flags).await,
        "member" if verb == "retain" => retain::run(flags).await,
        "member" => member::run(verb, flags).await,
        "endpoint" if verb == "links" => links::run(flags).await,
        "endpoint" => endpoint::run(verb, flags).await,
        "alarm" => alarm::run(verb, flags).await,
        "archive" => archive::run(verb, flags).await,
        "snapshot" if verb == "restore" => restore(flags).await,
        "snapshot" => snapshot::run(verb, flags).await,
        "upgrade" => upgrade::run(verb, flags).await,
        "downgrade" => downgrade::run(verb, flags).await,
        "auth" => auth::run(verb, flags).await,
        "user" => user::run(verb, flags).await,
        "role" => role::run(verb, flags).await,
        "encryption" => encryption::run(verb, flags).await,
        "check" => check::run(verb, flags).await,
        _ => Err(Failure::arguments(format!(
            "unknown command \"{group} {verb}\""
        ))),
    }
}

/// `snapshot restore` takes an archive or a file.
async fn restore(flags: Flags<'_>) -> Result<(), Failure> {
    if flags.texts().iter().any(|place| archive::is_archive(place)) {
        return archive::restore(flags).await;
    }
    archive::refuse_flags(flags, &["to", "timeline", "work-dir", "take-over"])?;
    let _progress = Progress::start("restoring");
    etcd_file::restore(flags).await
}

/// What lock and watch run. It has no input, as with etcdctl: that of this process belongs
/// to an interactive watch, or to the loop of a script.
fn program(words: &[Vec<u8>]) -> Command {
    let mut words = words.iter().map(|word| OsStr::from_bytes(word));
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).stdin(Stdio::null());
    command
}

/// The range that `--prefix`, `--from-key` or a second argument describes.
fn range(
    key: Vec<u8>,
    end: Option<Vec<u8>>,
    prefix: bool,
    from_key: bool,
) -> (bytes::Bytes, bytes::Bytes) {
    let all = bytes::Bytes::from_static(b"\0");
    let start = match key.is_empty() && (prefix || from_key) {
        true => all.clone(),
        false => key.clone().into(),
    };
    let end = match (prefix, from_key) {
        (true, _) if !key.is_empty() => quoin_client::prefix_end(&key),
        (true, _) | (_, true) => all,
        _ => end.unwrap_or_default().into(),
    };
    (start, end)
}

/// A lease id in hexadecimal.
fn lease_id(text: &str) -> Result<i64, String> {
    i64::from_str_radix(text, 16).map_err(|error| parse_error("ParseInt", text, &error))
}

/// A member id in hexadecimal.
fn member_id(text: &str) -> Result<u64, Failure> {
    u64::from_str_radix(text, 16).map_err(|error| {
        let reason = parse_error("ParseUint", text, &error);
        Failure::arguments(format!("bad member ID arg ({reason}), expecting ID in Hex"))
    })
}

/// A number that cannot be read, in etcdctl's words.
fn parse_error(parser: &str, text: &str, error: &std::num::ParseIntError) -> String {
    use std::num::IntErrorKind;

    let reason = match error.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "value out of range",
        _ => "invalid syntax",
    };
    format!(
        "strconv.{parser}: parsing {}: {reason}",
        crate::output::quote(text.as_bytes())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_have_no_input() {
        let words = ["readlink", "/proc/self/fd/0"].map(|word| word.as_bytes().to_vec());
        let child = program(&words).stdout(Stdio::piped()).spawn().unwrap();
        let output = child.wait_with_output().unwrap();
        assert_eq!(output.stdout, b"/dev/null\n");
    }
}
