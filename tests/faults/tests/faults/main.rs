//! The short form of `faults soak`: rounds on real processes that are judged, one by a
//! seed that stays, one by a fresh one.
#![expect(clippy::unwrap_used, reason = "a failing test is its error path")]

use std::time::{Duration, SystemTime};

use quoin_faults::soak::{
    client::PAUSE_MAX,
    fault::Fault,
    live::Live,
    means::Means,
    plan::tour,
    round::{self, Outcome, Settings, Target},
    workloads::Workload,
};

mod engines;
#[cfg(debug_assertions)]
mod failpoints;
#[cfg(debug_assertions)]
mod moving;
mod outside;
mod power_loss;
mod record;
mod tokens;

fn settings(seed: u64, faults: &[Fault], seconds: u64) -> Settings {
    Settings {
        seed,
        faults: faults.to_vec(),
        length: Duration::from_secs(seconds),
        pause_max: PAUSE_MAX,
        workloads: vec![Workload::draw(seed, &Workload::ALL)],
        target: Target::Own(Means::default()),
        live: Live::default(),
    }
}

fn assert_good(seed: u64, outcome: &Outcome) {
    let verdict = &outcome.verdict;
    assert!(
        verdict.violations.is_empty(),
        "seed {seed}: {:#?}\n{:#?}",
        verdict.violations,
        outcome.spans
    );
    // Some workloads wait most of the time, and machines are busy.
    assert!(
        verdict.answered_count > 40 && verdict.events_count > 5,
        "seed {seed}: {verdict:#?}"
    );
}

/// One of every group, one after the other: each has its effect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_fault_of_a_tour_has_its_effect_and_breaks_no_promise() {
    const SEED: u64 = 5;
    let kinds = [
        Fault::CutFrames,
        Fault::KillAll,
        Fault::Deaf,
        Fault::CompactStorm,
        Fault::SyncErrorOnce,
        Fault::RemoveLeader,
    ];
    let plan = tour(SEED, &kinds);
    let outcome = round::carry_out(&settings(SEED, &kinds, 0), &plan).await;
    let outcome = outcome.unwrap();
    assert_good(SEED, &outcome);
    let toothless = outcome.spans.iter().filter(|span| span.proof.is_none());
    let toothless: Vec<_> = toothless.collect();
    assert!(toothless.is_empty(), "{toothless:#?}");
    assert_eq!(outcome.spans.len(), kinds.len());
}

/// Faults that overlap, by a seed that nobody has tried.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fresh_plan_breaks_no_promise() {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let seed = u64::from(since.subsec_nanos()) << 32 | since.as_secs() & 0xffff_ffff;
    eprintln!("faults soak --rounds 1 --seed {seed} --seconds 10");
    let kinds = [
        Fault::Kill,
        Fault::PauseLeader,
        Fault::Mute,
        Fault::Flap,
        Fault::Delay,
        Fault::CutClients,
        Fault::MoveLeader,
    ];
    let outcome = round::run(&settings(seed, &kinds, 10)).await.unwrap();
    assert_good(seed, &outcome);
}
