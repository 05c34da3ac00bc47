//! Of the page: how soon clusters served again, by themselves and beside etcd.

use std::{collections::BTreeMap, fmt::Write};

use super::{
    Figures, Run,
    page::{grouped, line},
};
use crate::soak::{
    by_fault::{Served, late_count, percentile},
    nemesis::RECOVERY_GOAL,
};

/// The row of all kinds together; it sorts before their names.
const ANY: &str = "**any**";

/// The times of all `runs` together, by kind of fault.
fn merged<'a>(runs: &[&'a Run]) -> BTreeMap<&'a str, Served> {
    let mut merged: BTreeMap<&str, Served> = BTreeMap::new();
    for (kind, served) in runs.iter().flat_map(|run| &run.figures.served_ms) {
        for row in [kind, ANY] {
            let row = merged.entry(row).or_default();
            row.majority.extend(&served.majority);
            row.all.extend(&served.all);
        }
    }
    merged
}

/// Those of `runs` that were of the same server as the last one.
fn of_newest<'a>(runs: impl Iterator<Item = &'a Run>) -> Vec<&'a Run> {
    let mut runs: Vec<&Run> = runs.collect();
    let newest = runs.last().map(|run| &run.product);
    runs.retain(|run| Some(&run.product) == newest);
    runs
}

fn shown(times: &[u64], percent: usize) -> String {
    percentile(times, percent).map_or_else(String::new, grouped)
}

/// Every time that was measured on the newest server.
pub(super) fn serving_again(page: &mut String, ours: &[&Run]) {
    let measured = ours.iter().filter(|run| !run.figures.served_ms.is_empty());
    let runs = of_newest(measured.copied());
    if runs.is_empty() {
        return;
    }
    let _ = writeln!(
        page,
        "## Time to recover\n\nMilliseconds from the end of a fault until a majority of the \
         members, and until all of them, answer a\nlinearizable read, on the last version with \
         such measurements. The times include the machine's other\nload. Late is more than three \
         election timeouts ({RECOVERY_GOAL:?}). A measurement that the next fault cuts short\n\
         counts only if it is late by then.\n\n\
         | fault | majority: measured | median | longest | late | all: measured | median | longest \
         | late |\n|---|{}",
        "---:|".repeat(8)
    );
    for (kind, served) in merged(&runs) {
        let mut cells = vec![kind.to_owned()];
        for times in [&served.majority, &served.all] {
            let (count, late) = (grouped(times.len() as u64), late_count(times));
            cells.extend([count, shown(times, 50), shown(times, 100), late.to_string()]);
        }
        line(page, &cells);
    }
    page.push('\n');
}

/// The name of a row, and its figure.
type Count = (&'static str, fn(&Figures) -> u64);

/// What both servers are compared by, beside times.
const COMPARED: [Count; 5] = [
    ("rounds", |it| it.rounds),
    ("rounds with violations", |it| it.violations),
    ("faults that had an effect", |it| it.faults.values().sum()),
    ("operations answered", |it| it.operations),
    ("operations left open", |it| it.open),
];

/// The runs of `faults compare` on the newest server that has any.
pub(super) fn beside_etcd(page: &mut String, runs: &[Run]) {
    let is_comparison = |run: &&Run| run.command.starts_with("faults compare");
    let runs = of_newest(runs.iter().filter(is_comparison));
    if runs.is_empty() {
        return;
    }
    let sides = <[Vec<&Run>; 2]>::from(runs.iter().partition(|run| run.target == "quoin"));
    let _ = writeln!(
        page,
        "## Compared with etcd\n\n`faults compare` gives both servers the same seeds, workloads, \
         faults and checkers, in turns. It leaves\nout faults that only one of them supports \
         (`faults list`). This is no benchmark: clients pause between\ncalls, and the profile \
         `faults` builds Quoin with assertions.\n\n\
         | | quoin | etcd |\n|---|---:|---:|"
    );
    for (name, count) in COMPARED {
        let sum = |runs: &Vec<&Run>| grouped(runs.iter().map(|run| count(&run.figures)).sum());
        let [ours, theirs] = sides.each_ref().map(sum);
        line(page, &[name, &ours, &theirs]);
    }
    page.push_str(
        "\nMilliseconds until members serve again, median / longest (times measured):\n\n\
         | fault | majority: quoin | etcd | all: quoin | etcd |\n|---|---:|---:|---:|---:|\n",
    );
    let mut sides = sides.map(|runs| merged(&runs));
    for kind in merged(&runs).into_keys() {
        let [ours, theirs] = sides
            .each_mut()
            .map(|it| it.remove(kind).unwrap_or_default());
        let mut cells = vec![kind.to_owned()];
        for times in [ours.majority, theirs.majority, ours.all, theirs.all] {
            cells.push(match times.len() {
                0 => String::new(),
                count => format!("{} / {} ({count})", shown(&times, 50), shown(&times, 100)),
            });
        }
        line(page, &cells);
    }
    page.push('\n');
}
