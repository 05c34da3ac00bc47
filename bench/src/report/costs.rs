//! The report of [`crate::compare::costs`] as Markdown.
//!
//! Targets are judged on the sum of all rounds. A median would drop the rounds into which
//! rare background work fell, and that work is part of the cost.

use super::facts::preamble;
use crate::{
    compare::{statistics::Spread, system::System},
    machine::Machine,
};

/// Title of each row, and the most CPU that it may add, in percent.
const ROWS: [(&str, Option<f64>); 6] = [
    ("encryption at rest, put", Some(10.0)),
    ("tracing at sampling rate 0, put", None),
    ("audit log, put", None),
    ("control: a second cluster with default flags, put", None),
    ("recording for `top`, serializable get", Some(2.0)),
    ("recording for `top`, put", Some(2.0)),
];

/// What a feature adds to the CPU of one call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    /// CPU of all members per call, with default flags.
    pub(crate) call_micros: f64,
    /// CPU per call that is due to the feature; noise can make it negative.
    pub(crate) added_micros: f64,
}

/// What one round measured.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Round {
    /// In the order of `ROWS`.
    pub(crate) costs: [Cost; ROWS.len()],
    /// Calls that failed, on all clusters.
    pub(crate) errors_count: u64,
}

impl Cost {
    /// The added CPU, in percent of the call's.
    pub(crate) fn percent(self) -> f64 {
        100.0 * self.added_micros / self.call_micros
    }
}

/// The whole page. `idle_share` is the part of a processor that an idle cluster used.
pub(crate) fn render(
    machine: &Machine,
    quoin: &System,
    idle_share: f64,
    rounds: &[Round],
) -> String {
    let errors_count: u64 = rounds.iter().map(|round| round.errors_count).sum();
    let idle = format!("{:.1} % of a processor", 100.0 * idle_share);
    let errors = errors_count.to_string();
    let facts = [
        ("CPU of an idle cluster", &*idle),
        ("failed calls", &*errors),
    ];
    let mut page = preamble("Costs of features", "costs", machine, [quoin], &facts);
    page += "Server CPU per call, of three members together. In parentheses are the least and the \
             greatest round.\n\n\
             | feature, call | with default flags, us | added, us | added, % | target, % | |\n\
             | --- | ---: | ---: | ---: | ---: | --- |\n";
    for (position, (title, percent_max)) in ROWS.into_iter().enumerate() {
        let costs: Vec<Cost> = rounds.iter().map(|round| round.costs[position]).collect();
        page.extend(row(title, percent_max, &costs));
    }
    page
}

/// One line of the table; `None` without rounds.
fn row(title: &str, percent_max: Option<f64>, costs: &[Cost]) -> Option<String> {
    let percents: Vec<f64> = costs.iter().map(|cost| cost.percent()).collect();
    let Spread { min, max, .. } = Spread::of(&percents)?;
    let mean = |of: fn(&Cost) -> f64| costs.iter().map(of).sum::<f64>() / costs.len() as f64;
    let cost = Cost {
        call_micros: mean(|cost| cost.call_micros),
        added_micros: mean(|cost| cost.added_micros),
    };
    let percent = cost.percent();
    let verdict = match percent_max {
        Some(most) if percent <= most => format!("<= {most} | met"),
        Some(most) => format!("<= {most} | **MISSED**"),
        None => "- |".to_owned(),
    };
    Some(format!(
        "| {title} | {:.1} | {:.2} | {percent:.1} ({min:.1} to {max:.1}) | {verdict} |\n",
        cost.call_micros, cost.added_micros
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_expensive_round_counts_against_the_target() {
        let costs = [1.0, 1.0, 16.0].map(|added_micros| Cost {
            call_micros: 50.0,
            added_micros,
        });
        let line = |most| row("a", most, &costs).unwrap();
        let missed = "| a | 50.0 | 6.00 | 12.0 (2.0 to 32.0) | <= 10 | **MISSED** |\n";
        assert_eq!(line(Some(10.0)), missed);
        assert!(line(Some(12.0)).ends_with("| met |\n"));
        assert!(line(None).ends_with("| - | |\n"));
    }
}
