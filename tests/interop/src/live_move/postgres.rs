//! A Patroni pair runs through a move and back, with TLS and a user, while PostgreSQL takes rows.
//!
//! Patroni reads its store's addresses only at its start, and stops PostgreSQL with itself unless
//! the pair is paused. So it changes over by a pause, a restart of each Patroni, and a resume.
//! Failover is enabled during the cut and the return.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use quoin_tests::{
    binaries,
    cluster::{Cluster, Options},
    moving,
    process::Process,
};
use serde_json::Value;

use super::{
    operator::{Operator, in_folder, prepare},
    writer::Writer,
};
use crate::{
    Error, Result,
    patroni::{self, Node, PASSWORD},
    programs::{self, Tell, install_python, same, wait_for},
};

/// Restarts Patroni when the file `CONFIGURATION.restart` appears, and removes the file once the
/// old process has ended. Like Patroni's systemd unit, it signals no process of PostgreSQL.
const SUPERVISOR: &str = r#"while :; do
"$0" "$1" & until [ -e "$1.restart" ]; do sleep 0.5; done
kill $!; wait $!; rm "$1.restart"; done"#;

/// Each phase outlasts the leader's lease of 20 s.
const PHASE: Duration = Duration::from_secs(25);

const ROLES: [&str; 2] = ["primary", "replica"];

/// Runs the case on three members of `etcd`.
///
/// # Errors
/// A program is missing, or a step fails.
pub async fn run(etcd: &Path, etcdctl: &Path, tell: Tell<'_>) -> Result<()> {
    in_folder(async |folder| there_and_back(folder, etcd, etcdctl, tell).await).await
}

async fn there_and_back(folder: &Path, etcd: &Path, etcdctl: &Path, tell: Tell<'_>) -> Result<()> {
    let mut etcd = prepare(Options::new(3).binary(Some(etcd.to_owned())), folder)?;
    let on_etcd = patroni::start_secured(&mut etcd, etcdctl, &folder.join("etcd")).await?;
    let mut pair = Pair::start(folder, &on_etcd).await?;
    let primary = Arc::clone(&pair.nodes[0].0);
    primary.sql("create table rows (id int primary key)")?;
    let mut writer = Writer::spawn(move |id| {
        primary
            .sql(&format!("insert into rows values ({id})"))
            .map(drop)
    });
    let tenure = pair.tenure(&operator_of(&etcd)?)?;

    let options = moving::following(Options::new(3), &etcd.urls()).flags(["--follow-user=root"]);
    let mut quoin = prepare(options.variable("ETCD_FOLLOW_PASSWORD", PASSWORD), folder)?;
    let on_quoin = patroni::secure(&mut quoin, &folder.join("quoin"))?;
    quoin.start_all()?;
    let operator = operator_of(&quoin)?;
    operator.wait_following().await?;
    operator.expect_clients()?;
    tell("Quoin follows etcd, and the rehearsal finds Patroni there");

    pair.change_over(&on_quoin).await?;
    tell("both Patronis have changed over to Quoin");
    let complaints = pair.complaints();
    for verb in ["move cut --yes", "move back --yes"] {
        operator.show(verb, tell)?;
        let count = writer.write_for(PHASE)?;
        same("the primary's tenure", &tenure, &pair.tenure(&operator)?)?;
        same(
            "Patroni's warnings and errors",
            &complaints,
            &pair.complaints(),
        )?;
        tell(&format!(
            "no failover, and no complaint of Patroni, after {count} rows"
        ));
    }

    pair.change_over(&on_etcd).await?;
    operator.show("move abort", tell)?;
    quoin.kill_all()?;
    writer.write_for(PHASE)?;
    let count = writer.stop()?.to_string();
    same(
        "the primary's tenure",
        tenure,
        pair.tenure(&operator_of(&etcd)?)?,
    )?;
    for (node, process) in &mut pair.nodes {
        let has_rows = async || same("rows", &count, &node.sql("select count(*) from rows")?);
        wait_for("all rows", process, has_rows).await?;
    }
    tell(&format!(
        "Quoin is stopped; the same primary runs on etcd, and none of {count} inserts failed"
    ));
    Ok(())
}

fn operator_of(cluster: &Cluster) -> Result<Operator> {
    Ok(Operator {
        quoinctl: binaries::quoinctl()?,
        flags: vec![
            format!("--endpoints={}", cluster.urls().join(",")),
            format!("--user=root:{PASSWORD}"),
        ],
    })
}

struct Pair {
    /// In the order of `ROLES`, each with its supervisor.
    nodes: Vec<(Arc<Node>, Process)>,
    patronictl: PathBuf,
}

impl Pair {
    async fn start(folder: &Path, store: &Value) -> Result<Self> {
        let (postgres, python) = (patroni::postgres()?, install_python("patroni", &[])?);
        let mut nodes = Vec::new();
        for (name, role) in ["a", "b"].into_iter().zip(ROLES) {
            let node = Node::prepare(name, folder, &python, &postgres, store)?;
            let process = node.start_under(&["sh", "-c", SUPERVISOR], role).await?;
            nodes.push((Arc::new(node), process));
        }
        Ok(Self {
            nodes,
            patronictl: python.join("patronictl"),
        })
    }

    /// Gives each node the `etcd3` section `store`, the replica first.
    async fn change_over(&mut self, store: &Value) -> Result<()> {
        self.control("pause")?;
        for ((node, process), role) in self.nodes.iter_mut().zip(ROLES).rev() {
            set_store(&node.file, store).map_err(Error::io("Patroni's file"))?;
            let request = node.file.with_extension("yml.restart");
            fs::write(&request, "").map_err(Error::io("restart request"))?;
            let has_ended = async || same("restart pending", false, request.exists());
            wait_for("Patroni to stop", process, has_ended).await?;
            node.wait_role(process, role).await?;
        }
        self.control("resume")
    }

    fn control(&self, verb: &str) -> Result<()> {
        let mut command = Command::new(&self.patronictl);
        programs::run(
            command
                .arg("-c")
                .arg(&self.nodes[0].0.file)
                .args([verb, "--wait"]),
        )
    }

    /// What a lost leader key, a restart of PostgreSQL or a failover would change.
    fn tenure(&self, store: &Operator) -> Result<Vec<String>> {
        let key = store.run("get /service/interop/leader --write-out=fields")?;
        let is_lasting = |line: &&str| line.contains("CreateRevision") || line.contains("Value");
        let mut facts: Vec<_> = key.lines().filter(is_lasting).map(str::to_owned).collect();
        same(
            &format!("fields of the leader key in {key}"),
            2,
            facts.len(),
        )?;
        for (node, _) in &self.nodes {
            facts.push(node.sql("select pg_is_in_recovery(), pg_postmaster_start_time()")?);
        }
        Ok(facts)
    }

    fn complaints(&self) -> Vec<String> {
        let logs: String = self
            .nodes
            .iter()
            .map(|(_, process)| process.output())
            .collect();
        let is_complaint = |line: &&str| line.contains(" ERROR: ") || line.contains(" WARNING: ");
        // A loaded machine causes this warning.
        let lines = logs
            .lines()
            .filter(|line| !line.contains("Loop time exceeded"));
        lines.filter(is_complaint).map(str::to_owned).collect()
    }
}

fn set_store(file: &Path, store: &Value) -> std::io::Result<()> {
    let mut configuration: Value = serde_json::from_slice(&fs::read(file)?)?;
    configuration["etcd3"] = store.clone();
    fs::write(file, configuration.to_string())
}
