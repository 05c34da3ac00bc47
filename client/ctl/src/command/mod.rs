//! The verbs, one file each (`member` and `lease` with the verbs below them).

mod alarm;
mod archive;
mod auth;
mod check;
mod compaction;
mod completion;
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
mod hash_kv;
mod history;
mod lease;
mod links;
mod lock;
mod member;
mod migrate;
mod mirror;
mod move_leader;
mod moving;
mod put;
mod recover;
mod retain;
mod revert;
mod role;
mod snapshot;
mod status;
mod top;
mod txn;
mod upgrade;
mod user;
mod verify;
mod version;
mod watch;

use clap::ArgMatches;

use crate::arguments::member_id;
use crate::failure::Failure;
use crate::flags::Flags;
use crate::past::archive::source::{is_archive, refuse_flags};
use crate::progress::Progress;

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
        "history" => history::run(flags).await.map_err(Failure::needing_primary),
        "diff" => diff::run(flags).await.map_err(Failure::needing_primary),
        "revert" => revert::run(flags).await.map_err(Failure::needing_primary),
        "status" => status::run(flags).await,
        "top" => top::run(flags).await,
        "defrag" => defrag::run(flags).await,
        "move" if abbreviates_move_leader(flags) => move_leader::run(flags).await,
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
        "hashkv" => hash_kv::run(flags).await,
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
        "snapshot" if verb == "status" => etcd_file::status(flags).await,
        "snapshot" => snapshot::run(flags).await,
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

/// etcdctl has no `move`, and takes `move ID` for a prefix of `move-leader`.
fn abbreviates_move_leader(flags: Flags<'_>) -> bool {
    matches!((&flags.texts()[..], flags.0.subcommand()), ([id], None) if member_id(id).is_ok())
}

/// `snapshot restore` takes an archive or a file.
async fn restore(flags: Flags<'_>) -> Result<(), Failure> {
    if flags.texts().iter().any(|place| is_archive(place)) {
        return archive::restore(flags).await;
    }
    refuse_flags(flags, &["to", "timeline", "work-dir", "take-over"])?;
    let _progress = Progress::start("restoring");
    etcd_file::restore(flags).await
}
