//! Members start while an operator is still copying their archive back.
//!
//! A seed gives an archive a random `history` of owners, destroys the cluster, and then mixes the
//! copy with starts and restores (`aftermath`). The oracle knows only the keys that were written:
//! once the copy is complete, a cluster without production's keys must not report a sound backup.
//! Nor must one that has begun without the record of production's `standby`.

mod aftermath;
mod copier;
mod history;
mod host;
mod standby;
mod world;

use std::{env, ops::Range, panic, thread};

use parking_lot::Mutex;

use self::world::World;

/// A seed spends most of its time waiting for the leader's next look.
const JOBS_COUNT: usize = 12;
/// Each history is destroyed and copied back this often.
const AFTERMATHS_COUNT: usize = 3;

fn seeds() -> Range<u64> {
    let range = env::var("QUOIN_SEEDS").unwrap_or_else(|_| "0..12".into());
    let (first, end) = range.split_once("..").expect("QUOIN_SEEDS is FIRST..END");
    first.parse().unwrap()..end.parse().unwrap()
}

/// Returns the number of aftermaths in which a cluster was misled.
#[tokio::main(flavor = "current_thread")]
async fn run(seed: u64) -> usize {
    let mut world = World::new(seed);
    history::live(&mut world).await;
    let (past, mut misled_count) = (world.save(), 0);
    for _ in 0..AFTERMATHS_COUNT {
        misled_count += usize::from(aftermath::live(&mut world).await);
        world.return_to(&past);
    }
    misled_count
}

#[test]
fn no_cluster_without_productions_data_reports_a_sound_backup() {
    let (seeds, outcomes) = (Mutex::new(seeds()), Mutex::new(Vec::new()));
    let next = || seeds.lock().next();
    let work = || {
        while let Some(seed) = next() {
            let outcome = panic::catch_unwind(|| run(seed)).map_err(|_| seed);
            outcomes.lock().push(outcome);
        }
    };
    thread::scope(|scope| (0..JOBS_COUNT).for_each(|_| drop(scope.spawn(work))));
    let outcomes = outcomes.into_inner();
    let misled_count: usize = outcomes.iter().flatten().sum();
    let failed = Vec::from_iter(outcomes.iter().filter_map(|it| it.err()));
    let count = outcomes.len() * AFTERMATHS_COUNT;
    println!("{misled_count} of {count} copies have misled a cluster for a while");
    assert!(failed.is_empty(), "the seeds {failed:?} have failed");
    assert!(
        misled_count > 0,
        "no copy has put the detection to the test"
    );
}
