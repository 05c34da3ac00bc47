//! One member under load for minutes, with history that is compacted away.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use quoin_proto::etcdserverpb::{CompactionRequest, PutRequest, RangeRequest, kv_client::KvClient};
use tokio::task::JoinSet;
use tonic::transport::Channel;

use crate::{
    Result,
    cluster::{Cluster, Options, files_under, refused},
    simulation::random::Random,
};

/// What a soak came to.
#[derive(Clone, Debug, Default)]
pub struct Soak {
    /// How long it took.
    pub took: Duration,
    /// Puts that were acknowledged.
    pub puts_count: u64,
    /// Bytes of their values.
    pub written_bytes: u64,
    /// Times that history was compacted.
    pub compactions_count: u64,
    /// Times that the state moved to new files.
    pub moves_count: u64,
    /// Largest resident memory of the process.
    pub resident_bytes_max: u64,
    /// Resident memory at the end.
    pub resident_bytes: u64,
    /// Largest files of the engine.
    pub files_bytes_max: u64,
    /// Files of the engine at the end, with all of the history compacted.
    pub files_bytes: u64,
    /// Data in use then.
    pub in_use_bytes: u64,
    /// From the last compaction until the files were less than twice the data.
    pub settled_after: Duration,
    /// Reads of values that were not in memory, or need not have been.
    pub reads_count: u64,
    /// The slowest of them.
    pub read_max: Duration,
    /// The slowest put.
    pub put_max: Duration,
    /// What was not as it must be.
    pub violations: Vec<String>,
}

#[derive(Debug, Default)]
struct Counters {
    puts: AtomicU64,
    reads: AtomicU64,
    bytes: AtomicU64,
    put_max_us: AtomicU64,
    read_max_us: AtomicU64,
    stops: AtomicBool,
}

/// Puts and reads for `length`; compacts every few seconds.
///
/// # Errors
/// The member does not serve.
pub async fn soak(engine: &str, length: Duration, seed: u64) -> Result<Soak> {
    let options = Options::new(1)
        .flags([format!("--backend-engine={engine}")])
        .flags(FLAGS);
    let mut cluster = Cluster::start(options).await?;
    let counters = Arc::new(Counters::default());
    let mut random = Random::new(seed);
    let mut tasks = JoinSet::new();
    for _ in 0..WRITERS_COUNT {
        let client = KvClient::new(cluster.channel(0)?);
        tasks.spawn(write(client, Arc::clone(&counters), random.fork()));
    }
    let client = KvClient::new(cluster.channel(0)?);
    tasks.spawn(read(client, Arc::clone(&counters), random.fork()));
    let mut soak = Soak::default();
    let started = Instant::now();
    while started.elapsed() < length {
        for _ in 0..LOOKS_PER_COMPACTION {
            tokio::time::sleep(Duration::from_secs(1)).await;
            look(&mut cluster, &mut soak)?;
        }
        compact(&cluster).await?;
        soak.compactions_count += 1;
    }
    counters.stops.store(true, Ordering::Release);
    while tasks.join_next().await.is_some() {}
    soak.took = started.elapsed();
    compact(&cluster).await?;
    settle(&mut cluster, &mut soak).await?;
    soak.puts_count = counters.puts.load(Ordering::Acquire);
    soak.reads_count = counters.reads.load(Ordering::Acquire);
    soak.written_bytes = counters.bytes.load(Ordering::Acquire);
    soak.put_max = Duration::from_micros(counters.put_max_us.load(Ordering::Acquire));
    soak.read_max = Duration::from_micros(counters.read_max_us.load(Ordering::Acquire));
    let output = cluster.process(0)?.output();
    soak.moves_count = output.matches("gave space back").count() as u64;
    if cluster.process(0)?.has_panicked() {
        soak.violations.push("a thread panicked".to_owned());
    }
    // What is on the disk is what was served.
    let before = hash(&cluster).await?;
    cluster.terminate(0).await?;
    cluster.start_all()?;
    cluster.wait_ready().await?;
    let after = hash(&cluster).await?;
    if before != after {
        soak.violations
            .push(format!("hash {before} before a restart, {after} after it"));
    }
    Ok(soak)
}

/// Waits until the space of what was compacted is back.
async fn settle(cluster: &mut Cluster, soak: &mut Soak) -> Result<()> {
    let started = Instant::now();
    while started.elapsed() < SETTLE_MAX {
        tokio::time::sleep(Duration::from_secs(1)).await;
        look(cluster, soak)?;
        let status = cluster.status(0).await?;
        soak.in_use_bytes = status.db_size_in_use.cast_unsigned();
        if soak.files_bytes < 2 * soak.in_use_bytes {
            soak.settled_after = started.elapsed();
            return Ok(());
        }
    }
    soak.violations.push(format!(
        "files of {} bytes for {} bytes of data",
        soak.files_bytes, soak.in_use_bytes
    ));
    Ok(())
}

