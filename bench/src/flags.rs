//! The flags of each command.

use std::{net::SocketAddr, num::NonZero, path::PathBuf};

use clap::{Args, ValueEnum, value_parser};
use quoin_server::config::ArchiveUrl;

/// Flags of every load.
#[derive(Args, Clone, Debug)]
pub struct LoadFlags {
    /// Client addresses; connections are spread over them in turn.
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:2379")]
    pub endpoints: Vec<SocketAddr>,
    /// Clients, each with one request in flight.
    #[arg(long, default_value_t = 1000)]
    pub clients: usize,
    /// Connections that the clients share.
    #[arg(long, default_value_t = 100)]
    pub connections: usize,
    /// Threads of the generator.
    #[arg(long, default_value_t = 1)]
    pub threads: usize,
    /// Requests per second (open loop); without it, each client sends as soon
    /// as it was answered (closed loop).
    #[arg(long)]
    pub rate: Option<f64>,
    /// Seconds before measuring.
    #[arg(long, default_value_t = 1.0)]
    pub warm_up: f64,
    /// Seconds measured.
    #[arg(long, default_value_t = 10.0)]
    pub seconds: f64,
    /// Process ids of servers on this machine, to measure what they spend.
    #[arg(long, value_delimiter = ',')]
    pub pids: Vec<u32>,
    /// Folder of the servers' data on this machine, to measure what reaches
    /// its device.
    #[arg(long)]
    pub folder: Option<PathBuf>,
}

/// Flags of `put`.
#[derive(Args, Debug)]
pub struct PutFlags {
    /// The load.
    #[command(flatten)]
    pub load: LoadFlags,
    /// Number of different keys.
    #[arg(long, default_value_t = 100_000)]
    pub keys: u64,
    /// Bytes of each value.
    #[arg(long, default_value_t = 256, value_parser = value_bytes)]
    pub value_bytes: usize,
    /// Write keys in order, not at random.
    #[arg(long)]
    pub sequential: bool,
}

/// Flags of `range`.
#[derive(Args, Debug)]
pub struct RangeFlags {
    /// The load.
    #[command(flatten)]
    pub load: LoadFlags,
    /// Number of different keys; written before the first read.
    #[arg(long, default_value_t = 10_000)]
    pub keys: u64,
    /// Bytes of each value.
    #[arg(long, default_value_t = 256, value_parser = value_bytes)]
    pub value_bytes: usize,
    /// Rows of each reply.
    #[arg(long, default_value_t = 1)]
    pub rows: u64,
    /// Read all keys with each request, without a limit.
    #[arg(long, conflicts_with = "rows")]
    pub all: bool,
    /// Read what the member has, without asking the leader.
    #[arg(long)]
    pub serializable: bool,
    /// Ask for a stream of chunks (RangeStream).
    #[arg(long)]
    pub stream: bool,
}

/// Flags of `txn`.
#[derive(Args, Debug)]
pub struct TxnFlags {
    /// The load.
    #[command(flatten)]
    pub load: LoadFlags,
    /// Number of different keys, shared out among the clients.
    #[arg(long, default_value_t = 100_000)]
    pub keys: u64,
    /// Bytes of each value.
    #[arg(long, default_value_t = 256, value_parser = value_bytes)]
    pub value_bytes: usize,
}

/// Flags of `watch`.
#[derive(Args, Debug)]
pub struct WatchFlags {
    /// The load; the clients write, the rate is that of writes.
    #[command(flatten)]
    pub load: LoadFlags,
    /// Watchers of all streams together.
    #[arg(long, default_value_t = 1000)]
    pub watchers: usize,
    /// Streams, which share the connections; without it, one per watcher.
    #[arg(long)]
    pub streams: Option<usize>,
    /// Different keys, written at random; each watcher watches one.
    #[arg(long, default_value_t = 1)]
    pub keys: u64,
    /// Bytes of each value.
    #[arg(long, default_value_t = 256, value_parser = value_bytes)]
    pub value_bytes: usize,
}

