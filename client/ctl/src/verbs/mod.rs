//! The command line: verbs and their flags.
//!
//! They behave as in etcdctl: global flags stand anywhere, the last of several
//! wins but endpoints add up, a boolean takes its value only after `=`, a value
//! may begin with `-`, and commands may be cut to an unambiguous prefix.

mod archive;
mod auth;
mod file;
mod help;
mod history;
mod moving;
mod parsing;
mod parts;
mod tool;

use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command};

use self::parsing::{suggestion, with_all_endpoints};
use self::parts::{OPENS, OPENS_AND_SEALS, group, key_file, leaf, lock_timeout, switch, value};
use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::USAGE;

/// Reads the command line; `None` if help was asked for and given.
pub(crate) fn read(
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<Option<ArgMatches>, Failure> {
    let arguments: Vec<_> = arguments.into_iter().collect();
    match with_all_endpoints(root, &arguments).try_get_matches_from(&arguments) {
        Ok(matches) => Ok(Some(matches)),
        Err(error) => match error.kind() {
            ErrorKind::DisplayHelp
            | ErrorKind::DisplayVersion
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                crate::output::write(error.to_string().as_bytes())?;
                Ok(None)
            }
            _ => {
                let text = format!("{}{}{USAGE}", explain(&error), suggestion(&error));
                Err(Failure::new(STATUS_ERROR, text))
            }
        },
    }
}

/// The parser's complaint in etcdctl's words.
pub(crate) fn explain(error: &clap::Error) -> String {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let argument = context(ContextKind::InvalidArg);
    let name = argument.split([' ', '=', '<']).next().unwrap_or_default();
    match error.kind() {
        ErrorKind::UnknownArgument if name.starts_with("--") => format!("unknown flag: {name}"),
        ErrorKind::UnknownArgument => {
            let letter = name
                .trim_start_matches('-')
                .chars()
                .next()
                .unwrap_or_default();
            format!("unknown shorthand flag: '{letter}' in {name}")
        }
        ErrorKind::InvalidSubcommand => {
            let verb = context(ContextKind::InvalidSubcommand);
            format!("unknown command \"{verb}\" for \"quoinctl\"")
        }
        ErrorKind::InvalidValue | ErrorKind::NoEquals
            if context(ContextKind::InvalidValue).is_empty() =>
        {
            format!("flag needs an argument: {name}")
        }
        _ => error
            .to_string()
            .trim_start_matches("error: ")
            .trim_end()
            .to_owned(),
    }
}

pub(crate) fn root() -> Command {
    let mut root = Command::new("quoinctl")
        .about("A command line client for the etcd v3 API")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .infer_subcommands(true)
        .args_override_self(true)
        .version(VERSION)
        .subcommands(kv_commands())
        .subcommands(history::commands())
        .subcommands(cluster_commands())
        .subcommands(auth::commands())
        .subcommands(other_commands());
    // Scripts may use these abbreviations, which later verbs would make ambiguous.
    for (verb, short) in [
        ("txn", "t"),
        ("endpoint", "en"),
        ("recover", "re"),
        ("user", "u"),
    ] {
        root = root.mut_subcommand(verb, |verb| verb.alias(short));
    }
    for argument in global_flags() {
        root = root.arg(argument.global(true).help_heading("Global options"));
    }
    help::complete(root)
}

/// Lists the global flags.
pub(crate) fn print_options() -> Result<(), Failure> {
    let mut list = Command::new("quoinctl")
        .disable_help_flag(true)
        .args(global_flags());
    let text = list.render_help().to_string();
    crate::output::write(text.as_bytes())
}

