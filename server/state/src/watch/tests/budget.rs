//! Memory under heavy clients: budgets, eviction, oversized revisions, very many watchers.

use quoin_base::budget::{Budget, Client};

use super::*;
use crate::watch::{Refusal, StreamError};

const BUDGET_BYTES: usize = 1 << 20;

fn tight() -> Config {
    Config {
        catch_up_bytes_max: 200_000,
        piece_bytes: 50_000,
        piece_cache_bytes_max: 200_000,
        ring_bytes_max: 200_000,
        events_budget: Budget::new(BUDGET_BYTES),
        ..Config::default()
    }
}

fn client(connection: u64) -> Client {
    Client {
        user: 0,
        connection,
    }
}

fn with_previous(start_revision: i64) -> Create {
    Create {
        previous: true,
        ..from("k", "l", start_revision)
    }
}

fn keys(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("k{number:05}")).collect()
}

impl Bench {
    /// Puts `count` keys one by one, and returns the next revision.
    fn fill(&self, count: usize, value_bytes: usize) -> i64 {
        let value = "v".repeat(value_bytes);
        let revisions = keys(count).into_iter().map(|key| self.put(&key, &value));
        revisions.max().unwrap() + 1
    }

    /// Changes `count` keys in one revision.
    fn write_all(&self, count: usize, value: Option<&str>) -> i64 {
        let keys = keys(count);
        let changes: Vec<Change<'_>> = keys.iter().map(|key| (key.as_str(), value)).collect();
        self.write(&changes)
    }

    fn used_bytes(&self) -> usize {
        self.hub.shared().config.events_budget.usage().used_bytes
    }

    /// Lets `stream` take `count` responses, heads or chunks, while sweeps go on.
    fn take_parts(&mut self, stream: &mut Reader, count: usize) -> Vec<Response> {
        let (mut responses, mut taken_count) = (Vec::new(), 0);
        for _ in 0..count + 1000 {
            match stream.poll_part(Waker::noop(), 32 << 10) {
                Poll::Ready(part) => {
                    responses.extend(part.unwrap());
                    taken_count += 1;
                }
                Poll::Pending => {
                    self.settle();
                    self.worker.sweep();
                }
            }
            assert!(self.used_bytes() <= BUDGET_BYTES);
            if taken_count == count {
                break;
            }
        }
        responses
    }
}

/// The keys of deletions whose previous value has this size.
fn deleted_keys(responses: &[Response], value_bytes: usize) -> Vec<String> {
    let key = |event: mvccpb::Event| {
        assert_eq!(event.prev_kv.unwrap().value.len(), value_bytes);
        String::from_utf8(event.kv.unwrap().key.to_vec()).unwrap()
    };
    responses.iter().flat_map(events).map(key).collect()
}

#[test]
fn stalled_streams_give_way_to_one_that_reads_and_lose_nothing() {
    let mut bench = Bench::with(tight());
    let start = bench.fill(30, 70_000);
    keys(30).iter().for_each(|key| _ = bench.delete(key));
    let mut stalled: Vec<_> = (1..=40)
        .map(|connection| Reader::of(&bench.hub, client(connection)))
        .collect();
    for stream in &mut stalled {
        stream.create(with_previous(start));
        // Created, a head, and a chunk that ends inside the first event.
        assert_eq!(bench.take_parts(stream, 3).len(), 1);
    }
    let mut reading = bench.stream();
    reading.create(with_previous(start));
    let told = bench.take_parts(&mut reading, 200);
    assert_eq!(deleted_keys(&told, 70_000), keys(30));
    for stream in &mut stalled[..3] {
        let told = bench.take_parts(stream, 200);
        assert_eq!(deleted_keys(&told, 70_000), keys(30));
    }
    drop((stalled, reading));
    bench.assert_empty();
}

#[test]
fn small_events_pass_an_exhausted_budget_and_large_ones_wait_for_it() {
    let mut bench = Bench::with(tight());
    let budget = bench.hub.shared().config.events_budget.clone();
    let everything = budget.force(client(1), BUDGET_BYTES);
    let mut stream = bench.stream();
    stream.create(wish("k", ""));
    bench.put("k", "small");
    bench.put("k", &"v".repeat(100_000));
    bench.put("k", "small");
    assert_eq!(told(&bench.drain(&mut stream)).len(), 1);
    assert_eq!(budget.usage().waiting_count, 1);
    drop(everything);
    let words = ["k@3", "k@4"].map(String::from).to_vec();
    assert_eq!(told(&bench.drain(&mut stream)), [(0, 4, words)]);
}

#[test]
fn an_oversized_revision_is_one_response_that_is_never_in_memory() {
    let mut bench = Bench::with(tight());
    bench.fill(300, 10_000);
    let mut streams = [bench.stream(), bench.stream()];
    for (stream, fragment) in streams.iter_mut().zip([false, true]) {
        stream.create(Create {
            fragment,
            ..with_previous(0)
        });
    }
    bench.write_all(300, None);
    for (stream, is_whole) in streams.iter_mut().zip([true, false]) {
        let responses = bench.take_parts(stream, 1000);
        assert_eq!(deleted_keys(&responses, 10_000), keys(300));
        let is_last = |body: &Body| matches!(body, Body::Events { fragment, .. } if !fragment);
        let bodies = bodies(&responses);
        assert_eq!(bodies.iter().position(is_last), Some(bodies.len() - 1));
        assert_eq!(bodies.len() == 2, is_whole);
    }
}

