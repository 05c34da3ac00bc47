//! The verbs that make, look at and take over database files.
//!
//! Those of `snapshot` are etcdctl's and etcdutl's, with their flags.

use clap::{Arg, ArgAction, Command};

use super::parts::{OPENS, OPENS_AND_SEALS, group, key_file, leaf, lock_timeout, switch, value};

/// `snapshot`
pub(crate) fn snapshot() -> Command {
    // etcdctl has no `status`, so `s` is a prefix of this verb alone there.
    group("snapshot", "Save, inspect and restore snapshots")
        .alias("s")
        .subcommands([
            leaf("save", "Save the state of a member to a file", "file")
                .arg(key_file("encrypt the file with this key"))
                .arg(
                    value(
                        "series-file",
                        "",
                        "the last snapshot's FILE.series; writes this one's",
                    )
                    .env("ETCDCTL_SERIES_FILE"),
                ),
            leaf(
                "status",
                "Show the revision and size of a snapshot file",
                "file",
            )
            .args([lock_timeout(), key_file(OPENS)]),
            leaf(
                "restore",
                "Make the data directory of a member of a new cluster from a file or an archive",
                "file, or the archive's URL or directory",
            )
            .args(new_member())
            .args(crate::verbs::archive::point(
                "place for an archive's working copies; in --data-dir by default",
            ))
            .arg(switch(
                "take-over",
                "the new cluster replaces the archive's owner; leave it out for a drill or a copy",
            ))
            .arg(lock_timeout())
            .arg(
                switch(
                    "once",
                    "succeed if this flag has made the same restore there before",
                )
                .env("ETCDCTL_RESTORE_ONCE"),
            )
            .arg(switch(
                "skip-hash-check",
                "take the file even without its SHA-256, or with a wrong one",
            ))
            .arg(value(
                "initial-memory-map-size",
                "0",
                "accepted and ignored",
            )),
        ])
}

/// `encryption`
pub(crate) fn encryption() -> Command {
    group("encryption", "Keys for encryption at rest").subcommands([
        leaf("new-key", "Make a key file", "file"),
        leaf(
            "rotate",
            "Put a new key in front of those in a key file",
            "file",
        ),
        leaf("status", "The key that each member uses", ""),
    ])
}

/// `import`
pub(crate) fn import() -> Command {
    leaf(
        "import",
        "Make a member of a new cluster from data directories or files of etcd",
        "more sources",
    )
    .arg(
        value(
            "from-etcd",
            "",
            "data directory of a stopped etcd, or a snapshot; of several the freshest is taken",
        )
        .action(ArgAction::Append),
    )
    .args(new_member())
    .mut_arg("etcd-wal-dir", |flag| {
        let help = "etcd's log if it is not member/wal; once for each source, in their order";
        flag.action(ArgAction::Append).help(help)
    })
    .mut_arg("accept-missing-writes", |flag| {
        flag.help("go on although writes may be missing; the revision is then bumped by default")
    })
    .arg(switch(
        "skip-hash-check",
        "do not compare the SHA-256 of a snapshot",
    ))
}

/// `verify`
pub(crate) fn verify() -> Command {
    leaf("verify", "Compare two clusters key by key", "").args([
        value(
            "against",
            "",
            "endpoints of the cluster to compare with that of --endpoints",
        ),
        value("prefix", "", "only keys with this prefix"),
        switch("values-only", "ignore revisions, versions and leases"),
        value(
            "against-user",
            "",
            "name:password for that cluster; --user by default",
        ),
        value(
            "against-cacert",
            "",
            "its CA file; with any --against TLS flag, the global ones do not apply to it",
        ),
        value("against-cert", "", "client certificate for it"),
        value("against-key", "", "key of that certificate"),
    ])
}

/// `export`
pub(crate) fn export() -> Command {
    leaf(
        "export",
        "Write the state of a member to a file of etcd",
        "",
    )
    .args([
        value(
            "to-etcd",
            "",
            "file to write, for snapshot restore of etcd 3.4 to 3.7",
        ),
        value(
            "data-dir",
            "",
            "data directory of a member that does not run, instead of --endpoints",
        ),
        value(
            "wal-dir",
            "",
            "directory of its log, if not below --data-dir",
        ),
        value(
            "work-dir",
            "",
            "where a copy of its state is opened; beside the file by default",
        ),
        key_file("key of an encrypted --data-dir; the file is plain text, for etcd"),
    ])
}

/// Flags that describe a member that is to be made.
fn new_member() -> [Arg; 13] {
    [
        key_file(OPENS_AND_SEALS),
        value("data-dir", "", "directory to make; <name>.etcd by default"),
        value(
            "wal-dir",
            "",
            "directory of its log, if not below --data-dir",
        ),
        value("name", "default", "name of the member"),
        value(
            "initial-cluster",
            "default=http://localhost:2380",
            "all members of the new cluster",
        ),
        value(
            "initial-cluster-token",
            "etcd-cluster",
            "token of the new cluster",
        ),
        value(
            "initial-advertise-peer-urls",
            "http://localhost:2380",
            "peer addresses of the member",
        ),
        value(
            "bump-revision",
            "0",
            "revisions to skip behind the last one of the file",
        ),
        switch(
            "mark-compacted",
            "forget all history; needed with --bump-revision, refused without",
        ),
        value("backend-engine", "redb", "redb or sled"),
        switch(
            "accept-no-auth",
            "serve every client although authentication is on in the file",
        ),
        value(
            "etcd-wal-dir",
            "",
            "etcd's log, to check a member/snap/db against; member/wal beside it by default",
        ),
        switch(
            "accept-missing-writes",
            "take a member/snap/db although etcd's log has writes that it lacks",
        ),
    ]
}
