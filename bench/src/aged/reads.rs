//! Lists of all keys, and gets of random ones. The client counts the pairs and decodes none.

use std::time::Instant;

use quoin_proto::etcdserverpb::RangeRequest;

use super::member::Member;
use super::objects::{END, key};
use super::updates::CLIENTS_COUNT;
use crate::connection::{Call, Connection, Frames};
use crate::report::table::Target;
use crate::{Result, dataset::all, error::ensure, random::Random, usage};

/// The page of kube-apiserver's watch cache.
pub(super) const LARGE_PAGE: u64 = 10_000;
/// etcd counts the rest of the range for each page. Of a longer list, this many pages at even
/// distances are timed, and stand for the others.
const PAGES_MAX: usize = 300;
const GETS_MAX: u64 = 200_000;
/// A list of a second or two varies by a fifth between runs.
const LISTS_COUNT: usize = 3;

pub(super) async fn measure(member: &mut Member<'_>) -> Result<()> {
    let (pid, count) = (member.pid()?, member.objects.count);
    let before = usage::io_counter(pid, "rchar:")?;
    let took = median_list(member, Call::Range, LARGE_PAGE).await?;
    member.record_both("list all in pages of 10,000, s", [0.5, 0.8], took);
    // etcd maps its file.
    if !member.system.is_etcd() {
        let bytes = (usage::io_counter(pid, "rchar:")? - before) / LISTS_COUNT as u64;
        let ratio = bytes as f64 / member.objects.total_bytes();
        member.record(
            "bytes read for that list, over its pairs",
            Target::AtMost(2.0),
            ratio,
        );
    }
    let took = median_list(member, Call::RangeStream, count).await?;
    member.record_both("list all by RangeStream, s", [0.5, 0.8], took);
    let took = list(member, Call::Range, 500).await?;
    member.record_both("list all in pages of 500, s", [0.15, 0.15], took);

    let (connection, before) = (Connection::open(member.address).await?, member.usage()?);
    let each = count.min(GETS_MAX) / CLIENTS_COUNT;
    all((0..CLIENTS_COUNT).map(|seed| {
        let (mut connection, mut random) = (connection.clone(), Random::new(seed));
        async move {
            for _ in 0..each {
                let request = RangeRequest {
                    key: key(random.below(count)),
                    ..RangeRequest::default()
                };
                expect(&mut connection, Call::Range, &request, 1).await?;
            }
            Ok(())
        }
    }))
    .await?;
    let micros =
        (member.usage()?.cpu - before.cpu).as_secs_f64() * 1e6 / (each * CLIENTS_COUNT) as f64;
    member.record_both("CPU per random get, us", [0.3, 1.0], micros);
    let mebibytes = (usage::anonymous_bytes(pid)? >> 20) as f64;
    member.record(
        "memory without mapped files, MiB",
        Target::OfEtcd(1.0),
        mebibytes,
    );
    Ok(())
}

async fn median_list(member: &Member<'_>, call: Call, limit: u64) -> Result<f64> {
    let mut times = [0.0; LISTS_COUNT];
    for took in &mut times {
        *took = list(member, call, limit).await?;
    }
    times.sort_by(f64::total_cmp);
    Ok(times[LISTS_COUNT / 2])
}

/// The seconds that a list of all keys takes.
pub(super) async fn list(member: &Member<'_>, call: Call, limit: u64) -> Result<f64> {
    let mut keys = Vec::from_iter((0..member.objects.count).map(key));
    keys.sort_unstable();
    let mut connection = Connection::open(member.address).await?;
    let (pages, mut listed_count) = (keys.chunks(limit as usize), 0);
    let (stride, began) = (pages.len().div_ceil(PAGES_MAX), Instant::now());
    for page in pages.step_by(stride) {
        let request = RangeRequest {
            key: page[0].clone(),
            range_end: END.into(),
            limit: limit.cast_signed(),
            ..RangeRequest::default()
        };
        expect(&mut connection, call, &request, page.len() as u64).await?;
        listed_count += page.len();
    }
    Ok(began.elapsed().as_secs_f64() * keys.len() as f64 / listed_count as f64)
}

pub(super) async fn expect(
    connection: &mut Connection,
    call: Call,
    request: &RangeRequest,
    expected: u64,
) -> Result<()> {
    let count = connection
        .rows(call, Frames::single(request))
        .await?
        .count();
    ensure(count == Some(expected), || {
        format!("a reply has {count:?} of {expected} pairs")
    })
}
