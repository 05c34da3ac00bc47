//! A start with an empty page cache, and one with a long history.

use std::time::{Duration, Instant};

use quoin_proto::etcdserverpb::RangeRequest;
use quoin_tests::wait;

use super::{member::Member, objects::key, reads, updates};
use crate::connection::{Call, Connection};
use crate::report::table::Target;
use crate::{Result, ready, usage};

const START_MAX: Duration = Duration::from_secs(600);
const REVISIONS_PER_KEY: usize = 100;
const NOT_BEHIND: Target = Target::OfEtcd(1.0);

/// etcd reads its whole file as it starts, so only the sum of the start and the list compares.
pub(super) async fn cold(member: &mut Member<'_>) -> Result<()> {
    let folder = member.cluster.member(0)?.data.clone();
    member.cluster.kill(0)?;
    usage::flush(&folder)?;
    #[cfg(target_os = "linux")]
    for path in member.files()? {
        let evict = |file| {
            Ok(rustix::fs::fadvise(
                file,
                0,
                None,
                rustix::fs::Advice::DontNeed,
            )?)
        };
        let evicted = std::fs::File::open(&path).and_then(evict);
        evicted.map_err(crate::Error::io(path.display().to_string()))?;
    }
    let before = usage::device_reads_count(&folder);
    let started = start(member).await?;
    let listed = reads::list(member, Call::Range, reads::LARGE_PAGE).await?;
    member.record("empty page cache: start, s", NOT_BEHIND, started);
    member.record(
        "empty page cache: start and list all, s",
        NOT_BEHIND,
        started + listed,
    );
    if let Some((before, after)) = before.zip(usage::device_reads_count(&folder)) {
        let each = (after - before) as f64 / member.objects.count as f64;
        member.record(
            "empty page cache: reads of the device per key",
            Target::None,
            each,
        );
    }
    compact(member, "first compaction after a start, s").await
}

pub(super) async fn long_history(member: &mut Member<'_>) -> Result<()> {
    for _ in 0..REVISIONS_PER_KEY {
        updates::write_all(member).await?;
    }
    member.rest().await?;
    member.cluster.kill(0)?;
    let took = start(member).await?;
    member.record("100 revisions a key: start, s", NOT_BEHIND, took);
    compact(member, "100 revisions a key: first compaction, s").await
}

async fn compact(member: &mut Member<'_>, title: &str) -> Result<()> {
    let (revision, began) = (ready::revision(member.address).await?, Instant::now());
    updates::compact(member, revision).await?;
    member.record(title, NOT_BEHIND, began.elapsed().as_secs_f64());
    Ok(())
}

/// The seconds until the member answers a linearizable read.
async fn start(member: &mut Member<'_>) -> Result<f64> {
    let began = Instant::now();
    member.cluster.start_member(0)?;
    let request = RangeRequest {
        key: key(0),
        ..RangeRequest::default()
    };
    wait::until("a read", START_MAX, async || {
        reads::expect(
            &mut Connection::open(member.address).await?,
            Call::Range,
            &request,
            1,
        )
        .await
    })
    .await?;
    Ok(began.elapsed().as_secs_f64())
}
