//! Exports the budgets: how full each is, and whom it holds back.

use quoin_base::{
    budget::{Budgets, Usage},
    telemetry::metrics::{Metrics, SourceKind},
};

/// Series of `quoin_client_held_back_total`, so that clients cannot make a scrape large.
const CLIENTS_MAX: usize = 20;

/// A family with one series for each budget: its kind, name, help and value.
type Family = (SourceKind, &'static str, &'static str, fn(Usage) -> f64);

const FAMILIES: [Family; 4] = [
    (
        SourceKind::Gauge,
        "quoin_budget_capacity_bytes",
        "Size of a memory budget, from --memory-limit.",
        |usage| usage.capacity_bytes as f64,
    ),
    (
        SourceKind::Gauge,
        "quoin_budget_used_bytes",
        "Bytes that clients hold of a memory budget.",
        |usage| usage.used_bytes as f64,
    ),
    (
        SourceKind::Gauge,
        "quoin_budget_waiting",
        "Calls that wait for a memory budget.",
        |usage| usage.waiting_count as f64,
    ),
    (
        SourceKind::Counter,
        "quoin_budget_held_back_total",
        "Times that a memory budget made a call wait, or had no room for it.",
        |usage| usage.held_back_count as f64,
    ),
];

pub(super) fn connect(metrics: &Metrics, budgets: &Budgets) {
    for budget in budgets.all() {
        for (kind, name, help, read) in FAMILIES {
            let (labels, budget) = ([("budget", budget.name())], budget.clone());
            metrics.add_source(kind, name, help, &labels, move || read(budget.usage()));
        }
    }
    let connections = budgets.connections.clone();
    metrics.on_scrape(move |metrics| {
        let family = &metrics.server.client_held_back_total;
        family.reset();
        for row in connections.most_held_back(CLIENTS_MAX) {
            let series = family.with_label_values(&[row.client.as_str(), row.budget]);
            series.inc_by(row.count);
        }
    });
}
