//! The plot of the project's README: five figures in their units.

use super::{
    bars::{self, Group},
    series::Series,
    text::with_commas,
};
use crate::compare::{metric::Metric, session::Session};

/// A workload, its figure, the unit and the title.
const FIGURES: [(&str, Metric, &str, &str); 5] = [
    (
        "put-3-1000",
        Metric::Throughput,
        "a second",
        "Puts, 1,000 clients",
    ),
    (
        "range-linearizable",
        Metric::Throughput,
        "a second",
        "Linearizable gets, 1,000 clients",
    ),
    (
        "put-3-1000",
        Metric::P99,
        "ms",
        "p99 latency of a put, 1,000 clients",
    ),
    (
        "loaded",
        Metric::ResidentLeader,
        "MiB",
        "Memory of the leader with KEYS keys",
    ),
    (
        "failover-kill",
        Metric::Failover,
        "ms",
        "Failover after the leader's process is killed",
    ),
];

/// The plot as SVG; `None` if none of its figures was measured.
pub(super) fn render(session: &Session) -> Option<String> {
    let keys = with_commas(session.flags.loaded_keys as f64);
    let groups = FIGURES
        .into_iter()
        .filter_map(|(work, metric, unit, title)| {
            let series = Series::of(session, session.planned(work)?);
            let pair = [series.spread(0, metric)?, series.spread(1, metric)?];
            let label = match metric {
                Metric::Throughput => "more is better",
                _ => "less is better",
            };
            Some(Group {
                title: title.replace("KEYS", &keys),
                unit,
                pairs: vec![(label, pair.map(Some))],
            })
        });
    let groups = Vec::from_iter(groups);
    let caption = format!(
        "Three members and their clients share one machine ({}). Values have {} bytes.",
        session.machine.processor, session.flags.value_bytes
    );
    (!groups.is_empty()).then(|| bars::render(&session.labels(), &groups, &caption))
}
