//! The command lines below `move`: a live move from etcd, and standbys.

use clap::Command;

use super::parts::{leaf, switch, value};
use crate::flags::ARGUMENTS;

pub(crate) fn command() -> Command {
    let yes = || switch("yes", "do not ask").short('y');
    let force = || {
        switch(
            "force",
            "go on despite obstacles, such as etcd's other clients",
        )
    };
    let max_pause = || value("max-pause", "3s", "fall back if writes are held for longer");
    let way_back = || {
        value(
            "way-back",
            "1h",
            "how long a rollback to etcd is possible; 0 is never",
        )
    };
    let replication = || switch("reverse-replication", "keep etcd current, without a fence");
    let verbs = [
        leaf("status", "The phase, the lag and the next step", "").args([
            switch("wait", "wait until the cluster has a current copy"),
            value(
                "problem-timeout",
                "1m",
                "how long --wait tolerates problems",
            ),
        ]),
        leaf(
            "rehearse",
            "Run the preflight check for a cutover, or after it for a rollback",
            "",
        )
        .args([way_back(), replication(), max_pause()]),
        leaf(
            "cut",
            "Cutover: fence the source and take over its writes",
            "",
        )
        .args([yes(), force(), way_back(), replication(), max_pause()])
        .after_help(
            "etcd stays fenced until `move back`. With --reverse-replication it has no\n\
                 fence, and another client's write there would be lost: first close its client\n\
                 port to all but this cluster.",
        ),
        leaf(
            "abort",
            "Cancel the running command and unfence the source",
            "",
        )
        .arg(switch("force", "reopen a fenced or deposed cluster")),
        leaf("back", "Rollback: return the writes to etcd", "")
            .args([yes(), force(), max_pause()])
            .after_help(
                "This lifts etcd's fence and replays the changes there. Your answer, or --yes,\n\
                 confirms that no other client can write to etcd meanwhile.",
            ),
        leaf(
            "finish",
            "Close a migration's rollback window, or give up the old primary after a failover",
            "",
        )
        .arg(yes()),
        leaf(
            "promote",
            "Failover: take writes without the lost source",
            "",
        )
        .args([
            yes(),
            value("bump-revision", "1000000000", "revisions to skip"),
        ]),
    ];
    let hide_arguments = |verb: Command| verb.mut_arg(ARGUMENTS, |it| it.hide(true));
    // Not a `group`, because `move MEMBER_ID` abbreviates `move-leader`.
    hide_arguments(leaf(
        "move",
        "Online migration from etcd, and standby clusters",
        "",
    ))
    .arg_required_else_help(true)
    .infer_subcommands(true)
    .subcommands(verbs.map(hide_arguments))
}
