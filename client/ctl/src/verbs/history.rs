//! The command lines of history, diff, revert and top, which only Quoin's servers answer.

use clap::{Arg, Command};

use super::archive::past;
use super::parts::{key_file, leaf, switch, value};

const PAST: &str = "a revision, a time (2026-01-31T14:05:00Z, '2026-01-31 14:05', 14:05:30, or \
    an age such as 10m or 2d) or a backup file";

pub(crate) fn commands() -> [Command; 4] {
    let sealed = || key_file("key of an encrypted backup or archive");
    [
        leaf("history", "The changes of a key, newest first", "key")
            .arg(value("limit", "20", "most changes; 0 is all"))
            .arg(switch(
                "skip-status",
                "with --decode: leave out changes of the status alone",
            ))
            .arg(key_file("key of an encrypted archive"))
            .args(decode())
            .args(past()),
        leaf("diff", "What has changed below a prefix", "prefix")
            .args([
                value("from", "", PAST),
                value("to", "", "a revision or a time; now by default"),
                switch("keys-only", "without values"),
                value("namespace", "", "only this Kubernetes namespace"),
                sealed(),
            ])
            .args(decode())
            .args(past()),
        leaf(
            "revert",
            "Give keys their earlier values, in one revision",
            "key",
        )
        .args([
            value("to", "", PAST),
            switch("prefix", "keys that start with the key"),
            value(
                "namespace",
                "",
                "only this Kubernetes namespace below the prefix; without --to, undo \
                 its deletion",
            ),
            switch("yes", "do not ask").short('y'),
            switch(
                "in-parts",
                "make a revert above the limits in several revisions",
            ),
            switch(
                "exact",
                "also revert locks, what Kubernetes' controllers own, and generations",
            ),
            switch("dry-run", "show what would change, and change nothing"),
            switch(
                "without-lost-leases",
                "put a key whose lease is gone without one, not leave it",
            ),
            sealed(),
        ])
        .args(decode())
        .args(past()),
        leaf(
            "top",
            "The hottest keys, clients and users of the cluster, live",
            "",
        )
        .args([
            switch("once", "print one report and end"),
            value("limit", "10", "rows of each list, at most 64"),
            value("depth", "2", "segments of a prefix: 1, 2 or 3"),
            value(
                "group-by",
                "prefix",
                "prefix, or Kubernetes' resource or namespace",
            ),
            value("sort-by", "calls", "calls or bytes"),
        ]),
    ]
}

/// The flags of get that etcdctl lacks, and that an operation of txn does not take.
pub(crate) fn of_get() -> impl Iterator<Item = Arg> {
    let help = "as of this time: RFC 3339, 14:05:30, or an age such as 10m or 2d";
    [value("at", "", help)].into_iter().chain(decode())
}

fn decode() -> [Arg; 2] {
    [
        switch("decode", "show Kubernetes' objects as YAML"),
        switch("show-secrets", "with --decode: show the values of Secrets"),
    ]
}