pub(crate) fn global_flags() -> Vec<Arg> {
    vec![
        value(
            "endpoints",
            "127.0.0.1:2379",
            "members to ask, separated by commas",
        )
        .action(ArgAction::Append),
        value(
            "write-out",
            "simple",
            "output format: fields, json, protobuf, simple, table",
        )
        .short('w'),
        switch("hex", "print byte strings and ids in hexadecimal"),
        value("dial-timeout", "2s", "limit of one attempt to connect"),
        value("command-timeout", "5s", "limit of a short command"),
        value(
            "keepalive-time",
            "2s",
            "idle time before a connection is pinged; less counts as 10s",
        ),
        value(
            "keepalive-timeout",
            "6s",
            "silence after a ping that breaks a connection",
        ),
        value("max-request-bytes", "0", "largest request sent; 0 is 2 MiB"),
        value(
            "max-recv-bytes",
            "0",
            "largest reply accepted; 0 is no limit",
        ),
        switch(
            "insecure-transport",
            "no TLS for host:port without a certificate flag (default)",
        )
        .default_value("true"),
        switch(
            "insecure-skip-tls-verify",
            "use TLS without checking the server's certificate; for tests only",
        ),
        switch(
            "insecure-discovery",
            "use plain endpoints from DNS (default); if false, certificates must name the domain",
        )
        .default_value("true"),
        value("cert", "", "client certificate, a PEM file"),
        value("key", "", "private key of --cert, a PEM file"),
        value(
            "cacert",
            "",
            "CAs to trust instead of the system's, a PEM file",
        ),
        value("auth-jwt-token", "", "token to sign in with"),
        value(
            "user",
            "",
            "name[:password] to sign in with; prompts without a password",
        ),
        value("password", "", "password of --user"),
        value(
            "discovery-srv",
            "",
            "DNS domain whose SRV records list endpoints",
        )
        .short('d'),
        value(
            "discovery-srv-name",
            "",
            "suffix of that service: _etcd-client-NAME._tcp",
        ),
        switch("debug", "print the values of the global flags"),
    ]
}

fn kv_commands() -> Vec<Command> {
    let get = get().args(history::of_get());
    vec![get, put(), del(), txn(), compaction(), watch(), lease()]
}

/// `get`, also as an operation of txn.
pub(crate) fn get() -> Command {
    leaf("get", "Get a key or a range of keys", "key [range_end]").args([
        value("consistency", "l", "linearizable (l) or serializable (s)"),
        value("order", "", "ASCEND or DESCEND"),
        value("sort-by", "", "CREATE, KEY, MODIFY, VALUE or VERSION"),
        value("limit", "0", "largest number of results"),
        switch("prefix", "keys that start with the key"),
        switch("from-key", "the key and all after it"),
        value("rev", "0", "as of this revision"),
        switch("keys-only", "without values"),
        switch("count-only", "only the number of keys"),
        switch("print-value-only", "without keys, in simple output"),
        value("min-create-rev", "0", "created at this revision or later"),
        value("max-create-rev", "0", "created at this revision or earlier"),
        value("min-mod-rev", "0", "changed at this revision or later"),
        value("max-mod-rev", "0", "changed at this revision or earlier"),
        switch("stream", "get the result in pieces"),
    ])
}

/// `put`, also as an operation of txn.
pub(crate) fn put() -> Command {
    leaf(
        "put",
        "Put a value into a key",
        "key [value, or from standard input]",
    )
    .args([
        value("lease", "0", "lease id in hexadecimal to attach the key to"),
        switch("prev-kv", "print the pair as it was"),
        switch("ignore-value", "keep the value"),
        switch("ignore-lease", "keep the lease"),
    ])
}

/// `del`, also as an operation of txn.
pub(crate) fn del() -> Command {
    leaf("del", "Delete a key or a range of keys", "key [range_end]").args([
        switch("prefix", "keys that start with the key"),
        switch("prev-kv", "print the deleted pairs"),
        switch("from-key", "the key and all after it"),
        switch(
            "range",
            "delete a range without a pause for second thoughts",
        ),
    ])
}

/// `watch`, also as a line of an interactive watch.
pub(crate) fn watch() -> Command {
    leaf("watch", "Watch keys for changes", "key [range_end]")
        .args([
            switch("interactive", "read watch commands from standard input").short('i'),
            switch("prefix", "keys that start with the key"),
            value("rev", "0", "revision to start at"),
            switch("prev-kv", "print the pair as it was"),
            switch("progress-notify", "print progress now and then"),
        ])
        .arg(
            Arg::new("exec")
                .num_args(0..)
                .last(true)
                .value_parser(clap::value_parser!(OsString))
                .help("command to run for each event"),
        )
}

fn txn() -> Command {
    leaf("txn", "Run a transaction read from standard input", "")
        .arg(switch("interactive", "print prompts").short('i'))
}

