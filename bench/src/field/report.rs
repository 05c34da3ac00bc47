//! The page: a plot, and one table for each site, with a line for each figure of a row.

use std::path::Path;

use super::{
    plan::{Load, Row, Site},
    testbed::Floor,
};
use crate::{
    Result,
    compare::{metric::Metric, sample::Sample, statistics::Spread, system::System},
    machine::Machine,
    report::{
        bars::{self, Group},
        facts::preamble,
        output,
        text::{self, NOTHING},
    },
};

/// The target of p99, as a multiple of the median's.
const P99_FACTOR: f64 = 1.5;

/// The target of CPU per put, as a share of etcd's.
const CPU_RATIO_MAX: f64 = 0.4;

/// What one round measured on a site.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) floor: Floor,
    /// Of Quoin and of the other system, by row. Rows after a failure are missing.
    pub(super) samples: [Vec<Sample>; 2],
}

/// The page so far.
#[derive(Debug)]
pub(super) struct Page {
    top: String,
    tables: String,
    /// The plot's legend, and its bars by site.
    labels: [String; 2],
    groups: Vec<Group>,
    /// Name of the system that Quoin is compared with.
    other: &'static str,
    /// Targets relative to etcd are not judged against a baseline.
    has_etcd: bool,
}

impl Page {
    /// Begins with the command and the machine. Quoin is the first of `systems`.
    pub(super) fn new(machine: &Machine, systems: &[System]) -> Self {
        let other = systems.get(1).map_or("etcd", |system| system.name);
        let title = "Zones, regions and slow disks";
        let top = format!(
            "{}The floor is one round trip, plus one sync for a replicated write. A ratio is Quoin \
             over {other}, paired by round.\nFigures are medians; in parentheses are the least \
             and the greatest round.\n",
            preamble(title, "field", machine, systems, &[]),
        );
        Self {
            top,
            tables: String::new(),
            labels: [1, 0].map(|it| systems.get(it).map(System::label).unwrap_or_default()),
            groups: Vec::new(),
            other,
            has_etcd: systems.iter().any(System::is_etcd),
        }
    }

    /// Adds a site's table and bars.
    pub(super) fn add(&mut self, site: &Site, rounds: &[Round]) {
        self.groups.push(group(site, rounds));
        let (title, other) = (site.title, self.other);
        self.tables += &format!(
            "\n## {title}\n\n\
             Round trip {:?}, measured {} ms. Sync {:?}, measured {} ms.\n\n\
             | row | figure | Quoin | {other} | Quoin, floors | {other}, floors | ratio | target \
             | |\n| --- | --- | ---: | ---: | ---: | ---: | ---: | ---: | --- |\n",
            site.round_trip,
            text::ratio(spread(rounds, |round| Some(round.floor.round_trip_millis))),
            site.sync,
            text::ratio(spread(rounds, |round| Some(round.floor.sync_millis))),
        );
        for (position, row) in site.rows.iter().enumerate() {
            let metrics: &[Metric] = match row.load {
                Load::PutCost(_) => &[Metric::P50, Metric::P99, Metric::CpuAll],
                _ => &[Metric::P50, Metric::P99],
            };
            let mut name = format!("`{}` ", site.name_of(row));
            for metric in metrics {
                let cells = cells(row, position, *metric, rounds, self.has_etcd);
                self.tables += &format!("| {name}| {} |\n", cells.join(" | "));
                name.clear();
            }
        }
    }

    /// Writes the page. One named `NAME.md` gets its plot as `NAME.svg`.
    pub(super) fn write(self, path: &Path, failures: &[String]) -> Result<()> {
        let (mut text, plot) = (self.top, path.with_extension("svg"));
        let has_plot = path.extension().is_some_and(|it| it == "md");
        if has_plot {
            let name = plot.file_name().unwrap_or_default().to_string_lossy();
            text += &format!("\n![Median latency by row]({})\n", name.replace(' ', "%20"));
        }
        text += &self.tables;
        if !failures.is_empty() {
            text += &format!("\n## Failures\n\n- {}\n", failures.join("\n- "));
        }
        output::publish(path, &text)?;
        if has_plot {
            let caption = "Each figure is the median latency of a call, so less is better.";
            output::save_plot(&plot, &bars::render(&self.labels, &self.groups, caption))?;
        }
        Ok(())
    }
}

