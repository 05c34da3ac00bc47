//! The command lines of make-mirror, check, hashkv, migrate and upgrade.

use clap::Command;

use super::parts::{OPENS, group, key_file, leaf, lock_timeout, switch, value};

/// `make-mirror`
pub(crate) fn make_mirror() -> Command {
    let about = "Copy keys to another cluster and keep them current";
    leaf("make-mirror", about, "endpoints of the destination").args([
        value("prefix", "", "only keys that start with this"),
        value(
            "rev",
            "0",
            "copy no existing keys, only the changes from this revision on",
        ),
        value("max-txn-ops", "128", "most writes in one transaction"),
        value("dest-prefix", "", "replaces --prefix in the keys"),
        switch("no-dest-prefix", "remove --prefix from the keys"),
        value("dest-cacert", "", "--cacert for the destination"),
        value("dest-cert", "", "--cert for the destination"),
        value("dest-key", "", "--key for the destination"),
        switch(
            "dest-insecure-transport",
            "--insecure-transport for the destination (default)",
        )
        .default_value("true"),
        value("dest-user", "", "--user for the destination"),
        value("dest-password", "", "--password for the destination"),
    ])
}

/// `check`
pub(crate) fn check() -> Command {
    let common = |prefix| {
        [
            value("load", "s", "size of the load: s, m, l or xl"),
            value(
                "prefix",
                prefix,
                "where the keys are written; must be empty",
            ),
            switch("auto-compact", "compact all history afterwards"),
            switch("auto-defrag", "defragment the endpoints afterwards"),
        ]
    };
    group("check", "Measure a cluster").subcommands([
        leaf("perf", "Throughput and latency", "")
            .args(common("/etcdctl-check-perf/"))
            .arg(value("duration", "60s", "how long to write")),
        leaf("datascale", "Memory for many keys", "")
            .args(common("/etcdctl-check-datascale/"))
            .arg(value(
                "metrics-url",
                "",
                "http:// URL of the first endpoint's metrics; that endpoint by default",
            )),
    ])
}

/// `hashkv`
pub(crate) fn hash_kv() -> Command {
    leaf("hashkv", "Hash of the history in a snapshot file", "file").args([
        value("rev", "0", "largest revision to hash"),
        value(
            "work-dir",
            "",
            "where the file is unpacked; the temporary directory by default",
        ),
        key_file(OPENS),
        lock_timeout(),
    ])
}

/// `migrate`
pub(crate) fn migrate() -> Command {
    let about = "Changes nothing: says what replaces etcdutl's migrate";
    leaf("migrate", about, "").args([
        value("data-dir", "", "data directory; required"),
        value("target-version", "", "version of etcd, as X.Y; required"),
        switch("force", "accepted and ignored"),
        lock_timeout(),
    ])
}

/// `upgrade`
pub(crate) fn upgrade() -> Command {
    group("upgrade", "The last step of an upgrade").subcommands([
        leaf(
            "status",
            "Whether it is finalized, and each member's release",
            "",
        ),
        leaf(
            "finalize",
            "Turn on the new formats, which rules out a rollback",
            "",
        )
        .arg(switch("yes", "do not ask").short('y')),
    ])
}
