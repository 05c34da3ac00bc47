//! docs/faults.md: the recorded runs on the newest version of the server, one row each.
//!
//! Runs on other versions and on etcd are left out, and no figure is added up over runs.

use std::{collections::BTreeMap, fmt::Write};

use super::{BUGS, FOLDER, Record, Run, Verb};
use crate::{
    planted::hunts,
    soak::{
        by_fault::{late_count, percentile},
        nemesis::RECOVERY_GOAL,
    },
};

/// Makes the page.
#[must_use]
pub fn page(record: &Record) -> String {
    let mut page = format!(
        "# Results of fault testing\n\n\
         One set of runs on one version of the server; later commits are not covered.\n\
         [fault-tools.md](fault-tools.md) describes the faults and the checkers. `faults record` \
         generates this page from\n[{FOLDER}](../{FOLDER}). [{BUGS}](../{FOLDER}/{BUGS}) there \
         lists fixed bugs,\neach with its cause and its regression test.\n"
    );
    let runs = of_newest_version(record);
    results(&mut page, &runs);
    violations(&mut page, &runs);
    planted(&mut page, &runs);
    recovery(&mut page, &runs);
    page
}

/// A run on uncommitted changes of the server has no version, and is never shown.
fn of_newest_version(record: &Record) -> Vec<&Run> {
    let mut runs: Vec<&Run> = record.runs.iter().collect();
    runs.retain(|run| run.target == "quoin" && !run.product.is_empty());
    let newest = runs.last().map(|run| &run.product);
    runs.retain(|run| Some(&run.product) == newest);
    runs.sort_by_key(|run| run.verb);
    runs
}

fn results(page: &mut String, runs: &[&Run]) {
    page.push_str(
        "\n## Runs\n\n`faults` stands for `cargo run --profile faults --bin faults --`.\n\n\
         | command | covered | violations | duration | commit | profile |\n\
         |---|---|---:|---:|---|---|\n",
    );
    for run in runs {
        let Run {
            command,
            commit,
            build,
            figures,
            ..
        } = run;
        let (minutes, seconds) = (figures.real_seconds / 60, figures.real_seconds % 60);
        let violations = match run.verb {
            Verb::Planted => "[intended](#planted-bugs)".to_owned(),
            _ => grouped(figures.violations),
        };
        let _ = writeln!(
            page,
            "| `{command}` | {} | {violations} | {minutes} min {seconds} s | {commit} | {build} |",
            covered(run)
        );
    }
}

/// The counts that a run has, in words.
fn covered(run: &Run) -> String {
    let figures = &run.figures;
    // Only these verbs check that each fault had its effect.
    let faults = match run.verb {
        Verb::Soak | Verb::Move => figures.faults.values().sum(),
        _ => 0,
    };
    let counts = [
        (figures.seeds, "seeds"),
        (figures.simulated_seconds / 60, "simulated minutes"),
        (figures.rounds, "rounds"),
        (faults, "faults"),
        (figures.images, "disk images"),
        (figures.failpoints.len() as u64, "failpoints"),
        (figures.inputs, "inputs"),
        (figures.operations, "operations"),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    let counts = counts.map(|(count, what)| format!("{} {what}", grouped(count)));
    counts.collect::<Vec<_>>().join(", ")
}

fn violations(page: &mut String, runs: &[&Run]) {
    let mut heading = "\n## Violations\n\n";
    for run in runs.iter().filter(|run| run.figures.violations > 0) {
        let remark = match run.remark.as_str() {
            "" => "not explained",
            remark => remark,
        };
        let _ = writeln!(page, "{heading}- `{}`: {remark}", run.command);
        heading = "";
    }
}

/// The total comes from the catalogue, so a bug that no run has tried shows as a gap.
fn planted(page: &mut String, runs: &[&Run]) {
    let mut newest = BTreeMap::new();
    newest.extend(runs.iter().flat_map(|run| &run.figures.planted));
    let hunts = hunts();
    let gaps = hunts
        .iter()
        .filter_map(|hunt| match newest.get(&hunt.name) {
            Some(catch) if catch.caught > 0 => None,
            Some(catch) => Some(format!(
                "- `{}`: not caught in {} runs",
                hunt.name, catch.tried
            )),
            None => Some(format!("- `{}`: not run", hunt.name)),
        });
    let gaps: Vec<_> = gaps.collect();
    let _ = writeln!(
        page,
        "\n## Planted bugs\n\n`faults planted` switches on one deliberate bug at a time. The \
         checkers caught {} of {}.",
        hunts.len() - gaps.len(),
        hunts.len()
    );
    if !gaps.is_empty() {
        let _ = writeln!(page, "\n{}", gaps.join("\n"));
    }
}

fn recovery(page: &mut String, runs: &[&Run]) {
    let mut heading = format!(
        "\n## Time to recover\n\nMilliseconds from the end of any fault until a majority of the \
         members, and until all of them, answer a\nlinearizable read. The times include the \
         machine's other load. Late is more than three election\ntimeouts ({RECOVERY_GOAL:?}). A \
         measurement that the next fault cuts short counts only if it is late by then.\n\n\
         | command | members | measured | median | longest | late |\n\
         |---|---|---:|---:|---:|---:|\n"
    );
    for run in runs {
        let (mut majority, mut all) = (Vec::new(), Vec::new());
        for served in run.figures.served_ms.values() {
            majority.extend_from_slice(&served.majority);
            all.extend_from_slice(&served.all);
        }
        for (members, times) in [("majority", majority), ("all", all)] {
            let Some((median, longest)) = percentile(&times, 50).zip(percentile(&times, 100))
            else {
                continue;
            };
            let cells = [
                times.len() as u64,
                median,
                longest,
                late_count(&times) as u64,
            ];
            let cells = cells.map(grouped).join(" | ");
            let _ = writeln!(page, "{heading}| `{}` | {members} | {cells} |", run.command);
            heading.clear();
        }
    }
}

/// A number with a space between thousands.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(' ');
        }
        text.push(digit);
    }
    text
}
