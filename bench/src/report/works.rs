//! The works: a table of ratios of all, and a table of figures of each.

use std::fmt::{Result, Write};

use crate::{
    compare::{metric::Metric, session::Session, statistics::Spread, work::Work},
    report::{
        series::Series,
        text::{NOTHING, median, ratio, value},
    },
};

/// Figures of the summary, with short titles.
const SUMMARY: [(Metric, &str); 6] = [
    (Metric::Throughput, "per second"),
    (Metric::P50, "p50, ms"),
    (Metric::P99, "p99, ms"),
    (Metric::CpuAll, "CPU/op, us"),
    (Metric::ResidentLeader, "leader, MiB"),
    (Metric::Device, "written/op, bytes"),
];

/// Figures of single works, for which the summary has no column.
const OTHERS: [(&str, Metric); 7] = [
    ("range-10000", Metric::ResidentPeak),
    ("failover-kill", Metric::Failover),
    ("failover-silent", Metric::Failover),
    ("expiry", Metric::Expiry),
    ("cold", Metric::ColdCost),
    ("loaded", Metric::Restart),
    ("loaded", Metric::Join),
];

/// Writes the main figures of every work in one table.
pub(super) fn write_summary(page: &mut String, session: &Session) -> Result {
    let mut works = session.works().filter(|work| work.is_tabled()).peekable();
    if works.peek().is_none() {
        return Ok(());
    }
    let [other, _] = &session.systems;
    writeln!(
        page,
        "## Figures\n\nEach cell has the medians of {} and of Quoin, then the median ratio.\n",
        other.name
    )?;
    let titles: Vec<_> = SUMMARY.iter().map(|(_, title)| *title).collect();
    writeln!(page, "| workload | {} |", titles.join(" | "))?;
    writeln!(page, "| --- |{}", " ---: |".repeat(titles.len()))?;
    for work in works {
        let series = Series::of(session, work);
        write!(page, "| {} |", work.title)?;
        for (metric, _) in SUMMARY {
            let [other, quoin] = [0, 1].map(|which| median(series.spread(which, metric)));
            match series.ratio(metric) {
                Some(Spread { median, min, max }) => {
                    write!(page, " {other} / {quoin}, **{median:.2}**")?;
                    if min < max {
                        write!(page, " ({min:.2}-{max:.2})")?;
                    }
                    write!(page, " |")?;
                }
                None if other == quoin => write!(page, " {NOTHING} |")?,
                None => write!(page, " {other} / {quoin} |")?,
            }
        }
        writeln!(page)?;
    }
    writeln!(page)
}

/// Writes the figures that the summary lacks.
pub(super) fn write_others(page: &mut String, session: &Session) -> Result {
    let rows = String::from_iter(OTHERS.into_iter().filter_map(|(name, metric)| {
        let work = session.works().find(|work| work.name == name)?;
        let series = Series::of(session, work);
        let [other, quoin] = [0, 1].map(|which| value(series.spread(which, metric)));
        let (work, figure, ratio) = (&work.title, metric.title(), ratio(series.ratio(metric)));
        Some(format!(
            "| {work} | {figure} | {other} | {quoin} | {ratio} |\n"
        ))
    }));
    if rows.is_empty() {
        return Ok(());
    }
    let [other, _] = &session.systems;
    writeln!(page, "## Failover, restart and other figures\n")?;
    writeln!(
        page,
        "| workload | figure | {} | Quoin | ratio |",
        other.name
    )?;
    writeln!(page, "| --- | --- | ---: | ---: | ---: |\n{rows}")
}

/// Writes every figure of one work.
pub(super) fn write(page: &mut String, session: &Session, work: &Work) -> Result {
    let series = Series::of(session, work);
    let [etcd, quoin] = &session.systems;
    writeln!(page, "## {}\n\n{}.\n", work.title, work.describe())?;
    writeln!(page, "| | {} | {} | ratio |", etcd.name, quoin.name)?;
    writeln!(page, "| --- | ---: | ---: | ---: |")?;
    for metric in Metric::ALL {
        let of = |which| value(series.spread(which, metric));
        let (etcd, quoin) = (of(0), of(1));
        if etcd == NOTHING && quoin == NOTHING {
            continue;
        }
        let ratio = ratio(series.ratio(metric));
        writeln!(page, "| {} | {etcd} | {quoin} | {ratio} |", metric.title())?;
    }
    writeln!(page)
}

/// Writes what went wrong in any work, if anything did.
pub(super) fn write_failures(page: &mut String, session: &Session) -> Result {
    let mut lines = Vec::new();
    for work in session.works() {
        let series = Series::of(session, work);
        for (which, system) in session.systems.iter().enumerate() {
            let name = format!("- {}, {}", work.title, system.name);
            if let (count @ 1.., first) = series.errors(which) {
                let first = first.unwrap_or_default();
                lines.push(format!("{name}: {count} failures, the first: {first}"));
            }
            if let Some(problem) = series.problems.get(which).copied().flatten() {
                lines.push(format!("{name}: no result: {problem}"));
            }
        }
    }
    if lines.is_empty() {
        return Ok(());
    }
    writeln!(page, "## Failures\n\n{}\n", lines.join("\n"))
}
