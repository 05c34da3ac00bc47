//! The works of a comparison, in the order they run.
//!
//! Clients, connections, sizes and rates are fixed here and printed in the
//! report, so that two reports can be compared. Works of one stage run after
//! each other on one cluster; each stage begins on fresh directories.

use crate::{
    compare::{
        security::Security,
        work::{Kind, Work},
    },
    flags::CompareFlags,
    workload::range::Rows,
};

/// Keys that puts and transactions spread over.
pub const KEYS_WRITTEN_COUNT: u64 = 100_000;

/// Keys that are filled once and read.
pub const KEYS_READ_COUNT: u64 = 10_000;

/// Events in the past of watchers that catch up.
pub const EVENTS_COUNT: u64 = 10_000;

/// Objects of the mixed load.
pub const OBJECTS_COUNT: u64 = 5_000;

/// Bytes of the mixed load's values: a small object of Kubernetes.
pub const MIXED_VALUE_BYTES: usize = 1024;

/// Watchers of the mixed load.
pub const MIXED_WATCHERS_COUNT: usize = 20;

/// Clients of the mixed load that send requests.
const MIXED_CLIENTS_COUNT: usize = 64;

/// Watchers of the fan-out.
pub const WATCHERS_COUNT: usize = 1000;

/// Longer than any run.
pub const LEASE_SECONDS: i64 = 3_600;

/// Connections of 1000 clients.
const CONNECTIONS_COUNT: usize = 100;

/// Connections of fewer clients.
const FEW_CONNECTIONS_COUNT: usize = 16;

/// Clients that write what is watched.
const WRITERS_COUNT: usize = 4;

/// Writes per second to the watched key: 20,000 events per second in all,
/// which both systems can deliver.
const WATCHED_PUTS_PER_SECOND: f64 = 20.0;

/// Offered loads of the sweep, in puts per second: from idle to beyond what
/// either system can take on a small machine.
pub const OFFERED: [u32; 8] = [1_000, 2_500, 5_000, 10_000, 15_000, 20_000, 30_000, 40_000];

/// Works that add little to their neighbours; they run only with `--all` or when `--only`
/// chooses them.
pub const OPTIONAL: [&str; 9] = [
    "range-100",
    "stream-10000",
    "put-3-64",
    "put-1-1",
    "grant",
    "load-2500",
    "load-5000",
    "load-15000",
    "load-30000",
];

/// Leases that expire together, and keys of the cold reads; a tenth with `--quick`.
const LEASES_COUNT: u64 = 100_000;
const COLD_KEYS_COUNT: u64 = 200_000;

/// Works that share a cluster.
#[derive(Clone, Debug)]
pub struct Stage {
    /// Members of the cluster.
    pub members_count: usize,
    /// True if idle memory is measured before the first work, which takes a
    /// rest.
    pub is_rested: bool,
    /// True if the stage runs only in the first `--long-rounds` rounds.
    pub is_long: bool,
    /// Whether the cluster uses TLS and authentication.
    pub security: Security,
    /// In the order they run.
    pub works: Vec<Work>,
}

/// Every stage, with the sizes of `flags`.
#[must_use]
pub fn stages(flags: &CompareFlags) -> Vec<Stage> {
    let bytes = flags.value_bytes;
    let stage = |members_count, works| Stage {
        members_count,
        is_rested: false,
        is_long: false,
        security: Security::Plain,
        works,
    };
    let long = |members_count, work| Stage {
        is_long: true,
        ..stage(members_count, vec![work])
    };
    let divisor = if flags.quick { 10 } else { 1 };
    vec![
        stage(3, reads(bytes)),
        Stage {
            is_rested: true,
            ..stage(3, writes(bytes))
        },
        stage(3, sweep(bytes)),
        stage(3, watches(bytes)),
        stage(
            1,
            vec![
                work("put-1-1", "put, 1 node, 1 client", Kind::Put, 1, bytes),
                work(
                    "put-1-1000",
                    "put, 1 node, 1000 clients",
                    Kind::Put,
                    1000,
                    bytes,
                ),
            ],
        ),
        secured(Security::Tls, "tls", "mutual TLS", bytes),
        secured(Security::Token, "token", "mutual TLS and a token", bytes),
        stage(3, failovers(bytes)),
        long(3, expiry(LEASES_COUNT / divisor)),
        long(1, cold(COLD_KEYS_COUNT / divisor)),
        long(3, loaded(flags)),
    ]
}

/// The reads and puts of 1000 clients again, on a secured cluster.
fn secured(security: Security, name: &str, title: &str, bytes: usize) -> Stage {
    let read = Kind::Range {
        rows: Rows::One,
        serializable: false,
        streamed: false,
    };
    let works = [
        ("range", "linearizable range of one key", read),
        ("put", "put", Kind::Put),
    ];
    let works = works.map(|(operation, what, kind)| {
        let title = format!("{what}, 3 nodes, 1000 clients, {title}");
        work(
            &format!("secure-{name}-{operation}"),
            &title,
            kind,
            1000,
            bytes,
        )
    });
    Stage {
        members_count: 3,
        is_rested: false,
        is_long: false,
        security,
        works: works.into(),
    }
}

