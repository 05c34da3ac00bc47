//! The targets and what became of them, which only the terminal shows.

use std::fmt::{Result, Write};

use crate::{
    compare::{
        session::{self, Session},
        statistics::Spread,
        targets::{Bound, Evidence, TARGETS, Target, Verdict},
    },
    report::{
        series::Series,
        text::{judged, value},
    },
};

/// The row that has nothing of etcd in it.
const GROWTH: &str = "put on 10 GB against put on nothing, of our own";

/// Writes the table of targets, without those of works that the flags leave out.
pub(super) fn write(page: &mut String, session: &Session) -> Result {
    let is_wanted = |target: &Target| match target.evidence {
        Evidence::Ratio { work, .. } | Evidence::Own { work, .. } => session.wants(work),
        Evidence::Growth { .. } => session.flags.growth.is_some() && session.wants(session::GROWTH),
    };
    let targets: Vec<Target> = TARGETS.into_iter().filter(is_wanted).collect();
    // Targets are ratios to etcd.
    if targets.is_empty() || session.flags.baseline.is_some() {
        return Ok(());
    }
    writeln!(page, "| target | workload | figure | measured | |")?;
    writeln!(page, "| ---: | --- | --- | ---: | --- |")?;
    for target in targets {
        let (work, figure) = names(session, &target);
        let measured = measured(session, &target);
        let shown = match target.evidence {
            Evidence::Own { .. } => format!("own: {}", value(measured)),
            _ => judged(measured),
        };
        writeln!(
            page,
            "| {} | {work} | {figure} | {shown} | {} |",
            bound(target.bound),
            verdict(target.judge(measured)),
        )?;
    }
    writeln!(page)
}

fn names(session: &Session, target: &Target) -> (String, &'static str) {
    match target.evidence {
        Evidence::Ratio { work, metric } | Evidence::Own { work, metric } => {
            let planned = session.planned(work).map(|work| work.title.clone());
            (planned.unwrap_or_else(|| work.to_owned()), metric.title())
        }
        Evidence::Growth { metric } => (GROWTH.to_owned(), metric.name()),
    }
}

fn measured(session: &Session, target: &Target) -> Option<Spread> {
    match target.evidence {
        Evidence::Ratio { work, metric } => {
            let work = session.planned(work)?;
            Series::of(session, work).ratio(metric)
        }
        Evidence::Own { work, metric } => {
            Series::of(session, session.planned(work)?).spread(1, metric)
        }
        Evidence::Growth { metric } => session.growth.as_ref()?.ratio(metric),
    }
}

fn bound(bound: Bound) -> String {
    match bound {
        Bound::AtMost(most) => format!("<= {most}"),
        Bound::AtLeast(least) => format!(">= {least}"),
    }
}

fn verdict(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Met => "met",
        Verdict::Missed => "**MISSED**",
        Verdict::Unmeasured => "not measured",
    }
}
