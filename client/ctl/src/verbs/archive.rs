//! The command lines of `archive`, and the flags with which other verbs read an archive.

use clap::{Arg, Command};

use super::parts::{OPENS, OPENS_AND_SEALS, group, key_file, leaf, switch, value};

const URL: &str = "the URL of the members' --archive, or its directory";

/// `archive`
pub(crate) fn archive() -> Command {
    let only = || timeline().help("only this timeline");
    group("archive", "Continuous backup and point-in-time recovery").subcommands([
        // It takes the flags of the other two, so that a script can give all three the same.
        leaf("list", "The revisions and times that can be restored", URL).args([
            only(),
            key_file(OPENS).hide(true),
            work_directory().hide(true),
        ]),
        leaf("verify", "Read and check every object", URL).args([
            only(),
            key_file(OPENS),
            work_directory(),
        ]),
        leaf(
            "take-over",
            "Name the timeline that an unattended restore takes",
            URL,
        )
        .arg(timeline().help("the timeline that is to own the archive"))
        .args([key_file(OPENS).hide(true), work_directory().hide(true)]),
        leaf(
            "extract",
            "Write the state at a revision or time to a snapshot file",
            "the archive's URL or directory, and the file",
        )
        .args(point(
            "where a bucket's objects are downloaded; beside the file by default",
        ))
        .args([
            key_file(OPENS_AND_SEALS),
            switch(
                "plain",
                "do not encrypt the file, so that etcdutl can read it",
            ),
        ]),
    ])
}

/// The flags that choose the state to extract or restore.
pub(crate) fn point(work_help: &'static str) -> [Arg; 3] {
    let help = "point of the archive: a revision, a time (2026-01-31T14:05:00Z, 14:05:30, or an \
        age such as 10m) or latest";
    [
        value("to", "latest", help),
        timeline(),
        work_directory().help(work_help),
    ]
}

/// The flags that make an archive the past of history, diff and revert.
pub(crate) fn past() -> [Arg; 3] {
    let help = "URL or directory of the archive, to reach past compactions";
    [value("archive", "", help), timeline(), work_directory()]
}

fn timeline() -> Arg {
    value(
        "timeline",
        "",
        "timeline of the archive, if several could be meant",
    )
}

fn work_directory() -> Arg {
    value(
        "work-dir",
        "",
        "place for working copies; the temporary directory by default",
    )
}
