//! The figures of both systems with their ratios and verdicts, as Markdown.

use std::fmt;

use crate::{
    compare::{statistics::Spread, system::System},
    progress::note,
    report::text::{self, NOTHING, number},
};

/// Rows in the order in which they were first recorded.
#[derive(Default)]
pub(crate) struct Table(Vec<Row>);

/// One system's result in a row.
#[derive(Clone, Copy)]
pub(crate) enum Figure {
    Measured(f64),
    /// Measured in several rounds, whose median counts.
    Rounds(Spread),
    /// The step was stopped after this many seconds.
    Unfinished(f64),
    Failed,
}

/// The bound on Quoin's figure.
#[derive(Clone, Copy)]
pub(crate) enum Target {
    None,
    AtMost(f64),
    /// At most this multiple of etcd's.
    OfEtcd(f64),
}

struct Row {
    title: String,
    target: Target,
    quoin: Option<Figure>,
    etcd: Option<Figure>,
}

impl Table {
    /// Enters a figure, and shows it as progress.
    pub(crate) fn record(&mut self, system: &System, title: &str, target: Target, figure: Figure) {
        note(&format!("{}: {title}: {figure}", system.name));
        let known = self.0.iter().position(|row| row.title == title);
        let position = known.unwrap_or_else(|| {
            self.0.push(Row {
                title: title.to_owned(),
                target,
                quoin: None,
                etcd: None,
            });
            self.0.len() - 1
        });
        match system.is_etcd() {
            true => self.0[position].etcd = Some(figure),
            false => self.0[position].quoin = Some(figure),
        }
    }
}

impl Row {
    fn ratio(&self) -> Option<String> {
        use Figure::{Measured, Unfinished};
        let (sign, quoin, etcd) = match (self.quoin?.median(), self.etcd?.median()) {
            (Measured(quoin), Measured(etcd)) if etcd > 0.0 => ("", quoin, etcd),
            (Measured(quoin), Unfinished(etcd)) => ("< ", quoin, etcd),
            (Unfinished(quoin), Measured(etcd)) => ("> ", quoin, etcd),
            _ => return None,
        };
        Some(format!("{sign}{:.3}", quoin / etcd))
    }

    /// `None` if the figures do not decide it.
    fn is_met(&self) -> Option<bool> {
        let (least, most) = self.quoin?.bounds();
        let (bound_least, bound_most) = match self.target {
            Target::None => return None,
            Target::AtMost(bound) => (bound, bound),
            Target::OfEtcd(factor) => {
                let (least, most) = self.etcd?.bounds();
                (factor * least, factor * most)
            }
        };
        let is_met = most <= bound_least;
        (is_met || least > bound_most).then_some(is_met)
    }
}

impl From<f64> for Figure {
    fn from(value: f64) -> Self {
        Self::Measured(value)
    }
}

impl Figure {
    fn median(self) -> Self {
        match self {
            Self::Rounds(spread) => Self::Measured(spread.median),
            other => other,
        }
    }

    /// The interval that holds the true value.
    fn bounds(self) -> (f64, f64) {
        match self {
            Self::Measured(value) => (value, value),
            Self::Rounds(spread) => (spread.median, spread.median),
            Self::Unfinished(seconds) => (seconds, f64::INFINITY),
            Self::Failed => (0.0, f64::INFINITY),
        }
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Measured(value) => out.write_str(&number(*value)),
            Self::Rounds(spread) => out.write_str(&text::value(Some(*spread))),
            Self::Unfinished(seconds) => write!(out, "not done in {seconds} s"),
            Self::Failed => out.write_str("**FAILED**"),
        }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "| figure | Quoin | etcd | ratio | target | |")?;
        writeln!(out, "| --- | ---: | ---: | ---: | ---: | --- |")?;
        for row in &self.0 {
            let target = match row.target {
                Target::None => None,
                Target::AtMost(bound) => Some(format!("<= {bound}")),
                Target::OfEtcd(factor) => Some(format!("ratio <= {factor}")),
            };
            let verdict = match row.is_met() {
                Some(true) => "met",
                Some(false) => "**MISSED**",
                None if target.is_some() => "not judged",
                None => "",
            };
            let text = |figure: Option<Figure>| figure.map(|figure| figure.to_string());
            let cells = [text(row.quoin), text(row.etcd), row.ratio(), target];
            let cells = cells.map(|cell| cell.unwrap_or_else(|| NOTHING.to_owned()));
            writeln!(out, "| {} | {} | {verdict} |", row.title, cells.join(" | "))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Figure::{Failed, Measured, Unfinished},
        *,
    };

    #[test]
    fn rounds_show_their_range_and_count_by_their_median() {
        let table = Table(vec![Row {
            title: String::new(),
            target: Target::OfEtcd(0.5),
            quoin: Spread::of(&[1.0, 3.0]).map(Figure::Rounds),
            etcd: Some(Measured(4.0)),
        }]);
        let expected = "| 2.00 (1.00-3.00) | 4.00 | 0.500 | ratio <= 0.5 | met |";
        assert!(table.to_string().contains(expected), "{table}");
    }

    #[test]
    fn an_unfinished_step_decides_only_what_its_limit_implies() {
        for (quoin, etcd, expected) in [
            (Measured(5.0), Measured(10.0), Some(true)),
            (Measured(6.0), Measured(10.0), Some(false)),
            (Measured(5.0), Unfinished(10.0), Some(true)),
            (Measured(6.0), Unfinished(10.0), None),
            (Unfinished(10.0), Measured(9.0), Some(false)),
            (Unfinished(10.0), Unfinished(10.0), None),
            (Measured(1.0), Failed, None),
        ] {
            let row = Row {
                title: String::new(),
                target: Target::OfEtcd(0.5),
                quoin: Some(quoin),
                etcd: Some(etcd),
            };
            assert_eq!(row.is_met(), expected, "{quoin} against {etcd}");
        }
    }
}
