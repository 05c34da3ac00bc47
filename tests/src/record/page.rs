//! docs/faults.md, from the lines of the record.

use std::{collections::BTreeMap, fmt::Write};

use super::{Bug, Catch, FOLDER, Figures, Record, Run, Verb, served, servers};

/// Makes the page.
#[must_use]
pub fn page(record: &Record) -> String {
    let mut page = format!(
        "# Fault record\n\nMade by `faults record` from the lines in `{FOLDER}`, one for each long \
         run; not to be edited. What is broken, how, and what judges it: \
         [TESTING.md](TESTING.md). Commands stand for `cargo run --profile BUILD --bin COMMAND`; \
         leave the profile out where the build is `debug` or `fuzz`. The build `faults` is \
         optimised, with assertions and failpoints. A `+` behind a commit means \
         that its tree had changes.\n\n"
    );
    let ours: Vec<&Run> = record
        .runs
        .iter()
        .filter(|run| run.target == "quoin")
        .collect();
    totals(&mut page, &ours, &record.bugs);
    simulated(&mut page, &ours);
    servers::by_server(&mut page, &ours);
    served::serving_again(&mut page, &ours);
    served::beside_etcd(&mut page, &record.runs);
    faults(&mut page, &record.runs);
    for verb in Verb::ALL {
        runs(&mut page, verb, &record.runs);
    }
    planted(&mut page, &ours);
    bugs(&mut page, &record.bugs);
    page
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
        "minutes of them, added up over clusters that ran at once",
        Verb::Soak,
        |it| it.cluster_seconds,
        60,
    ),
    ("histories judged", Verb::Soak, |it| it.histories, 1),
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
    let mut products = runs.iter().map(|run| run.product.as_str());
    let newest = products.rfind(|product| !product.is_empty());
    let newest = newest.unwrap_or("none");
    let _ = writeln!(
        page,
        "## Totals\n\nOf `{newest}`: with a server of the same sources as that of the newest \
         run.\n\n| figure | total | of `{newest}` | runs | by |\n|---|---:|---:|---:|---|"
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
                "failpoints met",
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
    line(
        page,
        &[
            "bugs found and mended",
            &bugs.len().to_string(),
            "",
            "",
            "below",
        ],
    );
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
    page.push_str("## Faults by kind\n\n| kind | simulated | real processes | etcd |\n");
    page.push_str("|---|---:|---:|---:|\n");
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

/// A column, and its figure.
pub(super) type Count = (&'static str, fn(&Figures) -> u64);

/// What a run counts besides faults, for its row.
const COUNTS: [Count; 11] = [
    ("seeds", |it| it.seeds),
    ("simulated h", |it| it.simulated_seconds / 3600),
    ("CPU min", |it| it.cpu_seconds / 60),
    ("rounds", |it| it.rounds),
    ("histories", |it| it.histories),
    ("operations", |it| it.operations),
    ("open", |it| it.open),
    ("images", |it| it.images),
    ("inputs", |it| it.inputs),
    ("cluster min", |it| it.cluster_seconds / 60),
    ("real min", |it| it.real_seconds / 60),
];

fn runs(page: &mut String, verb: Verb, runs: &[Run]) {
    let runs: Vec<&Run> = runs.iter().filter(|run| run.verb == verb).collect();
    if runs.is_empty() {
        return;
    }
    let used: Vec<_> = COUNTS
        .iter()
        .filter(|(_, count)| runs.iter().any(|run| count(&run.figures) > 0))
        .collect();
    let heads: Vec<&str> = used.iter().map(|(name, _)| *name).collect();
    let _ = writeln!(page, "## Runs of `faults {verb}`\n");
    let mut head = vec!["date", "commit", "target", "build"];
    head.extend(&heads);
    head.extend(["violations", "command"]);
    line(page, &head);
    let rule: Vec<_> = head.iter().map(|_| "---").collect();
    let _ = writeln!(page, "|{}|", rule.join("|"));
    for run in &runs {
        let counts = used.iter().map(|(_, count)| grouped(count(&run.figures)));
        let day = run.date.chars().take(DAY_CHARS).collect();
        let mut cells = vec![&day, &run.commit, &run.target, &run.build];
        let counts: Vec<String> = counts.collect();
        cells.extend(&counts);
        let (violations, command) = (
            grouped(run.figures.violations),
            format!("`{}`", run.command),
        );
        cells.extend([&violations, &command]);
        line(page, &cells);
    }
    page.push('\n');
    let explained = runs.iter().filter(|run| !run.remark.is_empty());
    let explained =
        explained.map(|run| format!("- `{}` ({}): {}\n", run.command, run.commit, run.remark));
    let explained: String = explained.collect();
    if !explained.is_empty() {
        let _ = writeln!(
            page,
            "Remarks, and what violations turned out to be:\n\n{explained}"
        );
    }
    by_name(page, &runs);
}

/// What the runs of a verb count by name, added up per target.
fn by_name(page: &mut String, runs: &[&Run]) {
    let mut targets: BTreeMap<&str, BTreeMap<&str, u64>> = BTreeMap::new();
    for run in runs {
        for (name, count) in &run.figures.by_name {
            let counts = targets.entry(&run.target).or_default();
            *counts.entry(name).or_default() += count;
        }
    }
    for (target, counts) in targets {
        let counts = counts
            .iter()
            .map(|(name, count)| format!("{name} {}", grouped(*count)));
        let _ = writeln!(
            page,
            "{target}: {}.\n",
            counts.collect::<Vec<_>>().join(", ")
        );
    }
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
    page.push_str("## Planted bugs\n\nThe checkers see what is wrong on purpose.\n\n");
    page.push_str("| bug | seen in | of | what is seen |\n|---|---:|---:|---|\n");
    for (
        name,
        Catch {
            tried,
            caught,
            sees,
        },
    ) in newest
    {
        let sees: String = sees
            .replace(['|', '\n'], " ")
            .chars()
            .take(SEES_MAX)
            .collect();
        line(page, &[name, &grouped(*caught), &grouped(*tried), &sees]);
    }
    page.push('\n');
}

/// Characters of a date without its time.
const DAY_CHARS: usize = 10;
/// Characters of what a checker says, in the table.
const SEES_MAX: usize = 140;

fn bugs(page: &mut String, bugs: &[Bug]) {
    page.push_str("## Bugs found and mended\n\n");
    page.push_str("| seen | by | cause | mended in | kept away by |\n|---|---|---|---|---|\n");
    for bug in bugs {
        let (by, test) = (format!("`{}`", bug.by), format!("`{}`", bug.test));
        line(page, &[&bug.seen, &by, &bug.cause, &bug.commit, &test]);
    }
}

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