/// The median latencies of a site's rows.
fn group(site: &Site, rounds: &[Round]) -> Group {
    let pairs = site.rows.iter().enumerate().map(|(position, row)| {
        let of = |system: usize| {
            spread(rounds, |it| {
                it.samples[system].get(position)?.value(Metric::P50)
            })
        };
        (row.name, [of(1), of(0)])
    });
    let (title, round_trip, sync) = (
        site.title,
        site.round_trip.as_millis(),
        site.sync.as_millis(),
    );
    Group {
        title: format!("{title}: round trip {round_trip} ms, sync {sync} ms"),
        unit: "ms",
        pairs: pairs.collect(),
    }
}

/// One line of a table, without the row's name.
fn cells(
    row: &Row,
    position: usize,
    metric: Metric,
    rounds: &[Round],
    has_etcd: bool,
) -> [String; 8] {
    let value = |round: &Round, system: usize| round.samples[system].get(position)?.value(metric);
    let floor = |round: &Round| (metric != Metric::CpuAll).then(|| round.floor.millis(row.load));
    let floors = |system| spread(rounds, |round| Some(value(round, system)? / floor(round)?));
    let ratio = spread(rounds, |round| Some(value(round, 0)? / value(round, 1)?));
    let (title, factor) = match metric {
        Metric::P50 => ("median, ms", 1.0),
        Metric::P99 => ("p99, ms", P99_FACTOR),
        _ => ("CPU per put, us", CPU_RATIO_MAX),
    };
    let (judged, most, unit) = match row.floors_max {
        Some(most) => (floors(0), most * factor, "floors"),
        None => (ratio.filter(|_| has_etcd), factor, "of etcd"),
    };
    let verdict = match judged {
        Some(judged) if judged.median <= most => "met",
        Some(_) => "**MISSED**",
        None => NOTHING,
    };
    [
        title.to_owned(),
        text::median(spread(rounds, |round| value(round, 0))),
        text::median(spread(rounds, |round| value(round, 1))),
        text::ratio(floors(0)),
        text::ratio(floors(1)),
        text::ratio(ratio),
        format!("<= {most:.2} {unit}"),
        verdict.to_owned(),
    ]
}

/// A figure over the rounds that have it.
fn spread(rounds: &[Round], figure: impl Fn(&Round) -> Option<f64>) -> Option<Spread> {
    Spread::of(&rounds.iter().filter_map(figure).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::{super::plan, *};

    /// The cells from Quoin's floors on, if Quoin measured 70 and the other system 140.
    fn line(name: &str, metric: Metric, has_etcd: bool) -> String {
        let round = Round {
            floor: Floor {
                round_trip_millis: 50.0,
                sync_millis: 20.0,
            },
            samples: [70.0, 140.0].map(|value| vec![Sample::of(metric, Some(value))]),
        };
        let row = plan::chosen(&[name.to_owned()]).unwrap()[0].rows[0];
        cells(&row, 0, metric, &[round], has_etcd)[3..].join(" ")
    }

    #[test]
    fn only_the_floor_of_a_write_has_a_sync() {
        let put = line("regions-put-leader", Metric::P50, true);
        assert_eq!(put, "1.00 2.00 0.50 <= 1.15 floors met");
        let get = |metric| line("regions-get-follower", metric, true);
        assert_eq!(get(Metric::P50), "1.40 2.80 0.50 <= 1.30 floors **MISSED**");
        assert_eq!(get(Metric::P99), "1.40 2.80 0.50 <= 1.95 floors met");
    }

    #[test]
    fn a_ratio_is_judged_against_etcd_alone() {
        let cpu = |has_etcd| line("zones", Metric::CpuAll, has_etcd);
        assert_eq!(cpu(true), "- - 0.50 <= 0.40 of etcd **MISSED**");
        assert_eq!(cpu(false), "- - 0.50 <= 0.40 of etcd -");
    }
}
