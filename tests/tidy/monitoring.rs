//! The metric names and selectors in the dashboard and the alert rules, and the runbook's entries.
//!
//! `cluster/every_metric` holds the list of names to what members export.

use std::{collections::BTreeSet, fs};

use serde_json::Value;

use crate::tree::{none, root};

/// A selector without these labels would mix clusters.
const OF_CLUSTER: &str = r#"{job="$cluster", namespace="$namespace""#;

/// Exported only with `--audit-log`, so `cluster/audit/file` checks them and the list lacks them.
const AUDIT_METRICS: [&str; 2] = ["quoin_audit_failing", "quoin_audit_lost_lines_total"];

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap()
}

/// The words of `text` that have a metric's prefix.
fn metrics(text: &str) -> impl Iterator<Item = &str> {
    let prefixes = ["etcd_", "grpc_server_", "os_", "process_", "quoin_"];
    text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_')
        .filter(move |word| prefixes.iter().any(|prefix| word.starts_with(prefix)))
}

#[test]
fn the_dashboard_and_the_alerts_name_only_exported_metrics() {
    let exported = read("tests/testdata/metric_names.txt");
    let is_exported = |name: &str| {
        let names = exported.lines().chain(AUDIT_METRICS);
        let mut suffixes = names.filter_map(|it| name.strip_prefix(it));
        suffixes.any(|suffix| ["", "_bucket", "_count", "_sum"].contains(&suffix))
    };
    for path in ["docs/dashboard.json", "docs/alerts.yml"] {
        let text = read(path);
        let (known, unknown): (Vec<_>, Vec<_>) = metrics(&text).partition(|it| is_exported(it));
        assert!(unknown.is_empty(), "{path}: not exported: {unknown:?}");
        assert!(!known.is_empty(), "{path} names no metric");
    }
}

#[test]
fn every_alert_links_to_its_entry_in_the_runbook() {
    let (rules, runbook) = (read("docs/alerts.yml"), read("docs/runbook.md"));
    let mut alerts = BTreeSet::new();
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        let link = format!("runbook: docs/runbook.md#{}", name.to_lowercase());
        let is_linked = rule.lines().any(|line| line.trim() == link);
        assert!(is_linked, "{name} lacks the annotation `{link}`");
        alerts.insert(name);
    }
    let headings = runbook.lines().filter_map(|it| it.strip_prefix("### "));
    let entries: BTreeSet<_> = headings.collect();
    let odd: Vec<_> = alerts.symmetric_difference(&entries).collect();
    assert!(odd.is_empty(), "lacks its rule or its entry: {odd:?}");
    assert!(!alerts.is_empty(), "found no alert");
}

#[test]
fn every_panel_has_a_description_and_a_unit_and_selects_one_cluster() {
    let dashboard: Value = serde_json::from_str(&read("docs/dashboard.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let mut complaints = Vec::new();
    for panel in panels.iter().filter(|panel| panel["type"] != "row") {
        let title = &panel["title"];
        for field in [
            "/description",
            "/datasource/uid",
            "/fieldConfig/defaults/unit",
        ] {
            if panel.pointer(field).is_none() {
                complaints.push(format!("{title} lacks {field}"));
            }
        }
        for target in panel["targets"].as_array().unwrap() {
            let query = target["expr"].as_str().unwrap();
            let selectors_count = metrics(query).count() + query.matches("up{").count();
            if query.matches(OF_CLUSTER).count() != selectors_count {
                complaints.push(format!("{title}: a selector lacks {OF_CLUSTER}}}"));
            }
            if query.contains("vector(") {
                complaints.push(format!("{title}: vector() hides a missing series"));
            }
        }
    }
    none("docs/dashboard.json", &complaints);
}
