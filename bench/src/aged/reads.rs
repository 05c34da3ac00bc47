//! Lists of all keys, and gets of random ones. The client counts the pairs and decodes none.

use std::time::Instant;

use quoin_proto::etcdserverpb::RangeRequest;

use super::member::Member;
use super::objects::{END, key};
use super::updates::CLIENTS_COUNT;
use crate::compare::statistics::Spread;
use crate::connection::{Call, Connection, Frames};
use crate::report::table::{Figure, Target};
use crate::{Result, dataset::all, error::ensure, progress::note, random::Random, usage};

/// The page of kube-apiserver's watch cache.
pub(super) const LARGE_PAGE: u64 = 10_000;
/// etcd counts the rest of the range for each page. Of a list in small pages, this many at even
/// distances are timed, and stand for the others.
const PAGES_MAX: usize = 60;
/// In one turn.
const GETS_MAX: u64 = 40_000;

/// One member's figures in one turn.
struct Turn {
    large_pages: f64,
    read_ratio: f64,
    streamed: f64,
    small_pages: f64,
    get_micros: f64,
}

pub(super) async fn measure(members: &mut [Member<'_>], turns_count: u64) -> Result<()> {
    let mut turns = Vec::from_iter(members.iter().map(|_| Vec::new()));
    for number in 0..turns_count {
        note(&format!("reads, turn {} of {turns_count}", number + 1));
        for (member, turns) in members.iter_mut().zip(&mut turns) {
            turns.push(take_turn(member, number).await?);
        }
    }
    let mut both = members.iter_mut().zip(&turns);
    both.try_for_each(|(member, turns)| record(member, turns))
}

async fn take_turn(member: &mut Member<'_>, number: u64) -> Result<Turn> {
    member.warm()?;
    let (pid, count) = (member.pid()?, member.objects.count);
    let before = usage::io_counter(pid, "rchar:")?;
    let large_pages = list(member, Call::Range, LARGE_PAGE).await?;
    let read_bytes = usage::io_counter(pid, "rchar:")? - before;
    Ok(Turn {
        large_pages,
        read_ratio: read_bytes as f64 / member.objects.total_bytes(),
        streamed: list(member, Call::RangeStream, count).await?,
        small_pages: list(member, Call::Range, 500).await?,
        get_micros: get(member, number).await?,
    })
}

fn record(member: &mut Member<'_>, turns: &[Turn]) -> Result<()> {
    let spread = |figure: fn(&Turn) -> f64| {
        Spread::of(&Vec::from_iter(turns.iter().map(figure))).map_or(Figure::Failed, Figure::Rounds)
    };
    let took = spread(|it| it.large_pages);
    member.record_both("list all in pages of 10,000, s", [0.5, 0.8], took);
    // etcd maps its file.
    if !member.system.is_etcd() {
        let title = "bytes read for that list, over its pairs";
        member.record(title, Target::AtMost(2.0), spread(|it| it.read_ratio));
    }
    let took = spread(|it| it.streamed);
    member.record_both("list all by RangeStream, s", [0.5, 0.8], took);
    let took = spread(|it| it.small_pages);
    member.record_both("list all in pages of 500, s", [0.15, 0.15], took);
    let micros = spread(|it| it.get_micros);
    member.record_both("CPU per random get, us", [0.3, 1.0], micros);
    let mebibytes = (usage::anonymous_bytes(member.pid()?)? >> 20) as f64;
    let title = "memory without mapped files, MiB";
    member.record(title, Target::OfEtcd(1.0), mebibytes);
    Ok(())
}

/// The member's CPU for a get, in microseconds. Each turn asks for other keys.
async fn get(member: &mut Member<'_>, turn: u64) -> Result<f64> {
    let (connection, before) = (Connection::open(member.address).await?, member.usage()?);
    let count = member.objects.count;
    let each = count.min(GETS_MAX) / CLIENTS_COUNT;
    all((0..CLIENTS_COUNT).map(|client| {
        let mut random = Random::new(turn * CLIENTS_COUNT + client);
        let mut connection = connection.clone();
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
    Ok((member.usage()?.cpu - before.cpu).as_secs_f64() * 1e6 / (each * CLIENTS_COUNT) as f64)
}

/// The seconds that a list of all keys takes.
pub(super) async fn list(member: &Member<'_>, call: Call, limit: u64) -> Result<f64> {
    let mut keys = Vec::from_iter((0..member.objects.count).map(key));
    keys.sort_unstable();
    let mut connection = Connection::open(member.address).await?;
    let (pages, mut listed_count) = (keys.chunks(limit as usize), 0);
    let stride = match limit < LARGE_PAGE {
        true => pages.len().div_ceil(PAGES_MAX),
        false => 1,
    };
    let began = Instant::now();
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