fn compaction() -> Command {
    leaf("compaction", "Forget history before a revision", "revision")
        .alias("compact")
        .arg(switch("physical", "wait until the space is free"))
}

fn lease() -> Command {
    group("lease", "Leases").subcommands([
        leaf("grant", "Create a lease", "ttl in seconds, or such as 5m"),
        leaf("revoke", "End a lease and delete its keys", "lease id"),
        leaf("timetolive", "What is left of a lease", "lease id")
            .arg(switch("keys", "list the attached keys")),
        leaf("list", "List the leases", ""),
        leaf("keep-alive", "Renew a lease until it is gone", "lease id")
            .arg(switch("once", "renew it once")),
    ])
}

fn cluster_commands() -> Vec<Command> {
    let cluster = || switch("cluster", "all members of the cluster").global(true);
    let peers = || value("peer-urls", "", "peer addresses, separated by commas");
    vec![
        group("member", "Members of the cluster").subcommands([
            leaf("add", "Add a member", "name").args([peers(), switch("learner", "as a learner")]),
            leaf("remove", "Remove a member", "member id or name"),
            leaf("retain", "Remove all other members (quoin only)", "name...").arg(value(
                "previous-cluster-file",
                "",
                "fail only if this file, in the form of --initial-cluster, lists another member",
            )),
            leaf(
                "update",
                "Change the addresses of a member",
                "member id or name",
            )
            .arg(peers()),
            leaf("list", "List the members", "").arg(value(
                "consistency",
                "l",
                "linearizable (l) or serializable (s)",
            )),
            leaf("promote", "Make a learner a voter", "member id or name"),
            leaf(
                "repair",
                "Replace a member's state by the leader's (quoin only)",
                "member id or name",
            ),
        ]),
        group("endpoint", "State of single members")
            .arg(cluster())
            .subcommands([
                leaf("health", "Whether members answer", ""),
                leaf("status", "State of members", "").arg(switch(
                    "quoin-version",
                    "show each member's release of Quoin instead",
                )),
                leaf(
                    "links",
                    "Round trips, sync times and their problems (quoin only)",
                    "",
                ),
                leaf("hashkv", "Hash of the history of members", "").arg(value(
                    "rev",
                    "0",
                    "largest revision to hash",
                )),
            ]),
        group("alarm", "Alarms").subcommands([
            leaf("disarm", "Lower all alarms but those of quarantines", ""),
            leaf("list", "List the alarms", ""),
        ]),
        leaf("defrag", "Give free space back to the file system", "").args([
            cluster(),
            lock_timeout(),
            key_file(OPENS),
            value(
                "data-dir",
                "",
                "directory of a member that does not run, instead of --endpoints",
            ),
            value(
                "wal-dir",
                "",
                "directory of its log, if not below --data-dir",
            ),
        ]),
        leaf(
            "move-leader",
            "Hand the leadership over",
            "member id or name",
        )
        .aliases(["mo", "mov"]),
        moving::command(),
        file::snapshot(),
        archive::archive(),
        tool::upgrade(),
        group("downgrade", "Going back to an earlier release").subcommands([
            leaf("validate", "Check that it is possible", "version"),
            leaf("enable", "Start", "version"),
            leaf("cancel", "Stop", ""),
        ]),
    ]
}

/// Work on the directories of a lost cluster.
fn recover() -> Command {
    let founder = [
        ("data-dir", "", "directory to make, with --apply"),
        (
            "wal-dir",
            "",
            "directory of its log, if not below --data-dir",
        ),
        ("name", "default", "name of the new member"),
        (
            "initial-advertise-peer-urls",
            "http://localhost:2380",
            "its peer addresses",
        ),
        (
            "initial-cluster",
            "",
            "members of the new cluster; this one alone by default",
        ),
        (
            "initial-cluster-token",
            "",
            "by default made from what is recovered",
        ),
        (
            "backend-engine",
            "",
            "engine of the new state; that of the old one by default",
        ),
        (
            "bump-revision",
            "",
            "revisions to skip; by default 1000000000 if writes may be missing, else 0",
        ),
        (
            "work-dir",
            "",
            "where copies are opened; needs room for the two largest states",
        ),
    ];
    leaf(
        "recover",
        "Disaster recovery from the data directories of stopped members",
        "data directories that survived, DIR or DIR=WALDIR",
    )
    .arg(switch(
        "plan",
        "say what they hold and what may be missing; changes nothing",
    ))
    .arg(switch(
        "apply",
        "make a new data directory from the freshest one",
    ))
    .arg(switch(
        "accept-missing-writes",
        "even if acknowledged writes may be missing",
    ))
    .arg(switch(
        "mark-compacted",
        "forget all history; needed with --bump-revision, refused without",
    ))
    .arg(key_file(OPENS_AND_SEALS))
    .args(founder.map(|(name, default, help)| value(name, default, help)))
}

