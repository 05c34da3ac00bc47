//! The short form of `faults power-loss`: images of what members' disks may hold after
//! a loss of power, with a fixed seed and a fresh one, with encryption and without.

use quoin_faults::power_loss::{self, NO_FSYNC, Outcome, Plant, Settings};

async fn images(change: impl FnOnce(&mut Settings), engine: &str, seed: u64) -> Outcome {
    let mut settings = Settings::new(engine, seed);
    settings.images_count = 60;
    settings.steps_count = 6;
    settings.output = std::env::temp_dir();
    change(&mut settings);
    power_loss::run(&settings).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_acknowledged_is_lost_with_the_power() {
    for engine in ["sled", "redb"] {
        for seed in [1, rand::random_range(1_000..1_000_000)] {
            // Each engine, and each kind of seed, runs once with a key and once without.
            let encrypted = (engine == "sled") == (seed == 1);
            let outcome = images(|settings| settings.encrypted = encrypted, engine, seed).await;
            let violations = outcome.violations;
            assert!(
                violations.is_empty(),
                "{engine}, seed {seed}, encrypted {encrypted}: {violations:#?}"
            );
            assert_eq!(outcome.plain_writes_count == 0, encrypted, "{engine}");
            assert_eq!(outcome.images_count, 60);
            assert!(outcome.started_count > 0 && outcome.acknowledged_count > 60);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_majority_holds_what_was_acknowledged_when_all_members_lose_power() {
    let seed: u64 = rand::random_range(1_000..1_000_000);
    let three = |settings: &mut Settings| {
        settings.members_count = 3;
        settings.encrypted = seed.is_multiple_of(2);
        settings.images_count = 30;
        settings.steps_count = 3;
    };
    let violations = images(three, "redb", seed).await.violations;
    assert!(violations.is_empty(), "seed {seed}: {violations:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn images_show_when_syncs_are_missing() {
    // sled does not sync the cookie itself; the server does that for it.
    for (engine, what) in [("redb", NO_FSYNC), ("sled", "durability_cookie")] {
        let mut plants = Plant::ALL.into_iter();
        let plant = plants.find(|plant| (plant.engine, plant.what) == (engine, what));
        let plant = plant.unwrap();
        let outcome = images(|settings| plant.put_into(settings), engine, 1).await;
        let is_seen = plant.seen_in(&outcome).is_some();
        assert!(is_seen, "{plant:?}: {:#?}", outcome.violations);
    }
}
