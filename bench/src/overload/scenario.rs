//! The loads: their sizes at a given scale, and the bounds that Quoin must keep.

use std::time::Duration;

use crate::{Error, Result, machine};

/// Stored bytes above which the default quota of 2 GiB may not hold the data with its overhead.
const DEFAULT_QUOTA_DATA_BYTES: u64 = 1_200_000_000;

/// Disk bytes per stored byte: three members, each with a log, a backend and slack.
const DISK_FACTOR: u64 = 9;

/// Memory that a key or lease takes in three members and the checking clients, roughly.
const ITEM_MEMORY_BYTES: u64 = 2048;

/// Large values written between two small keys of [`Load::SparseList`].
pub(super) const LARGE_PER_SMALL: u64 = 7;

/// Bytes per second written in [`Load::SlowFollower`].
pub(super) const WRITE_RATE: u64 = 26_000_000;

/// Bytes per second that the slow follower's disk takes.
pub(super) const DISK_RATE: u64 = 2_000_000;

/// A kind of heavy load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// Slow readers list small keys that were written among large values.
    SparseList,
    /// Clients ask for a large range and stop reading.
    StalledReaders,
    /// Clients read a large range inside a transaction.
    TxnReads,
    /// Clients list many leases.
    LeaseLists,
    /// One request deletes many keys that are watched with `prev_kv`.
    MassDelete,
    /// Many clients put large values.
    LargePuts,
    /// One follower's backend is slower than the writes.
    SlowFollower,
    /// Watchers with `prev_kv` start before many deletes and stop reading.
    StalledWatchers,
    /// A crowd watches a prefix that takes more puts than it can be sent.
    BusyPrefix,
}

impl Load {
    /// All loads; a load's number is its position plus one.
    pub const ALL: [Self; 9] = [
        Self::SparseList,
        Self::StalledReaders,
        Self::TxnReads,
        Self::LeaseLists,
        Self::MassDelete,
        Self::LargePuts,
        Self::SlowFollower,
        Self::StalledWatchers,
        Self::BusyPrefix,
    ];

    /// The loads that `only` names by name or number; all of them if it is empty.
    ///
    /// # Errors
    /// A text names no load.
    pub fn chosen(only: &[String]) -> Result<Vec<Self>> {
        let is = |load: Self, text: &str| text == load.name() || text.parse() == Ok(load.number());
        let is_known = |text: &&String| Self::ALL.iter().any(|load| is(*load, text));
        if let Some(unknown) = only.iter().find(|text| !is_known(text)) {
            let names = Self::ALL.map(Self::name).join(", ");
            return Err(Error::Flags(format!(
                "--only {unknown:?} names no load; the loads are 1 to 9, or {names}"
            )));
        }
        let is_wanted = |load: &Self| only.is_empty() || only.iter().any(|text| is(*load, text));
        Ok(Self::ALL.into_iter().filter(is_wanted).collect())
    }

    /// Its number, for `--only` and the report.
    #[must_use]
    pub const fn number(self) -> usize {
        self as usize + 1
    }

    /// Its name, for `--only` and the report.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::SparseList => "sparse-list",
            Self::StalledReaders => "stalled-readers",
            Self::TxnReads => "txn-reads",
            Self::LeaseLists => "lease-lists",
            Self::MassDelete => "mass-delete",
            Self::LargePuts => "large-puts",
            Self::SlowFollower => "slow-follower",
            Self::StalledWatchers => "stalled-watchers",
            Self::BusyPrefix => "busy-prefix",
        }
    }

    /// The dimension that `--scale` multiplies.
    #[must_use]
    pub const fn scaled(self) -> &'static str {
        match self {
            Self::SparseList | Self::MassDelete | Self::StalledWatchers => "keys",
            // A gRPC message holds at most 2 GiB.
            Self::StalledReaders | Self::TxnReads => "keys below 1, clients above",
            Self::LeaseLists => "leases",
            Self::LargePuts | Self::BusyPrefix => "clients",
            Self::SlowFollower => "duration",
        }
    }

    /// Most bytes by which a member of Quoin may grow.
    #[must_use]
    pub const fn growth_bytes_max(self) -> u64 {
        match self {
            Self::SparseList => 256 << 20,
            Self::MassDelete | Self::LargePuts => 768 << 20,
            _ => 512 << 20,
        }
    }

    /// Longest wait of the light client on Quoin.
    #[must_use]
    pub const fn wait_max(self) -> Duration {
        Duration::from_secs(if matches!(self, Self::MassDelete) {
            2
        } else {
            1
        })
    }
}

/// A load at one scale.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The kind of load.
    pub load: Load,
    /// The value of `--scale`.
    pub scale: f64,
    /// Heavy clients.
    pub clients_count: u64,
    /// Keys, leases or puts; of [`Load::SparseList`], the large values.
    pub items_count: u64,
    /// Bytes of the value of each item.
    pub value_bytes: usize,
}