fn other_commands() -> Vec<Command> {
    vec![
        recover(),
        file::import(),
        file::export(),
        file::verify(),
        file::encryption(),
        leaf("lock", "Hold a lock", "name [command]").arg(value(
            "ttl",
            "10",
            "seconds that the lock outlives a dead holder",
        )),
        leaf("elect", "Take part in an election", "name [proposal]")
            .arg(switch("listen", "observe").short('l')),
        leaf(
            "status",
            "Whether the cluster is well, and what to do if not",
            "",
        )
        .arg(value(
            "metrics-endpoints",
            "",
            "URLs that serve the members' /metrics, if their client ports do not",
        )),
        tool::make_mirror(),
        tool::check(),
        tool::hash_kv(),
        tool::migrate(),
        leaf(
            "completion",
            "Print the completion script for a shell",
            "bash, zsh, fish or powershell",
        ),
        leaf("options", "List the global options", ""),
        leaf("version", "Versions of this program and of the API", ""),
    ]
}

/// What follows the program's name in `version` and `--version`.
pub(crate) const VERSION: &str =
    concat!("version: ", env!("CARGO_PKG_VERSION"), "\nAPI version: 3.7");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::Flags;

    fn parse(line: &[&str]) -> Result<ArgMatches, clap::Error> {
        root().try_get_matches_from(std::iter::once("quoinctl").chain(line.iter().copied()))
    }

    #[test]
    fn the_tree_is_consistent() {
        root().debug_assert();
    }

    #[test]
    fn flags_stand_anywhere_and_the_last_one_wins() {
        let matches = parse(&[
            "-w",
            "json",
            "get",
            "a",
            "--limit=1",
            "-w=fields",
            "--limit",
            "-2",
        ]);
        let matches = matches.unwrap();
        let (verb, matches) = matches.subcommand().unwrap();
        let flags = Flags(matches);
        assert_eq!((verb, flags.text("write-out")), ("get", "fields"));
        assert_eq!(flags.integer("limit").unwrap(), -2);
        assert_eq!(flags.arguments(), [b"a"]);
    }

    #[test]
    fn a_switch_takes_its_value_only_after_an_equals_sign() {
        let matches = parse(&["get", "--prefix", "false", "--keys-only=false"]).unwrap();
        let flags = Flags(matches.subcommand().unwrap().1);
        assert!(flags.switch("prefix").unwrap() && !flags.switch("keys-only").unwrap());
        assert_eq!(flags.texts(), ["false"]);
    }

    #[test]
    fn commands_may_be_cut_short() {
        for line in [
            &["compact", "3"][..],
            &["lea", "gr", "5"],
            &["endp", "heal"],
        ] {
            assert!(parse(line).is_ok(), "{line:?}");
        }
    }

    #[test]
    fn only_the_verbs_of_etcdutl_take_its_timeout() {
        let takes = |verb: &str| {
            let line: Vec<_> = verb.split(' ').chain(["--timeout=1s"]).collect();
            parse(&line).is_ok()
        };
        for verb in ["defrag", "hashkv", "snapshot status", "snapshot restore"] {
            assert!(takes(verb), "{verb}");
        }
        assert!(!takes("get"));
    }

    #[test]
    fn complaints_are_worded_as_in_etcdctl() {
        for (line, text) in [
            (&["get", "--bogus", "a"][..], "unknown flag: --bogus"),
            (&["put", "a", "-x"], "unknown shorthand flag: 'x' in -x"),
            (&["bogus"], "unknown command \"bogus\" for \"quoinctl\""),
        ] {
            assert_eq!(explain(&parse(line).unwrap_err()), text);
        }
    }
}