/// Flags of `catch-up`.
#[derive(Args, Debug)]
pub struct CatchUpFlags {
    /// The load; each client is one watcher after another.
    #[command(flatten)]
    pub load: LoadFlags,
    /// Events of the past, written before the first watcher.
    #[arg(long, default_value_t = 10_000)]
    pub events: u64,
    /// Bytes of each value.
    #[arg(long, default_value_t = 256, value_parser = value_bytes)]
    pub value_bytes: usize,
}

/// Flags of `lease` and `grant`.
#[derive(Args, Debug)]
pub struct LeaseFlags {
    /// The load.
    #[command(flatten)]
    pub load: LoadFlags,
    /// Time to live of each lease, in seconds.
    #[arg(long, default_value_t = 3_600)]
    pub ttl: i64,
}

/// Flags of `mixed`.
#[derive(Args, Debug)]
pub struct MixedFlags {
    /// The load; the clients send requests.
    #[command(flatten)]
    pub load: LoadFlags,
    /// Watchers of all objects, each on its own stream, beside the clients.
    #[arg(long, default_value_t = 20)]
    pub watchers: usize,
    /// Objects; written before the first request.
    #[arg(long, default_value_t = 5_000)]
    pub objects: u64,
    /// Bytes of each value.
    #[arg(long, default_value_t = 1024, value_parser = value_bytes)]
    pub value_bytes: usize,
}

/// Flags of `ready`.
#[derive(Args, Debug)]
pub struct ReadyFlags {
    /// The server; without it Quoin, built first if necessary.
    #[arg(long)]
    pub binary: Option<PathBuf>,
    /// Starts, each on an empty directory.
    #[arg(long, default_value_t = 10)]
    pub tries: usize,
}

/// Flags of `field`.
#[derive(Args, Clone, Debug)]
pub struct FieldFlags {
    /// The etcd binary; without it, looked for in PATH and in the cache folder.
    #[arg(long)]
    pub etcd: Option<PathBuf>,
    /// Run Quoin alone.
    #[arg(long, conflicts_with_all = ["etcd", "baseline"])]
    pub no_etcd: bool,
    /// Compare with this Quoin binary instead of etcd.
    #[arg(long, conflicts_with = "etcd", requires = "output")]
    pub baseline: Option<PathBuf>,
    /// The Quoin binary; without it, built first if necessary.
    #[arg(long)]
    pub quoin: Option<PathBuf>,
    /// Run only the rows whose names start with this, such as regions-put, five, zones, disk or
    /// far; may be repeated.
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<String>,
    /// Rounds; each runs both systems, in alternating order.
    #[arg(long, default_value = "3")]
    pub rounds: NonZero<usize>,
    /// Seconds measured for each row in each round.
    #[arg(long, default_value_t = 2.0)]
    pub seconds: f64,
    /// File of the report.
    #[arg(long, default_value = "docs/benchmarks/field.md")]
    pub output: PathBuf,
}

/// Flags of `costs`.
#[derive(Args, Clone, Debug)]
pub struct CostsFlags {
    /// The Quoin binary; without it, built first if necessary.
    #[arg(long)]
    pub quoin: Option<PathBuf>,
    /// Rounds, each of 100,000 puts on every cluster.
    #[arg(long, default_value = "5")]
    pub rounds: NonZero<usize>,
    /// File of the report.
    #[arg(long, default_value = "docs/benchmarks/costs.md")]
    pub output: PathBuf,
}

/// Flags of `archive`.
#[derive(Args, Clone, Debug)]
pub struct ArchiveFlags {
    /// The Quoin binary; without it, built first if necessary.
    #[arg(long)]
    pub quoin: Option<PathBuf>,
    /// The quoinctl binary; without it, built first if necessary.
    #[arg(long)]
    pub quoinctl: Option<PathBuf>,
    /// Archive below this URL, and leave the objects there; without it, in a temporary folder.
    #[arg(long)]
    pub url: Option<ArchiveUrl>,
    /// Run only these parts; may be repeated.
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<ArchivePart>,
    /// Rounds of the parts cpu and latency.
    #[arg(long, default_value = "3")]
    pub rounds: NonZero<usize>,
    /// Puts per second of the part latency.
    #[arg(long, default_value = "1000")]
    pub rate: NonZero<u32>,
    /// Size and length of every load, as a multiple of the usual ones; 0.001 to 100.
    #[arg(long, default_value_t = 1.0, value_parser = scale)]
    pub scale: f64,
    /// File of the report.
    #[arg(long, default_value = "docs/benchmarks/archive.md")]
    pub output: PathBuf,
}

