//! Measures the CPU of a read that misses the block cache, relative to one that hits it.
//!
//! Both loads read one random key per request: first out of a set many times the size of Quoin's
//! block cache, then out of a few keys. The operating system's page cache holds the files in both
//! cases, so the figure is the server's own work and not the disk's.

use std::time::Duration;

use crate::{
    Result,
    compare::{
        deployment::Deployment, loaded::address, metric::Metric, sample::Sample, work::Work,
    },
    dataset::Dataset,
    flags::CompareFlags,
    load,
    workload::{
        Workload,
        keys::{Keys, Prefix},
        range::{Ranges, Rows},
    },
};

/// Quoin's block cache in this work, so that the result does not depend on the machine's memory.
pub const CACHE_BYTES: u64 = 16 << 20;

/// Keys of the cached reads.
pub const CACHED_KEYS_COUNT: u64 = 2_000;

/// Rest after the keys are written, in which a checkpoint moves them out of memory.
const REST: Duration = Duration::from_secs(3);

/// Writes `keys_count` keys and returns the sample of the cold reads.
///
/// # Errors
/// The keys cannot be written, or a load gave nothing.
pub async fn run(
    deployment: &Deployment,
    work: &Work,
    keys_count: u64,
    flags: &CompareFlags,
) -> Result<Sample> {
    let set = Dataset::new(Prefix::Read, keys_count, work.value_bytes);
    set.write(address(&deployment.cluster, 0)?).await?;
    tokio::time::sleep(REST).await;
    let options = deployment.options(work, flags);
    let measure = |count| load::run(&options, &reads(count)).map(Sample::new);
    let mut cold = measure(keys_count)?;
    let cached = measure(CACHED_KEYS_COUNT.min(keys_count))?;
    let costs = cold.value(Metric::CpuAll).zip(cached.value(Metric::CpuAll));
    cold.set(Metric::ColdCost, costs.map(|(cold, cached)| cold / cached));
    Ok(cold)
}

/// Linearizable reads of one of the first `keys_count` keys.
pub(super) fn reads(keys_count: u64) -> Workload {
    Workload::Range(Ranges {
        keys: Keys::new(Prefix::Read, keys_count),
        rows: Rows::One,
        serializable: false,
        streamed: false,
    })
}
