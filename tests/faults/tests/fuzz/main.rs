//! Fuzzing in short: all committed inputs and some fresh ones, and a proof that it sees.
//!
//! The long form is `faults fuzz`.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "a failing test is its error path, and what it prints repeats it"
)]

use std::time::{Duration, SystemTime};

use quoin_faults::fuzz::engine::{self, Plan};
use quoin_faults::fuzz::limits::{self, Counted};
use quoin_faults::fuzz::{self, Target, corpus};

#[global_allocator]
static ALLOCATOR: Counted = Counted;

/// A campaign that must not find anything.
fn nothing_is_found(target: &Target, seed: u64) {
    let plan = Plan::short(target, seed, INPUTS, TIME);
    let outcome = engine::run(target, &plan).unwrap();
    for found in &outcome.findings {
        let folder = std::env::temp_dir().join("quoin-fuzz").join(target.name);
        let path = corpus::write(&folder, "", &found.input).unwrap();
        println!(
            "{}: {}\n  faults fuzz --replay {}",
            target.name,
            found.text,
            path.display()
        );
    }
    assert!(outcome.findings.is_empty(), "{}, seed {seed}", target.name);
    println!("{}: seed {seed}, {} inputs", target.name, outcome.inputs);
}

/// One test, because memory and panics are of the process.
#[test]
fn whatever_reads_bytes_takes_any() {
    limits::watch_over();
    planted_mistakes_are_found();
    a_seed_repeats();
    let fresh = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let fresh = fresh.unwrap().as_nanos() as u64;
    println!("fresh seed {fresh}");
    for target in fuzz::all() {
        let inputs = corpus::read(&corpus::committed(&target)).unwrap();
        let longest = inputs.values().map(Vec::len).max().unwrap_or(0);
        let name = target.name;
        assert!(
            longest > 9,
            "{name} has no committed inputs: faults fuzz --make-corpus"
        );
        // Many of its committed inputs need a new member each.
        if name != "calls" {
            nothing_is_found(&target, 1);
        }
        nothing_is_found(&target, fresh);
    }
}

fn planted_mistakes_are_found() {
    for target in fuzz::planted() {
        for seed in 1..=3 {
            let plan = Plan::short(&target, seed, PLANTED_INPUTS, Duration::MAX);
            let outcome = engine::run(&target, &plan).unwrap();
            let name = target.name;
            let found = outcome.findings.first();
            let found = found.unwrap_or_else(|| panic!("{name} is not found by seed {seed}"));
            println!("{name}: found after {} inputs: {}", found.after, found.text);
            assert!(
                found.input.len() <= 32,
                "{name} stays large: {:?}",
                found.input
            );
            let again = limits::observe(&target, &found.input).unwrap_err();
            assert_eq!(again.signature, found.signature);
        }
    }
}

/// Seed and committed inputs decide what is found, after how many inputs, and what of
/// it is left.
fn a_seed_repeats() {
    let target = fuzz::named("planted-overflow").unwrap();
    let run = |seed| {
        let plan = Plan::short(&target, seed, PLANTED_INPUTS, Duration::MAX);
        engine::run(&target, &plan).unwrap().findings
    };
    assert_eq!(run(5), run(5));
}

const PLANTED_INPUTS: u64 = 20_000;
/// Fresh inputs and time per target and seed, in a build without optimisation.
const INPUTS: u64 = 300;
const TIME: Duration = Duration::from_millis(400);