/// The parts of `archive`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum ArchivePart {
    /// CPU per put, plain and sealed.
    Cpu,
    /// p99 of puts, also during bases.
    Latency,
    /// Speed and memory of `quoinctl archive extract`.
    Extract,
    /// Objects written without changes.
    Idle,
}

/// Flags of `move`.
#[derive(Args, Clone, Debug)]
pub struct MoveFlags {
    /// The etcd binary; without it, the one in PATH.
    #[arg(long)]
    pub etcd: Option<PathBuf>,
    /// The Quoin binary; without it, built first if necessary.
    #[arg(long)]
    pub quoin: Option<PathBuf>,
    /// Run only these parts; may be repeated.
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<MovePart>,
    /// Rounds of the part follow.
    #[arg(long, default_value = "3")]
    pub rounds: NonZero<usize>,
    /// Size and length of every load, as a multiple of the usual ones; 0.001 to 100.
    #[arg(long, default_value_t = 1.0, value_parser = scale)]
    pub scale: f64,
    /// File of the report.
    #[arg(long, default_value = "docs/benchmarks/move.md")]
    pub output: PathBuf,
}

/// The parts of `move`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum MovePart {
    /// Lag, cost to etcd, and latency of forwarded calls.
    Follow,
    /// Seed, cut and way back with a million keys.
    Cut,
}

/// Flags of `clients`.
#[derive(Args, Clone, Debug)]
pub struct ClientsFlags {
    /// The Quoin binary; without it, built first if necessary.
    #[arg(long)]
    pub quoin: Option<PathBuf>,
    /// Rounds of each row about speed.
    #[arg(long, default_value = "7")]
    pub rounds: NonZero<usize>,
    /// Leave out the rows about failover.
    #[arg(long)]
    pub speed_only: bool,
    /// File of the report.
    #[arg(long, default_value = "docs/benchmarks/clients.md")]
    pub output: PathBuf,
}

/// Flags of `large`.
#[derive(Args, Clone, Debug)]
pub struct LargeFlags {
    /// The etcd binary; without it, the one in PATH.
    #[arg(long)]
    pub etcd: Option<PathBuf>,
    /// The etcdctl binary; without it, the one beside etcd.
    #[arg(long)]
    pub etcdctl: Option<PathBuf>,
    /// Run Quoin alone.
    #[arg(long, conflicts_with = "etcd")]
    pub no_etcd: bool,
    /// The Quoin binary; without it, built first if necessary.
    #[arg(long)]
    pub quoin: Option<PathBuf>,
    /// The quoinctl binary; without it, built if necessary.
    #[arg(long)]
    pub quoinctl: Option<PathBuf>,
    /// Number of keys, each with a value of 2 KiB.
    #[arg(long, default_value_t = 4_000_000, value_parser = value_parser!(u64).range(1..1 << 32))]
    pub keys: u64,
    /// Run only these parts; may be repeated.
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<LargePart>,
    /// Seconds after which a step is reported as not done; the load gets three times as many.
    #[arg(long, default_value_t = 150, value_parser = value_parser!(u64).range(1..=86_400))]
    pub limit: u64,
    /// Seconds for which steady puts are measured.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u64).range(1..=3600))]
    pub seconds: u64,
    /// File of the report.
    #[arg(long, default_value = "docs/benchmarks/large.md")]
    pub output: PathBuf,
}

/// The parts of `large`, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LargePart {
    /// Resident memory after the load.
    Memory,
    /// A start after a kill.
    Restart,
    /// A new learner.
    Join,
    /// `quoinctl snapshot save`, against a copy of the file.
    Quoinctl,
    /// `etcdctl snapshot save`.
    Etcdctl,
    /// CPU of steady puts, with and without compactions.
    Compaction,
    /// CPU per put of the threads that exist once.
    Serial,
}