impl Scenario {
    /// The sizes of `load` at `scale`.
    #[must_use]
    pub fn new(load: Load, scale: f64) -> Self {
        let times = |count: u64, factor: f64| ((count as f64 * factor).round() as u64).max(1);
        let (down, up) = (scale.min(1.0), scale.max(1.0));
        let (clients_count, items_count, value_bytes) = match load {
            Load::SparseList => (3, times(35_000, scale) * LARGE_PER_SMALL, 4096),
            Load::StalledReaders => (times(50, up), times(195_000, down), 1024),
            Load::TxnReads => (times(5, up), times(48_800, down), 4096),
            Load::LeaseLists => (50, times(200_000, scale), 0),
            Load::MassDelete => (10, times(500_000, scale), 256),
            // The puts end at 1 GiB, within the default quota.
            Load::LargePuts => (times(3000, scale), times(1024, down), 1 << 20),
            Load::SlowFollower => (16, times(12_000, scale), 65_000),
            Load::StalledWatchers => (8, times(1000, scale), 100_000),
            Load::BusyPrefix => (
                times(20_000, scale),
                times(30_000, (scale * 10.0).min(1.0)),
                256,
            ),
        };
        Self {
            load,
            scale,
            clients_count,
            items_count,
            value_bytes,
        }
    }

    /// `seconds`, shortened below a tenth of the usual size, where a run is only a test.
    #[must_use]
    pub fn pause(&self, seconds: f64) -> Duration {
        Duration::from_secs_f64(seconds * (self.scale * 10.0).min(1.0))
    }

    /// Bytes of all values that are written.
    #[must_use]
    pub const fn data_bytes(&self) -> u64 {
        self.items_count * self.value_bytes as u64
    }

    /// The `--quota-backend-bytes` that the data needs, if the default is too small.
    #[must_use]
    pub fn quota_bytes(&self) -> Option<u64> {
        (self.data_bytes() > DEFAULT_QUOTA_DATA_BYTES).then(|| self.data_bytes() * 4)
    }

    /// What the heavy clients do, in words.
    #[must_use]
    pub fn describe(&self) -> String {
        let (clients, items) = (self.clients_count, self.items_count);
        let megabytes = self.data_bytes().div_ceil(100_000) as f64 / 10.0;
        match self.load {
            Load::SparseList => format!(
                "{clients} slow readers list {} small keys that lie among {megabytes:.0} MB of \
                 4 KiB values",
                items / LARGE_PER_SMALL
            ),
            Load::StalledReaders => format!(
                "{clients} clients ask for {megabytes:.0} MB in turn and stop reading; then three \
                 read on and the others hang up"
            ),
            Load::TxnReads => format!(
                "{clients} clients read {megabytes:.0} MB inside a Txn, then inside one that also \
                 writes"
            ),
            Load::LeaseLists => format!("{clients} clients list {items} leases, twice each"),
            Load::MassDelete => format!(
                "one delete of {items} keys ({megabytes:.0} MB) under {clients} watchers with \
                 prev_kv"
            ),
            Load::LargePuts => format!(
                "{clients} clients, ten on a connection, put 1 MiB again and again, for 10 s or \
                 {items} puts"
            ),
            Load::SlowFollower => format!(
                "{megabytes:.0} MB are put at {} MB/s while one follower's backend takes {} MB/s; \
                 then it catches up",
                WRITE_RATE / 1_000_000,
                DISK_RATE / 1_000_000
            ),
            Load::StalledWatchers => format!(
                "{clients} watchers with prev_kv start before {megabytes:.0} MB of deletes and \
                 stop reading; then they read on"
            ),
            Load::BusyPrefix => format!(
                "{clients} watchers, 10 on a stream and 100 on a connection, watch {items} puts at \
                 2,000 a second"
            ),
        }
    }

    /// Why this machine cannot hold the load, if it cannot.
    #[must_use]
    pub fn obstacle(&self) -> Option<String> {
        let disk = rustix::fs::statvfs(std::env::temp_dir()).ok();
        let disk = disk.map(|facts| facts.f_bavail.saturating_mul(facts.f_frsize));
        let memory = machine::memory_bytes("MemAvailable");
        let needs = [
            ("disk", self.data_bytes() * DISK_FACTOR, disk),
            ("memory", self.items_count * ITEM_MEMORY_BYTES, memory),
        ];
        needs.into_iter().find_map(|(what, needed, free)| {
            let free = free.filter(|free| *free < needed)? >> 30;
            let needed = needed.div_ceil(1 << 30);
            Some(format!("needs {needed} GiB of {what}, {free} GiB are free"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loads_are_chosen_by_name_or_number() {
        let chosen = Load::chosen(&["8".to_owned(), "txn-reads".to_owned()]).unwrap();
        assert_eq!(chosen, [Load::TxnReads, Load::StalledWatchers]);
        assert_eq!(Load::chosen(&[]).unwrap(), Load::ALL);
        assert!(Load::chosen(&["10".to_owned()]).is_err());
    }

    #[test]
    fn the_usual_sizes_keep_the_default_quota() {
        for load in Load::ALL {
            assert_eq!(Scenario::new(load, 1.0).quota_bytes(), None);
        }
        assert!(
            Scenario::new(Load::SparseList, 10.0)
                .quota_bytes()
                .is_some()
        );
    }
}