#[test]
fn watchers_of_one_oversized_revision_share_its_reads() {
    let lookups = |streams_count: usize| {
        let mut bench = Bench::with(tight());
        let start = bench.fill(100, 10_000);
        bench.write_all(100, None);
        let mut streams: Vec<_> = (0..streams_count).map(|_| bench.stream()).collect();
        let mut told_count = 0;
        (streams.iter_mut()).for_each(|stream| stream.create(with_previous(start)));
        for _ in 0..100 {
            bench.settle();
            let responses = streams.iter_mut().flat_map(read);
            told_count += responses.map(|it| events(&it).len()).sum::<usize>();
        }
        assert_eq!(told_count, 100 * streams_count);
        bench.history.lookups_count()
    };
    assert_eq!(lookups(5), lookups(1));
}

#[test]
fn compaction_ends_the_watcher_before_an_oversized_response_and_the_stream_within_it() {
    let mut bench = Bench::with(tight());
    let start = bench.fill(100, 10_000);
    bench.write_all(100, None);
    let compact_revision = bench.put("other", "1");
    let (mut before, mut within) = (bench.stream(), bench.stream());
    before.create(with_previous(start));
    within.create(with_previous(start));
    bench.take_parts(&mut within, 3);
    bench.history.compact(compact_revision);
    let expected = [Body::Created, Body::Compacted { compact_revision }];
    assert_eq!(bodies(&bench.drain(&mut before)), expected);
    let end = (0..100).find_map(|_| {
        bench.settle();
        Some(within.poll_next(Waker::noop())).filter(Poll::is_ready)
    });
    assert_eq!(end, Some(Poll::Ready(Err(StreamError::Interrupted))));
}

#[test]
fn a_watcher_of_another_key_stays_live_beside_a_revision_of_very_many_events() {
    let mut bench = Bench::new();
    let (mut heavy, mut light) = (bench.stream(), bench.stream());
    heavy.create(wish("k", "l"));
    light.create(wish("other", ""));
    bench.write_all(10_001, Some("1"));
    let revision = bench.put("other", "1");
    let job = bench.step().unwrap();
    // The read for the heavy watcher is still out.
    assert_eq!(bench.hub.metrics().slow_watchers_count, 1);
    assert_eq!(told(&read(&mut light))[0].1, revision);
    bench.finish(job);
    assert_eq!(told(&bench.drain(&mut heavy))[0].2.len(), 10_001);
}

#[test]
fn a_revision_that_matches_too_often_is_delivered_in_several_steps() {
    let mut bench = Bench::new();
    let mut streams: Vec<_> = (0..100).map(|_| bench.stream()).collect();
    (streams.iter_mut()).for_each(|stream| stream.create(wish("k", "l")));
    bench.write_all(3000, Some("1"));
    let job = bench.step().unwrap();
    assert!(bench.hub.metrics().pending_events_count < 30_000);
    bench.finish(job);
    assert_eq!(told(&bench.drain(&mut streams[99]))[0].2.len(), 3000);
}

#[test]
fn watchers_past_the_budget_are_refused_but_not_those_of_another_connection() {
    let mut bench = Bench::with(Config {
        watchers_budget: Budget::new(BUDGET_BYTES),
        ..Config::default()
    });
    let mut heavy = Reader::of(&bench.hub, client(1));
    (0..1000).for_each(|_| heavy.create(wish("k", "")));
    let mut light = Reader::of(&bench.hub, client(2));
    light.create(wish("k", ""));
    assert_eq!(bodies(&read(&mut light)), [Body::Created]);
    let refused = Body::Refused(Refusal::TooMany);
    assert_eq!(bodies(&read(&mut heavy)).last(), Some(&refused));
    assert!(bench.hub.metrics().watchers_count < 400);
    drop((heavy, light));
    bench.assert_empty();
}

#[tokio::test]
async fn very_many_watchers_are_served_and_closed_off_the_runtimes_thread() {
    let history = MemoryHistory::new();
    let hub = Hub::new(history.clone(), Config::default());
    let (mut many, mut one) = (Reader::new(&hub), Reader::new(&hub));
    (0..33_000).for_each(|_| many.create(wish("quiet", "")));
    one.create(wish("k", ""));
    hub.publish(vec![history.put("k", "1")]);
    let client = async {
        one.next().await.unwrap();
        assert_eq!(told(&[one.next().await.unwrap()]).len(), 1);
        drop(many);
        assert!(hub.metrics().watchers_count > 1);
        while hub.metrics().watchers_count > 1 {
            tokio::task::yield_now().await;
        }
        hub.close();
    };
    tokio::join!(hub.run(), client);
}