/// Flags of `compaction`.
#[derive(Args, Clone, Debug)]
pub struct CompactionFlags {
    /// The Quoin binary; without it, built first if necessary.
    #[arg(long)]
    pub quoin: Option<PathBuf>,
    /// Rounds, each on an empty directory.
    #[arg(long, default_value_t = 3)]
    pub rounds: usize,
    /// Keys of the history.
    #[arg(long, default_value_t = 50_000)]
    pub keys: u64,
    /// How often each is written.
    #[arg(long, default_value_t = 16)]
    pub times: usize,
    /// Bytes of every value.
    #[arg(long, default_value_t = 1024)]
    pub value_bytes: usize,
    /// Clients that put while it is measured.
    #[arg(long, default_value_t = 100)]
    pub clients: usize,
    /// Connections that they share.
    #[arg(long, default_value_t = 10)]
    pub connections: usize,
    /// Puts per second while it is measured (open loop).
    #[arg(long, default_value_t = 1000.0)]
    pub rate: f64,
    /// Seconds measured, without a compaction and beside it.
    #[arg(long, default_value_t = 30.0)]
    pub seconds: f64,
}

/// Flags of `overload`.
#[derive(Args, Clone, Debug)]
pub struct OverloadFlags {
    /// The etcd binary; without it, looked for in PATH and in the cache folder.
    #[arg(long)]
    pub etcd: Option<PathBuf>,
    /// Run Quoin alone.
    #[arg(long, conflicts_with = "etcd")]
    pub no_etcd: bool,
    /// The Quoin binary; without it, built first if necessary.
    #[arg(long)]
    pub quoin: Option<PathBuf>,
    /// Run only these loads, by name or by number from 1 to 9; may be repeated.
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<String>,
    /// Size of every load, as a multiple of its usual size; 0.001 to 100.
    #[arg(long, default_value_t = 1.0, value_parser = scale)]
    pub scale: f64,
    /// Pass this flag to Quoin, and put each member of either system into a memory cgroup of
    /// this size, such as 512MiB. Needs a writable cgroup hierarchy.
    #[arg(long, value_name = "SIZE", value_parser = mebibytes)]
    pub memory_limit: Option<u64>,
    /// End a system's run of a load when a member has grown by this much.
    #[arg(long, value_name = "SIZE", default_value = "3GiB", value_parser = mebibytes)]
    pub stop_at: u64,
    /// File of the report.
    #[arg(long, default_value = "docs/benchmarks/overload.md")]
    pub output: PathBuf,
}

/// Flags of `compare`.
#[derive(Args, Clone, Debug)]
pub struct CompareFlags {
    /// The etcd binary; without it, looked for in PATH and in the cache folder.
    #[arg(long)]
    pub etcd: Option<PathBuf>,
    /// Compare with this Quoin binary instead of etcd, to see what a change costs.
    #[arg(long, conflicts_with = "etcd", requires = "output")]
    pub baseline: Option<PathBuf>,
    /// The Quoin binary; without it, built first if necessary.
    #[arg(long)]
    pub quoin: Option<PathBuf>,
    /// Rounds; each runs both systems, in alternating order.
    #[arg(long, default_value_t = 3)]
    pub rounds: usize,
    /// Rounds of the long workloads (expiry, cold, loaded), at most --rounds; without it one, or
    /// with --only all rounds.
    #[arg(long)]
    pub long_rounds: Option<usize>,
    /// Also run the workloads that are left out by default.
    #[arg(long)]
    pub all: bool,
    /// Add a table with every figure of each workload to the report.
    #[arg(long)]
    pub details: bool,
    /// Seconds measured for each workload in each round.
    #[arg(long, default_value_t = 2.0)]
    pub seconds: f64,
    /// Seconds of warm-up before each.
    #[arg(long, default_value_t = 0.5)]
    pub warm_up: f64,
    /// Bytes of each value, where a workload does not say otherwise.
    #[arg(long, default_value_t = 256, value_parser = value_bytes)]
    pub value_bytes: usize,
    /// Keys written before resident memory and restart are measured.
    #[arg(long, default_value_t = 1_000_000)]
    pub loaded_keys: u64,
    /// One round, short times and a tenth of the keys: shows that everything
    /// runs, and nothing else.
    #[arg(long, conflicts_with_all = ["rounds", "seconds", "warm_up", "loaded_keys"])]
    pub quick: bool,
    /// Gibibytes written to one Quoin member in the end, to compare its puts
    /// before and after; takes minutes and three times the space. Not done
    /// without this flag.
    #[arg(long)]
    pub growth: Option<u64>,
    /// Run only the workload of this name, or those whose names start with it; may
    /// be repeated.
    #[arg(long)]
    pub only: Vec<String>,
    /// Leave out the workload of this name, or those whose names start with it; may
    /// be repeated.
    #[arg(long)]
    pub skip: Vec<String>,
    /// Folder of the report.
    #[arg(long, default_value = "docs/benchmarks")]
    pub output: PathBuf,
}

