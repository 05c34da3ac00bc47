//! docs/faults.md: a summary of the record. Single runs and bugs stay in its files.

use std::{collections::BTreeMap, fmt::Write};

use super::{BUGS, Bug, Catch, FOLDER, Figures, Record, Run, Verb, served};

/// Makes the page.
#[must_use]
pub fn page(record: &Record) -> String {
    let mut page = format!(
        "# Results of fault testing\n\n\
         What the long runs of `faults` have covered and found. [TESTING.md](TESTING.md#faults) \
         describes the\nfaults and the checkers. `faults record` generates this page from \
         [{FOLDER}](../{FOLDER}),\nwhich has one line per run with its command, commit and build. \
         To run a command below:\n`cargo run --profile faults --bin faults -- VERB`.\n\n"
    );
    let ours: Vec<&Run> = record
        .runs
        .iter()
        .filter(|run| run.target == "quoin")
        .collect();
    totals(&mut page, &ours, &record.bugs);
    simulated(&mut page, &ours);
    served::serving_again(&mut page, &ours);
    served::beside_etcd(&mut page, &record.runs);
    faults(&mut page, &record.runs);
    planted(&mut page, &ours);
    page.truncate(page.trim_end().len());
    page + "\n"
}

/// A figure of the totals, the verb that it comes from, and how many make one.
type Total = (&'static str, Verb, fn(&Figures) -> u64, u64);

const TOTALS: [Total; 14] = [
    ("simulated seeds", Verb::Simulate, |it| it.seeds, 1),
    (
        "simulated hours",
        Verb::Simulate,
        |it| it.simulated_seconds,
        3600,
    ),
    (
        "seeds with violations",
        Verb::Simulate,
        |it| it.violations,
        1,
    ),
    ("rounds on real processes", Verb::Soak, |it| it.rounds, 1),
    (
        "minutes of those rounds, summed over clusters",
        Verb::Soak,
        |it| it.cluster_seconds,
        60,
    ),
    ("histories checked", Verb::Soak, |it| it.histories, 1),
    ("operations in them", Verb::Soak, |it| it.operations, 1),
    ("rounds with violations", Verb::Soak, |it| it.violations, 1),
    (
        "images after a power loss",
        Verb::PowerLoss,
        |it| it.images,
        1,
    ),
    (
        "images with violations",
        Verb::PowerLoss,
        |it| it.violations,
        1,
    ),
    (
        "failpoint cases",
        Verb::Failpoints,
        |it| it.failpoints.values().sum::<u64>() + it.violations,
        1,
    ),
    (
        "failpoint cases that failed",
        Verb::Failpoints,
        |it| it.violations,
        1,
    ),
    ("fuzz inputs", Verb::Fuzz, |it| it.inputs, 1),
    (
        "fuzz inputs with violations",
        Verb::Fuzz,
        |it| it.violations,
        1,
    ),
];

/// What all runs came to, and those of the newest server among them.
fn totals(page: &mut String, runs: &[&Run], bugs: &[Bug]) {
    let newest = runs.iter().rfind(|run| !run.product.is_empty());
    let (newest, date) = newest.map_or(("none", "none"), |run| (&run.product, &run.date));
    let _ = writeln!(
        page,
        "## Totals\n\n\
         *Latest* counts only the runs on the last version of the server that has any (the last \
         of them on\n{date:.DAY_CHARS$}). Later changes of the server are not covered. A violation \
         is anything that a run\nreported, mistakes of the checkers and the harness included; the \
         `remark` in the run's line says what\nis known about it. [{BUGS}](../{FOLDER}/{BUGS}) \
         lists the bugs of the product,\nfound by these runs or by reading the code, each with its \
         cause and its regression test.\n\n\
         | figure | all versions | latest | runs | command |\n|---|---:|---:|---:|---|"
    );
    for (name, verb, figure, unit) in TOTALS {
        let of_verb: Vec<&&Run> = runs.iter().filter(|run| run.verb == verb).collect();
        if of_verb.is_empty() {
            continue;
        }
        let sum = |runs: &mut dyn Iterator<Item = &&&Run>| -> u64 {
            runs.map(|run| figure(&run.figures)).sum::<u64>() / unit
        };
        let total = sum(&mut of_verb.iter());
        let mut of_newest = of_verb
            .iter()
            .filter(|run| run.product == newest)
            .peekable();
        let of_newest = match of_newest.peek() {
            Some(_) => grouped(sum(&mut of_newest)),
            None => String::new(),
        };
        line(
            page,
            &[
                name,
                &grouped(total),
                &of_newest,
                &of_verb.len().to_string(),
                &format!("`faults {verb}`"),
            ],
        );
    }
    let points = runs.iter().flat_map(|run| run.figures.failpoints.keys());
    let points: std::collections::BTreeSet<_> = points.collect();
    if !points.is_empty() {
        line(
            page,
            &[
                "failpoints reached",
                &points.len().to_string(),
                "",
                "",
                "`faults failpoints`",
            ],
        );
    }
    let newest = newest_planted(runs);
    if !newest.is_empty() {
        let caught = newest.values().filter(|catch| catch.caught > 0).count();
        let shown = format!("{caught} of {}", newest.len());
        line(
            page,
            &["planted bugs caught", &shown, "", "", "`faults planted`"],
        );
    }
    let count = bugs.len().to_string();
    line(page, &["bugs found and fixed", &count, "", "", ""]);
    page.push('\n');
}

/// How much time was simulated, and how fast.
fn simulated(page: &mut String, runs: &[&Run]) {
    let simulations = || runs.iter().filter(|run| run.verb == Verb::Simulate);
    let seconds: u64 = simulations().map(|it| it.figures.simulated_seconds).sum();
    let cpu_seconds: u64 = simulations().map(|it| it.figures.cpu_seconds).sum();
    if let Some(speed) = seconds.checked_div(cpu_seconds) {
        let years = seconds as f64 / YEAR_SECONDS;
        let _ = writeln!(
            page,
            "That is {years:.2} simulated years, at {speed} simulated hours per CPU hour.\n"
        );
    }
}

const YEAR_SECONDS: f64 = 365.25 * 86_400.0;

/// Faults by kind: simulated, on real processes, on etcd.
fn faults(page: &mut String, runs: &[Run]) {
    let columns: [(&str, Verb, &str); 3] = [
        ("simulated", Verb::Simulate, "quoin"),
        ("real processes", Verb::Soak, "quoin"),
        ("etcd", Verb::Soak, "etcd"),
    ];
    let mut counts: BTreeMap<&str, [u64; 3]> = BTreeMap::new();
    for (column, (_, verb, target)) in columns.iter().enumerate() {
        let of_column = runs
            .iter()
            .filter(|run| run.verb == *verb && run.target == *target);
        for (kind, count) in of_column.flat_map(|run| &run.figures.faults) {
            if let Some(cell) = counts.entry(kind).or_default().get_mut(column) {
                *cell += count;
            }
        }
    }
    if counts.is_empty() {
        return;
    }
    page.push_str(
        "## Faults by kind\n\nHow often each was injected, over all versions.\n\n\
         | kind | simulated | real processes | etcd |\n|---|---:|---:|---:|\n",
    );
    for (kind, cells) in counts {
        let cells = cells.map(|count| {
            if count == 0 {
                String::new()
            } else {
                grouped(count)
            }
        });
        let [simulated, real, etcd] = &cells;
        line(page, &[kind, simulated, real, etcd]);
    }
    page.push('\n');
}

/// The newest result for each planted bug.
fn newest_planted<'a>(runs: &[&'a Run]) -> BTreeMap<&'a str, &'a Catch> {
    let planted = runs.iter().flat_map(|run| &run.figures.planted);
    planted
        .map(|(name, catch)| (name.as_str(), catch))
        .collect()
}

fn planted(page: &mut String, runs: &[&Run]) {
    let newest = newest_planted(runs);
    if newest.is_empty() {
        return;
    }
    page.push_str(
        "## Planted bugs\n\nEach run switches on one deliberate bug, to test the checkers.\n\n\
         | bug | runs that caught it | runs |\n|---|---:|---:|\n",
    );
    for (name, Catch { tried, caught, .. }) in newest {
        line(page, &[name, &grouped(*caught), &grouped(*tried)]);
    }
    page.push('\n');
}

/// Characters of a date without its time.
const DAY_CHARS: usize = 10;

pub(super) fn line<S: AsRef<str>>(page: &mut String, cells: &[S]) {
    let cells: Vec<_> = cells.iter().map(AsRef::as_ref).collect();
    let _ = writeln!(page, "| {} |", cells.join(" | "));
}

/// A number with a space between thousands.
pub(super) fn grouped(number: u64) -> String {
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