fn look(cluster: &mut Cluster, soak: &mut Soak) -> Result<()> {
    let id = cluster.process(0)?.id();
    soak.resident_bytes = resident_bytes(id);
    soak.resident_bytes_max = soak.resident_bytes_max.max(soak.resident_bytes);
    let backend = cluster.member(0)?.data.join("member/backend");
    soak.files_bytes = disk_bytes(&backend);
    soak.files_bytes_max = soak.files_bytes_max.max(soak.files_bytes);
    Ok(())
}

async fn compact(cluster: &Cluster) -> Result<()> {
    let status = cluster.status(0).await?;
    let revision = status.header.map_or(0, |header| header.revision) - KEPT_REVISIONS;
    if revision > 0 {
        let request = CompactionRequest {
            revision,
            physical: false,
        };
        let compacted = cluster.kv(0)?.compact(request).await;
        compacted.map_err(refused("compact"))?;
    }
    Ok(())
}

async fn hash(cluster: &Cluster) -> Result<u32> {
    let mut client =
        quoin_proto::etcdserverpb::maintenance_client::MaintenanceClient::new(cluster.channel(0)?);
    let request = quoin_proto::etcdserverpb::HashKvRequest::default();
    let reply = client.hash_kv(request).await.map_err(refused("hash"))?;
    Ok(reply.into_inner().hash)
}

async fn write(mut client: KvClient<Channel>, counters: Arc<Counters>, mut random: Random) {
    while !counters.stops.load(Ordering::Acquire) {
        let length = random.between(VALUE_BYTES_MIN, VALUE_BYTES_MAX);
        let mut number = random.number();
        let value = (0..length).map(|_| {
            number = number.rotate_left(5).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            (number >> 32) as u8
        });
        let put = PutRequest {
            key: key(&mut random).into(),
            value: value.collect::<Vec<u8>>().into(),
            ..PutRequest::default()
        };
        let started = Instant::now();
        if client.put(put).await.is_ok() {
            counters
                .put_max_us
                .fetch_max(micros(started), Ordering::AcqRel);
            counters.puts.fetch_add(1, Ordering::AcqRel);
            counters.bytes.fetch_add(length, Ordering::AcqRel);
        }
    }
}

async fn read(mut client: KvClient<Channel>, counters: Arc<Counters>, mut random: Random) {
    while !counters.stops.load(Ordering::Acquire) {
        let range = RangeRequest {
            key: key(&mut random).into(),
            serializable: true,
            ..RangeRequest::default()
        };
        let started = Instant::now();
        if client.range(range).await.is_ok() {
            counters
                .read_max_us
                .fetch_max(micros(started), Ordering::AcqRel);
            counters.reads.fetch_add(1, Ordering::AcqRel);
        }
        tokio::time::sleep(READ_PAUSE).await;
    }
}

fn key(random: &mut Random) -> Vec<u8> {
    format!("soak/{:06}", random.below(KEYS_COUNT)).into_bytes()
}

fn micros(started: Instant) -> u64 {
    u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX)
}

fn resident_bytes(id: u32) -> u64 {
    let text = fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kibibytes = line.and_then(|line| line.trim().split(' ').next()?.parse::<u64>().ok());
    kibibytes.unwrap_or(0) << 10
}

fn disk_bytes(folder: &Path) -> u64 {
    let files = files_under(folder);
    let lengths = files
        .iter()
        .map(|file| fs::metadata(file).map_or(0, |of| of.blocks() * 512));
    lengths.sum()
}

/// A cache that holds a small part of the data, so that most reads are cold.
const FLAGS: [&str; 3] = [
    "--backend-cache-bytes=2097152",
    "--backend-hot-bytes=8388608",
    "--wal-kept-bytes=16777216",
];
/// Concurrent writers.
const WRITERS_COUNT: usize = 8;
/// Keys of the load.
const KEYS_COUNT: u64 = 20_000;
/// Sizes of values.
const VALUE_BYTES_MIN: u64 = 100;
const VALUE_BYTES_MAX: u64 = 6_000;
/// Newest revisions that stay.
const KEPT_REVISIONS: i64 = 1_000;
/// Seconds between compactions.
const LOOKS_PER_COMPACTION: u64 = 10;
/// Longest wait for space at the end.
const SETTLE_MAX: Duration = Duration::from_secs(300);
/// Between two reads.
const READ_PAUSE: Duration = Duration::from_millis(5);
