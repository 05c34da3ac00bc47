//! Of the page: what each server has been through. Every change of its sources begins the
//! counts anew; those of before, the bad ones too, stay here.

use std::fmt::Write;

use super::{
    Run, Verb,
    page::{grouped, line},
    served,
};
use crate::faults::by_fault::late_count;

/// A row for each server that was simulated or soaked, the newest first.
pub(super) fn by_server(page: &mut String, ours: &[&Run]) {
    let mut newest_runs: Vec<&Run> = Vec::new();
    for run in ours.iter().rev() {
        let is_counted = matches!(run.verb, Verb::Simulate | Verb::Soak) && !run.product.is_empty();
        if is_counted && newest_runs.iter().all(|seen| seen.product != run.product) {
            newest_runs.push(run);
        }
    }
    if newest_runs.is_empty() {
        return;
    }
    let _ = writeln!(
        page,
        "## By server\n\nEvery change of a server's sources begins the counts anew. What is late \
         is said under *Serving again*.\n\n\
         | sources | as of | simulated seeds | with violations | cluster minutes | rounds with \
         violations | majority late | all late |\n|---|---|{}",
        "---:|".repeat(6)
    );
    for newest in newest_runs {
        line(page, &row(newest, ours));
    }
    page.push('\n');
}

/// Of all runs with the same server as `newest`.
fn row(newest: &Run, ours: &[&Run]) -> [String; 8] {
    let of = |verb| -> Vec<&Run> {
        let is_meant = |run: &&Run| run.product == newest.product && run.verb == verb;
        ours.iter().copied().filter(is_meant).collect()
    };
    let (simulations, soaks) = (of(Verb::Simulate), of(Verb::Soak));
    let violations = |runs: &[&Run]| grouped(runs.iter().map(|run| run.figures.violations).sum());
    let seconds: u64 = soaks.iter().map(|run| run.figures.cluster_seconds).sum();
    let served = served::after_any_fault(&soaks);
    let late = |times: &[u64]| match times.len() {
        0 => String::new(),
        count => format!("{} of {}", late_count(times), grouped(count as u64)),
    };
    [
        format!("`{}`", newest.product),
        newest.commit.clone(),
        grouped(simulations.iter().map(|run| run.figures.seeds).sum()),
        violations(&simulations),
        grouped(seconds / 60),
        violations(&soaks),
        late(&served.majority),
        late(&served.all),
    ]
}
