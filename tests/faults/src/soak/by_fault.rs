//! What many rounds have to say about each kind of fault: how often it was done, how
//! often it had its effect, and how soon the cluster served again.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    fault::Fault,
    nemesis::{RECOVERY_GOAL, Recovery, Span},
};

/// One kind of fault over many rounds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figure {
    /// How often it was done.
    pub count: u64,
    /// How often it had its effect.
    pub bitten_count: u64,
    /// How soon members served again, where it was the last fault to end.
    pub served: Served,
}

/// The times of many a [`Recovery`], in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Served {
    /// Until most members served.
    pub majority: Vec<u64>,
    /// Until all did.
    pub all: Vec<u64>,
}

/// The one of `times` that so many percent of them do not exceed.
#[must_use]
pub fn percentile(times: &[u64], percent: usize) -> Option<u64> {
    let position = times.len().checked_sub(1)? * percent.min(100) / 100;
    Some(*times.to_vec().select_nth_unstable(position).1)
}

/// How many of `times`, in milliseconds, are longer than [`RECOVERY_GOAL`].
#[must_use]
pub fn late_count(times: &[u64]) -> usize {
    let goal = milliseconds(RECOVERY_GOAL);
    times.iter().filter(|took| **took > goal).count()
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// All kinds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ByFault(pub BTreeMap<Fault, Figure>);

impl ByFault {
    /// One more round.
    pub fn add(&mut self, spans: &[Span], recoveries: &[Recovery]) {
        for span in spans {
            let figure = self.0.entry(span.fault).or_default();
            figure.count += 1;
            figure.bitten_count += u64::from(span.proof.is_some());
        }
        for recovery in recoveries {
            let served = &mut self.0.entry(recovery.fault).or_default().served;
            served.majority.extend(recovery.majority.map(milliseconds));
            served.all.extend(recovery.all.map(milliseconds));
        }
    }

    /// Kinds that were done often and never had an effect: something is wrong with
    /// them.
    #[must_use]
    pub fn toothless(&self, often: u64) -> Vec<Fault> {
        let by_fault = self.0.iter();
        let none = by_fault.filter(|(_, figure)| figure.bitten_count == 0 && figure.count >= often);
        none.map(|(fault, _)| *fault).collect()
    }
}

impl fmt::Display for ByFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (majority, all) = ("a majority serves after, ms", "all serve after, ms");
        writeln!(formatter, "{majority:>64}{all:>33}")?;
        let heads = "  measured  median  longest  late";
        writeln!(formatter, "{:<19}done  effect{heads}{heads}", "fault")?;
        for (fault, figure) in &self.0 {
            let (name, done, bitten) = (fault.name(), figure.count, figure.bitten_count);
            write!(formatter, "{name:<16}{done:>7}{bitten:>8}")?;
            for times in [&figure.served.majority, &figure.served.all] {
                let [median, longest] = [50, 100].map(|percent| {
                    percentile(times, percent).map_or_else(String::new, |took| took.to_string())
                });
                let (count, late) = (times.len(), late_count(times));
                write!(formatter, "{count:>10}{median:>8}{longest:>9}{late:>6}")?;
            }
            writeln!(formatter)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_late_or_has_no_effect_is_told() {
        let span = |fault, proof: Option<&str>| Span {
            fault,
            whom: String::new(),
            from: 0,
            to: 1,
            proof: proof.map(str::to_owned),
        };
        let recovery = |seconds: Option<u64>| Recovery {
            fault: Fault::Kill,
            majority: Some(Duration::from_secs(1)),
            all: seconds.map(Duration::from_secs),
        };
        let mut by_fault = ByFault::default();
        let spans = [span(Fault::Kill, Some("killed")), span(Fault::Ring, None)];
        by_fault.add(&spans, &[Some(5), Some(1), None, Some(4)].map(recovery));
        assert_eq!(by_fault.toothless(1), [Fault::Ring]);
        let Served { majority, all } = &by_fault.0[&Fault::Kill].served;
        assert_eq!((late_count(majority), late_count(all)), (0, 2));
        assert_eq!(percentile(all, 50), Some(4000));
        assert_eq!(percentile(all, 100), Some(5000));
        assert!(by_fault.to_string().contains("kill"), "{by_fault}");
    }
}
