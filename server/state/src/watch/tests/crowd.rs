//! A crowd on a busy prefix delays nobody else, and loses nothing.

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