fn reads(bytes: usize) -> Vec<Work> {
    let range = |rows, serializable, streamed| Kind::Range {
        rows,
        serializable,
        streamed,
    };
    vec![
        work(
            "range-10000",
            "linearizable range of 10,000 keys, 3 nodes, 16 clients",
            range(Rows::All, false, false),
            16,
            bytes,
        ),
        work(
            "stream-10000",
            "RangeStream of 10,000 keys, 3 nodes, 16 clients",
            range(Rows::All, false, true),
            16,
            bytes,
        ),
        work(
            "range-100",
            "linearizable range of 100 keys, 3 nodes, 64 clients",
            range(Rows::Some(100), false, false),
            64,
            bytes,
        ),
        work(
            "range-linearizable",
            "linearizable range of one key, 3 nodes, 1000 clients",
            range(Rows::One, false, false),
            1000,
            bytes,
        ),
        work(
            "range-serializable",
            "serializable range of one key, 3 nodes, 1000 clients",
            range(Rows::One, true, false),
            1000,
            bytes,
        ),
    ]
}

fn writes(bytes: usize) -> Vec<Work> {
    let put = |name, title, clients| work(name, title, Kind::Put, clients, bytes);
    let many = |name, title, kind| work(name, title, kind, 1000, bytes);
    vec![
        put("put-3-1", "put, 3 nodes, 1 client", 1),
        put("put-3-64", "put, 3 nodes, 64 clients", 64),
        put("put-3-1000", "put, 3 nodes, 1000 clients", 1000),
        many("txn-3-1000", "txn, 3 nodes, 1000 clients", Kind::Txn),
        many(
            "lease",
            "lease keepalive, 3 nodes, 1000 streams",
            Kind::KeepAlive,
        ),
        many("grant", "lease grant, 3 nodes, 1000 clients", Kind::Grant),
    ]
}

fn sweep(bytes: usize) -> Vec<Work> {
    let steps = OFFERED.iter().map(|offered| Work {
        rate: Some(f64::from(*offered)),
        ..work(
            &format!("load-{offered}"),
            &format!("put, 3 nodes, {offered} offered per second"),
            Kind::Put,
            1000,
            bytes,
        )
    });
    steps.collect()
}

fn watches(bytes: usize) -> Vec<Work> {
    let watch = |streams_count: usize| Work {
        rate: Some(WATCHED_PUTS_PER_SECOND),
        connections_count: CONNECTIONS_COUNT,
        ..work(
            &format!("watch-{streams_count}"),
            &format!("watch, 3 nodes, 1000 watchers on {streams_count} streams"),
            Kind::Watch { streams_count },
            streams_count + WRITERS_COUNT,
            bytes,
        )
    };
    vec![
        watch(1000),
        watch(100),
        work(
            "catch-up",
            "watch catch-up over 10,000 events, 3 nodes, 16 watchers",
            Kind::CatchUp,
            16,
            bytes,
        ),
        work(
            "mixed",
            "mixed load of an API server, 3 nodes",
            Kind::Mixed,
            MIXED_WATCHERS_COUNT + MIXED_CLIENTS_COUNT,
            MIXED_VALUE_BYTES,
        ),
    ]
}

fn failovers(bytes: usize) -> Vec<Work> {
    let failover =
        |name, title, is_silent| work(name, title, Kind::Failover { is_silent }, 2, bytes);
    vec![
        failover("failover-kill", "failover, 3 nodes, leader killed", false),
        failover("failover-silent", "failover, 3 nodes, leader stopped", true),
    ]
}

fn expiry(leases_count: u64) -> Work {
    let title = format!("expiry of {leases_count} leases, 3 nodes");
    work("expiry", &title, Kind::Expiry { leases_count }, 1, 16)
}

fn cold(keys_count: u64) -> Work {
    let title = "cold range of one key, 1 node, 1000 clients";
    work("cold", title, Kind::Cold { keys_count }, 1000, 1024)
}

fn loaded(flags: &CompareFlags) -> Work {
    let keys_count = flags.loaded_keys.max(1);
    work(
        "loaded",
        &format!("{keys_count} new keys, 3 nodes, 1000 clients"),
        Kind::Loaded { keys_count },
        1000,
        flags.value_bytes,
    )
}

/// A closed loop.
fn work(name: &str, title: &str, kind: Kind, clients_count: usize, value_bytes: usize) -> Work {
    Work {
        name: name.to_owned(),
        title: title.to_owned(),
        kind,
        clients_count,
        connections_count: match clients_count {
            0..=FEW_CONNECTIONS_COUNT => clients_count,
            17..=99 => FEW_CONNECTIONS_COUNT,
            _ => CONNECTIONS_COUNT,
        },
        rate: None,
        value_bytes,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    /// The flags of a plain comparison.
    pub(crate) fn flags() -> CompareFlags {
        let command = CompareFlags::augment_args(Command::new("compare"));
        CompareFlags::from_arg_matches(&command.get_matches_from(["compare"])).unwrap()
    }

    #[test]
    fn works_have_different_names_and_enough_clients() {
        let works: Vec<Work> = stages(&flags())
            .into_iter()
            .flat_map(|stage| stage.works)
            .collect();
        for (position, work) in works.iter().enumerate() {
            let earlier = works.iter().take(position);
            assert!(earlier.clone().all(|other| other.name != work.name));
            assert!(earlier.clone().all(|other| other.title != work.title));
            assert!(work.connections_count <= work.clients_count);
            assert!(!work.is_tabled() || work.describe().contains("connections"));
        }
    }

    #[test]
    fn a_loaded_store_is_alone_in_its_stage() {
        for stage in stages(&flags()) {
            let loaded = |work: &Work| matches!(work.kind, Kind::Loaded { .. });
            assert!(stage.works.len() == 1 || !stage.works.iter().any(loaded));
        }
    }
}
