//! The overload report as Markdown.

use std::fmt::{Result, Write};

use crate::{
    compare::system::System,
    machine::Machine,
    overload::{
        outcome::{Outcome, PROBES},
        scenario::{Load, Scenario},
    },
    report::facts::preamble,
};

/// One system under one load.
#[derive(Debug)]
pub(super) struct Row<'a> {
    pub(super) scenario: Scenario,
    pub(super) system: &'a System,
    pub(super) outcome: Outcome,
}

impl Row<'_> {
    /// The bounds that were missed; etcd is not judged.
    pub(super) fn misses(&self) -> Vec<&'static str> {
        match self.system.is_etcd() {
            true => Vec::new(),
            false => self.outcome.misses(self.scenario.load),
        }
    }

    /// The row of the table of results.
    pub(super) fn line(&self) -> String {
        let (outcome, misses) = (&self.outcome, self.misses());
        let verdict = if outcome.skipped.is_some() {
            "skipped".to_owned()
        } else if self.system.is_etcd() {
            String::new()
        } else if misses.is_empty() {
            "met".to_owned()
        } else {
            format!("**MISSED**: {}", misses.join(", "))
        };
        let figures = match outcome.is_measured {
            true => figures(outcome),
            false => format!("- | - | - | {} | - | - | -", outcome.killed_count),
        };
        let (load, system) = (self.scenario.load.name(), self.system.name);
        format!("| {load} | {system} | {figures} | {verdict} |")
    }

    /// Everything that does not fit the table.
    fn notes(&self) -> Vec<String> {
        let outcome = &self.outcome;
        let texts = [&outcome.skipped, &outcome.problem, &outcome.remark];
        let first_line = |text: &String| text.lines().next().unwrap_or_default().to_owned();
        let mut notes: Vec<String> = texts.into_iter().flatten().map(first_line).collect();
        if outcome.skipped.is_some() {
            notes.insert(0, "skipped".to_owned());
        }
        if self.scenario.load == Load::BusyPrefix {
            let delay = outcome.light.event_delay().as_millis();
            notes.push(format!("the light watcher's p99 is {delay} ms"));
        }
        for (who, tally) in [("light", &outcome.light.calls), ("heavy", &outcome.heavy)] {
            let refused = tally.refused.iter();
            notes.extend(refused.map(|(status, count)| format!("{count} {who} `{status}`")));
        }
        notes
    }
}

fn figures(outcome: &Outcome) -> String {
    let growth = match outcome.is_cut_short {
        true => format!(
            "past {:.1} GiB",
            ((outcome.growth_bytes * 10) >> 30) as f64 / 10.0
        ),
        false => format!("+{} MiB", outcome.growth_bytes >> 20),
    };
    let waits = outcome.light.worst.map(|wait| wait.as_millis().to_string());
    let (light, heavy) = (&outcome.light.calls, &outcome.heavy);
    format!(
        "{growth} | {} MiB | {} | {} | {} | {} of {} | {} / {} / {}",
        outcome.peak_bytes >> 20,
        outcome.elections_count,
        outcome.killed_count,
        waits.join(" / "),
        light.refused_count(),
        light.refused_count() + light.completed_count,
        heavy.completed_count,
        heavy.refused_count(),
        heavy.abandoned_count,
    )
}

/// The whole page.
pub(super) fn render(machine: &Machine, systems: &[System], rows: &[Row<'_>]) -> String {
    let mut page = preamble("Overload", "overload", machine, systems, &[]);
    // Writing to a String cannot fail.
    let _written = write_results(&mut page, rows).and_then(|()| write_loads(&mut page, rows));
    page
}

fn write_results(page: &mut String, rows: &[Row<'_>]) -> Result {
    writeln!(
        page,
        "## Results\n\nGrowth and peak are the largest of the three members.\n\n\
         | load | system | growth | peak | elections | killed | light client's worst wait, ms: {} \
         | light calls refused | heavy calls completed / refused / given up | targets |\n\
         | --- | --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | --- |",
        PROBES.join(" / ")
    )?;
    for row in rows {
        writeln!(page, "{}", row.line())?;
    }
    let mut separator = "\n";
    for row in rows {
        let (load, system, notes) = (row.scenario.load.name(), row.system.name, row.notes());
        if !notes.is_empty() {
            writeln!(page, "{separator}- {load}, {system}: {}.", notes.join("; "))?;
            separator = "";
        }
    }
    Ok(())
}

fn write_loads(page: &mut String, rows: &[Row<'_>]) -> Result {
    writeln!(
        page,
        "\n## Loads\n\n\
         | | load | heavy clients | `--scale` multiplies | target: growth | target: wait |\n\
         | ---: | --- | --- | --- | ---: | ---: |"
    )?;
    for Row { scenario, .. } in rows.iter().filter(|row| !row.system.is_etcd()) {
        let load = scenario.load;
        let quota = scenario
            .quota_bytes()
            .map_or("", |_| " (backend quota raised)");
        writeln!(
            page,
            "| {} | {} | {}{quota} | {} | {} MiB | {} s |",
            load.number(),
            load.name(),
            scenario.describe(),
            load.scaled(),
            load.growth_bytes_max() >> 20,
            load.wait_max().as_secs(),
        )?;
    }
    Ok(())
}
