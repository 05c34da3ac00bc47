//! A crowd on a busy prefix delays nobody else, and loses nothing.

use futures_util::FutureExt as _;

use super::*;

/// 1,000 watchers of different ranges, and a backlog of 100 revisions for them.
fn crowded(bench: &mut Bench, no_put: bool) -> Vec<Reader> {
    let mut streams = Vec::from_iter((0..20).map(|_| bench.stream()));
    for number in 0..1000 {
        streams[number % 20].create(Create {
            no_put,
            ..wish("busy/", &format!("busy0{number}"))
        });
    }
    streams.iter_mut().for_each(|stream| drop(read(stream)));
    (0..100).for_each(|number| _ = bench.put(&format!("busy/{number}"), "v"));
    streams
}

#[test]
fn others_get_events_progress_and_history_in_the_next_step() {
    // The crowd catches up from the ring, or from the store.
    for ring_revisions_max in [1000, 10] {
        let mut bench = Bench::with(Config {
            ring_revisions_max,
            ..Config::default()
        });
        let (mut light, mut late) = (bench.stream(), bench.stream());
        light.create(wish("busy/99", ""));
        light.create(wish("quiet", "quiet0"));
        let mut crowd = crowded(&mut bench, false);
        let revision = bench.put("quiet", "v");
        light.request_progress();
        let job = bench.step();
        let responses = read(&mut light);
        assert_eq!(told(&responses).len(), 2);
        assert_eq!(
            responses.last(),
            Some(&response(-1, revision, Body::Progress))
        );
        assert_eq!(bench.hub.dispatch_delays().count(), 1);
        late.create(from("quiet", "", 2));
        job.into_iter().for_each(|job| bench.finish(job));
        bench.step().into_iter().for_each(|job| bench.finish(job));
        assert_eq!(told(&read(&mut late)).len(), 1);
        assert!(bench.hub.metrics().slow_watchers_count > 500);

        // Most leave while they are shed. The others catch up, and get live events again.
        crowd.truncate(2);
        let mut responses = Vec::from_iter(crowd.iter_mut().map(|it| bench.drain(it)));
        assert_eq!(bench.hub.metrics().slow_watchers_count, 0);
        let last = bench.put("busy/last", "v");
        for (stream, responses) in crowd.iter_mut().zip(&mut responses) {
            responses.extend(bench.drain(stream));
            for id in 0..50 {
                let own = responses
                    .iter()
                    .filter(|it| it.watch_id == id)
                    .flat_map(events);
                assert!(
                    own.map(|it| it.kv.unwrap().mod_revision)
                        .eq((2..102).chain([last]))
                );
            }
        }
        drop((crowd, light, late, responses));
        bench.assert_empty();
    }
}

#[test]
fn puts_cost_nothing_for_those_who_wait_for_deletions() {
    let mut bench = Bench::new();
    let mut crowd = crowded(&mut bench, true);
    bench.delete("busy/7");
    bench.step();
    assert!(!bench.worker.has_work());
    assert!(crowd.iter_mut().all(|it| told(&read(it)).len() == 50));
}

#[test]
fn a_crowd_takes_neither_a_wider_watcher_nor_those_of_a_quiet_key_with_it() {
    let mut bench = Bench::new();
    let [mut wide, mut quiet, mut crowd] = [(); 3].map(|()| bench.stream());
    wide.create(wish("a", "z"));
    (0..40).for_each(|_| quiet.create(wish("quiet", "")));
    (0..2000).for_each(|_| crowd.create(wish("busy/", "busy0")));
    (0..100).for_each(|_| _ = bench.put("busy/", "v"));
    bench.put("quiet", "v");
    bench.worker.prepare();
    bench.worker.dispatch();
    assert_eq!(told(&read(&mut wide)).len(), 101);
    assert_eq!(told(&read(&mut quiet)).len(), 40);
}

#[test]
fn a_light_laggard_does_not_queue_behind_a_stream_with_thousands() {
    let mut bench = Bench::new();
    let first = bench.put("quiet", "v");
    let second = bench.put("other", "v");
    let [mut bulk, mut light] = [(); 2].map(|()| bench.stream());
    (0..5000).for_each(|number| bulk.create(from(&format!("k{number}"), "", second)));
    light.create(from("quiet", "", first));
    for _ in 0..2 {
        bench.step().into_iter().for_each(|job| bench.finish(job));
    }
    assert_eq!(told(&read(&mut light)).len(), 1);
    assert!(bench.hub.metrics().slow_watchers_count > 4000);
}

#[tokio::test(start_paused = true)]
async fn writers_wait_for_a_worker_that_is_far_behind_but_not_for_ever() {
    let mut bench = Bench::new();
    let (hub, mut stream) = (bench.hub.clone(), bench.stream());
    stream.create(wish("quiet", ""));
    (0..5000).for_each(|_| _ = bench.put("busy", "v"));
    assert!(hub.wait_for_room().now_or_never().is_some());
    (0..2000).for_each(|_| _ = bench.put("busy", "v"));
    let began = tokio::time::Instant::now();
    hub.wait_for_room().await;
    assert_eq!(began.elapsed().as_millis(), 500);
    let mut writer = std::pin::pin!(hub.wait_for_room());
    assert!(writer.as_mut().now_or_never().is_none());
    bench.step();
    assert!(writer.now_or_never().is_some());
}

#[test]
fn the_delay_is_reported_until_the_watchers_have_read_what_an_overflow_dropped() {
    let mut bench = Bench::with(Config {
        inbox_revisions_max: 3,
        ..Config::default()
    });
    let (delays, mut stream) = (bench.hub.dispatch_delays(), bench.stream());
    stream.create(wish("k", ""));
    (0..4).for_each(|_| _ = bench.put("k", "v"));
    let job = bench.step().unwrap();
    bench.step();
    assert_eq!(delays.count(), 2);
    bench.finish(job);
    (0..5).for_each(|_| _ = bench.step());
    assert_eq!(delays.count(), 3);
}

#[test]
fn in_a_backlog_a_watcher_lags_only_if_its_previous_pairs_need_the_disk() {
    for is_cached in [true, false] {
        let mut bench = Bench::new();
        bench.history.set_cached(is_cached);
        bench.put("quiet", "old");
        let mut light = bench.stream();
        light.create(Create {
            previous: true,
            ..wish("quiet", "")
        });
        read(&mut light);
        bench.put("quiet", "new");
        (0..3000).for_each(|_| _ = bench.put("busy", "v"));
        let job = bench.step();
        assert_eq!(bench.history.lookups_count(), 0);
        assert_eq!(job.is_none(), is_cached);
        job.into_iter().for_each(|job| bench.finish(job));
        let event = read(&mut light).iter().flat_map(events).next().unwrap();
        assert_eq!(event.prev_kv.unwrap().value, "old");
    }
}