impl CompareFlags {
    /// The flags with what `quick` stands for filled in.
    #[must_use]
    pub fn resolved(mut self) -> Self {
        if self.quick {
            self.rounds = 1;
            self.seconds = 1.0;
            self.warm_up = 0.5;
            self.loaded_keys = 100_000;
        }
        self
    }
}

/// Sizes that a value may have: room for a time in front, and below what a
/// server takes in one request.
const VALUE_BYTES: std::ops::RangeInclusive<usize> = 16..=1 << 20;

fn value_bytes(text: &str) -> Result<usize, String> {
    let bytes = text.parse::<usize>().map_err(|error| error.to_string())?;
    if VALUE_BYTES.contains(&bytes) {
        return Ok(bytes);
    }
    let (least, most) = (VALUE_BYTES.start(), VALUE_BYTES.end());
    Err(format!("a value has {least} to {most} bytes"))
}

fn scale(text: &str) -> Result<f64, String> {
    let scale = text.parse::<f64>().ok();
    let scale = scale.filter(|scale| (0.001..=100.0).contains(scale));
    scale.ok_or_else(|| "a scale is a number from 0.001 to 100".to_owned())
}

/// A size such as `512MiB` or `3GiB`, in mebibytes.
fn mebibytes(text: &str) -> Result<u64, String> {
    let sized = |unit: &str, shift: u32| {
        let number = text.strip_suffix(unit)?.parse::<u32>().ok()?;
        (number > 0).then(|| u64::from(number) << shift)
    };
    let size = sized("MiB", 0).or_else(|| sized("GiB", 10));
    size.ok_or_else(|| "a size is a whole number of MiB or GiB, such as 512MiB".to_owned())
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::verbs::{Command, Flags};

    #[test]
    fn values_have_sixteen_bytes_to_a_mebibyte() {
        assert_eq!(value_bytes("16"), Ok(16));
        assert_eq!(value_bytes("1048576"), Ok(1 << 20));
        assert!(value_bytes("15").is_err() && value_bytes("x").is_err());
    }

    #[test]
    fn sizes_have_a_unit_and_scales_a_range() {
        assert_eq!(
            (mebibytes("512MiB"), mebibytes("3GiB")),
            (Ok(512), Ok(3072))
        );
        assert!(
            ["512", "0MiB", "-1GiB", "MiB"]
                .map(mebibytes)
                .iter()
                .all(Result::is_err)
        );
        assert_eq!(scale("0.1"), Ok(0.1));
        assert!(["0", "NaN", "101"].map(scale).iter().all(Result::is_err));
    }

    #[test]
    fn a_baseline_does_not_overwrite_the_report_on_etcd() {
        let line = ["b", "compare", "--baseline=old", "--output=elsewhere"];
        assert!(Flags::try_parse_from(line).is_ok());
        assert!(Flags::try_parse_from(&line[..3]).is_err());
    }

    #[test]
    fn quick_stands_for_one_short_round() {
        let flags = Flags::parse_from(["quoin-bench", "compare", "--quick"]);
        let Command::Compare(flags) = flags.command else {
            panic!("not compare");
        };
        let flags = flags.resolved();
        assert_eq!((flags.rounds, flags.loaded_keys), (1, 100_000));
        assert!(Flags::try_parse_from(["b", "compare", "--quick", "--rounds", "2"]).is_err());
    }
}
