//! A Prometheus that scrapes a cluster and evaluates `docs/alerts.yml` with shorter windows.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use quoin_tests::{cluster::Cluster, http, ports::Reservation, process::Process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    Error, Result,
    programs::{find_folder, run, spawn, wait_for},
};

/// Every window in the rules, and what replaces it. The horizon of the forecast stays as long as
/// its window. Names, labels and thresholds are not changed.
const WINDOWS: [(&str, &str); 5] = [
    ("[2m]", "[10s]"),
    ("[5m]", "[10s]"),
    ("[15m]", "[10s]"),
    ("[15m:1m]", "[20s:2s]"),
    ("[4h], 4 * 3600", "[20s], 20"),
];

/// Replaces each rule's `for`: two evaluations in a row.
const HOLD: &str = "for: 2s";

/// The running Prometheus.
pub(super) struct Prometheus {
    process: Process,
    port: Reservation,
    _folder: TempDir,
}

/// The alerts at one moment, by name.
#[derive(Debug, Default)]
pub(super) struct Alerts {
    /// The query of some rule of this name is true.
    pub(super) active: BTreeSet<String>,
    /// All rules of this name fire: the warning and the critical one.
    pub(super) firing: BTreeSet<String>,
}

impl Prometheus {
    /// Starts it, and waits until it has scraped every member.
    pub(super) async fn start(cluster: &Cluster) -> Result<Self> {
        let programs = find_folder(&["prometheus", "promtool"], Vec::new()).ok_or_else(|| {
            let advice = "install it with promtool (Debian: prometheus), or add it to PATH";
            Error::malformed("Prometheus was not found", advice)
        })?;
        let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/alerts.yml");
        let mut check = Command::new(programs.join("promtool"));
        run(check.args(["check", "rules"]).arg(&rules))?;
        let mut test = Command::new(programs.join("promtool"));
        test.current_dir(env!("CARGO_MANIFEST_DIR"));
        test.args(["test", "rules", "src/prometheus/archive_alerts.yml"]);
        run(test.arg("src/prometheus/move_alerts.yml"))?;
        let rules = fs::read_to_string(&rules).map_err(Error::io("docs/alerts.yml"))?;
        let targets = cluster
            .urls()
            .into_iter()
            .map(|url| url.replace("http://", ""));
        let config = json!({
            "global": {"scrape_interval": "2s", "evaluation_interval": "2s"},
            "rule_files": ["alerts.yml"],
            "scrape_configs": [
                {"job_name": "etcd", "static_configs": [{"targets": Value::from_iter(targets)}]},
            ],
        });
        let folder = tempfile::tempdir().map_err(Error::io("temporary folder"))?;
        for (name, text) in [
            ("alerts.yml", shorten(&rules)),
            ("config.yml", config.to_string()),
        ] {
            fs::write(folder.path().join(name), text).map_err(Error::io(name))?;
        }
        let port = Reservation::new()?;
        let mut command = Command::new(programs.join("prometheus"));
        command.arg(format!("--web.listen-address=127.0.0.1:{}", port.port()));
        command
            .arg("--config.file")
            .arg(folder.path().join("config.yml"));
        command
            .arg("--storage.tsdb.path")
            .arg(folder.path().join("data"));
        let mut prometheus = Self {
            process: spawn("prometheus", &command, folder.path())?,
            port,
            _folder: folder,
        };
        let all_up = format!("sum(up) == {}", cluster.members_count());
        prometheus.wait_true(&all_up).await?;
        Ok(prometheus)
    }

    /// Waits until a query returns a series.
    pub(super) async fn wait_true(&mut self, query: &str) -> Result<()> {
        let escaped: Vec<_> = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let (port, path) = (
            self.port.port(),
            format!("query?query={}", escaped.concat()),
        );
        wait_for(query, &mut self.process, async || {
            let data = api(port, &path).await?;
            let series = data.pointer("/result/0").map(drop);
            series.ok_or_else(|| Error::malformed(query, "no series"))
        })
        .await
    }

    /// Waits until `accept` accepts the alerts, and returns them.
    pub(super) async fn wait_alerts(
        &mut self,
        what: &str,
        mut accept: impl FnMut(&Alerts) -> bool,
    ) -> Result<Alerts> {
        let (port, mut last) = (self.port.port(), String::new());
        let waited = wait_for(what, &mut self.process, async || {
            let alerts = alerts(port).await?;
            if accept(&alerts) {
                return Ok(alerts);
            }
            last = format!("{alerts:?}");
            Err(Error::malformed(what, "other alerts"))
        });
        let waited = waited.await;
        waited.map_err(|error| Error::malformed(last, error.to_string()))
    }
}

fn shorten(rules: &str) -> String {
    let lines = rules.lines().map(|line| match line.split_once("for: ") {
        Some((indent, _)) if indent.trim().is_empty() => format!("{indent}{HOLD}\n"),
        _ => format!("{line}\n"),
    });
    let replace = |rules: String, (long, short): &(&str, &str)| rules.replace(long, short);
    WINDOWS.iter().fold(lines.collect(), replace)
}

/// Fails while a rule has not been evaluated, or cannot be.
async fn alerts(port: u16) -> Result<Alerts> {
    let data = api(port, "rules").await?;
    let (mut alerts, mut not_firing) = (Alerts::default(), BTreeSet::new());
    for rule in list(&data, "groups").flat_map(|group| list(group, "rules")) {
        let text = |field: &str| rule.get(field).and_then(Value::as_str).unwrap_or_default();
        let name = text("name").to_owned();
        if text("health") != "ok" {
            return Err(Error::malformed(name, text("lastError")));
        }
        if text("state") != "inactive" {
            alerts.active.insert(name.clone());
        }
        if text("state") != "firing" {
            not_firing.insert(name);
        }
    }
    alerts.firing = &alerts.active - &not_firing;
    Ok(alerts)
}

fn list<'a>(value: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    value
        .get(field)
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
}

/// The `data` of an answer of the HTTP API.
async fn api(port: u16, path: &str) -> Result<Value> {
    let (_, body) = http::get(port, &format!("/api/v1/{path}")).await?;
    let answer: Value = serde_json::from_str(&body).unwrap_or_default();
    let data = answer.get("data").cloned();
    data.ok_or_else(|| Error::malformed("Prometheus", body))
}
