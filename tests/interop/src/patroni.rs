//! Patroni with two PostgreSQL nodes on a cluster of three, through the JSON gateway.
//!
//! The primary is killed twice: with all members up, and after the cluster's leader was killed.
//! Each time its lease must expire and the replica take over with every row. A node runs in
//! namespaces of its own: killing it kills Patroni and PostgreSQL at once, as a crash of its
//! machine would, and it runs as `nobody`, because PostgreSQL refuses to run as root.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use quoin_tests::{
    certificates::Authority,
    cluster::{Cluster, Options},
    http,
    ports::{self, Reservation},
    process::Process,
    wait,
};
use serde_json::{Value, json};

use super::programs::{self, Tell, find_folder, install_python, output, same, spawn, wait_for};
use crate::{Error, Result};

/// Patroni's user in the secured cluster; it may only use the keys below `NAMESPACE`.
const USER: &str = "patroni";
pub(crate) const PASSWORD: &str = "interop-only";
const NAMESPACE: &str = "/service/";

/// Where Debian installs each major version of PostgreSQL, outside `PATH`.
const DEBIAN_VERSIONS: &str = "/usr/lib/postgresql";

/// Runs the case. With `etcdctl`, which creates the user, Patroni uses TLS and a password.
///
/// # Errors
/// A program is missing, or a step fails.
pub async fn run(options: Options, etcdctl: Option<&Path>, tell: Tell<'_>) -> Result<()> {
    let (postgres, python) = (postgres()?, install_python("patroni", &[])?);
    let folder = tempfile::tempdir().map_err(Error::io("temporary folder"))?;
    let folder = folder.path();
    let mut cluster = Cluster::prepare(options)?;
    let store = match etcdctl {
        Some(etcdctl) => start_secured(&mut cluster, etcdctl, folder).await?,
        None => start_plain(&mut cluster).await?,
    };
    let node = |name| Node::prepare(name, folder, &python, &postgres, &store);
    let (a, b) = (node("a")?, node("b")?);

    let mut first = a.start_as("primary").await?;
    a.sql("create table rows (id int); insert into rows values (1)")?;
    let mut second = b.start_as("replica").await?;
    b.wait_rows(&mut second, "1").await?;
    tell("Patroni bootstrapped a primary and a replica");

    first.kill()?;
    b.wait_role(&mut second, "primary").await?;
    b.sql("insert into rows values (2)")?;
    b.wait_rows(&mut second, "1,2").await?;
    let mut first = a.start_as("replica").await?;
    a.wait_rows(&mut first, "1,2").await?;
    tell("the replica took over from the killed primary, which came back as a replica");

    cluster.kill(leader(&cluster).await?)?;
    leader(&cluster).await?;
    second.kill()?;
    a.wait_role(&mut first, "primary").await?;
    a.sql("insert into rows values (3)")?;
    a.wait_rows(&mut first, "1,2,3").await?;
    tell("a second failover, with the cluster's leader killed, kept every row");
    Ok(())
}

/// Waits for a running member that leads. Asks the metrics, which need no user.
async fn leader(cluster: &Cluster) -> Result<usize> {
    let found = wait::until("a leader", wait::DEADLINE, async || {
        for position in cluster.running() {
            let port = cluster.member(position)?.client_port;
            if http::metric(port, "etcd_server_is_leader").await? > 0.0 {
                return Ok(position);
            }
        }
        Err(Error::malformed("cluster", "no member leads"))
    });
    found.await
}

/// The folder with PostgreSQL's programs.
pub(crate) fn postgres() -> Result<PathBuf> {
    let versions = fs::read_dir(DEBIAN_VERSIONS)
        .into_iter()
        .flatten()
        .flatten();
    let folders = versions.map(|version| version.path().join("bin")).collect();
    find_folder(&["postgres", "initdb", "psql"], folders).ok_or_else(|| {
        let advice = "install it (Debian: postgresql), or add its bin folder to PATH";
        Error::malformed("PostgreSQL was not found", advice)
    })
}

/// Starts the members; returns the `etcd3` section of Patroni's configuration.
async fn start_plain(cluster: &mut Cluster) -> Result<Value> {
    cluster.start_all()?;
    cluster.wait_ready().await?;
    Ok(json!({"hosts": cluster.urls().join(",").replace("http://", "")}))
}

/// Like [`start_plain`], with TLS and authentication.
pub(crate) async fn start_secured(
    cluster: &mut Cluster,
    etcdctl: &Path,
    folder: &Path,
) -> Result<Value> {
    let store = secure(cluster, folder)?;
    start_plain(cluster).await?;
    for line in [
        &*format!("user add root:{PASSWORD}"),
        "user grant-role root root",
        &format!("user add {USER}:{PASSWORD}"),
        &format!("role add {USER}"),
        &format!("role grant-permission {USER} --prefix readwrite {NAMESPACE}"),
        &format!("user grant-role {USER} {USER}"),
        "auth enable",
    ] {
        let mut command = Command::new(etcdctl);
        programs::run(
            command
                .args(["--endpoints", &cluster.url(0)])
                .args(line.split(' ')),
        )?;
    }
    Ok(store)
}

/// Makes the members advertise a TLS port only, so Patroni never learns of the plain one that
/// the harness uses. Returns the `etcd3` section.
pub(crate) fn secure(cluster: &mut Cluster, folder: &Path) -> Result<Value> {
    let issued = Authority::new(folder, "ca").and_then(|authority| authority.member("member"));
    let issued = issued.map_err(Error::io("certificates"))?;
    let mut hosts = Vec::new();
    for (position, plain) in cluster.urls().iter().enumerate() {
        let host = format!("127.0.0.1:{}", ports::free()?);
        let flags = [
            &*format!("--listen-client-urls={plain},https://{host}"),
            &format!("--advertise-client-urls=https://{host}"),
            &format!("--cert-file={}", issued.certificate.display()),
            &format!("--key-file={}", issued.key.display()),
            "--bcrypt-cost=4",
        ];
        cluster.set_flags(position, &flags)?;
        hosts.push(host);
    }
    Ok(json!({
        "hosts": hosts,
        "protocol": "https",
        "cacert": issued.authority,
        "username": USER,
        "password": PASSWORD,
    }))
}

/// One Patroni with its PostgreSQL.
pub(crate) struct Node {
    name: &'static str,
    folder: PathBuf,
    patroni: PathBuf,
    /// Patroni's configuration, as JSON.
    pub(crate) file: PathBuf,
    psql: PathBuf,
    api: Reservation,
    database: Reservation,
}

impl Node {
    /// Writes the node's configuration; `store` is its `etcd3` section.
    pub(crate) fn prepare(
        name: &'static str,
        folder: &Path,
        python: &Path,
        postgres: &Path,
        store: &Value,
    ) -> Result<Self> {
        let (api, database) = (Reservation::new()?, Reservation::new()?);
        let address = |port: &Reservation| format!("127.0.0.1:{}", port.port());
        let configuration = json!({
            "scope": "interop",
            "namespace": NAMESPACE,
            "name": name,
            "etcd3": store,
            "restapi": {"listen": address(&api), "connect_address": address(&api)},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                // The shortest lease that Patroni accepts.
                "dcs": {"ttl": 20, "loop_wait": 2, "retry_timeout": 9},
                "initdb": ["no-sync", {"auth": "trust"}, {"locale": "C"}],
            },
            "postgresql": {
                "listen": address(&database),
                "connect_address": address(&database),
                "bin_dir": postgres,
                "data_dir": folder.join(name),
                "pgpass": folder.join(format!("{name}.pgpass")),
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "replicator"},
                },
                "use_pg_rewind": true,
                "basebackup": [{"checkpoint": "fast"}, "no-sync"],
                "parameters": {
                    "fsync": "off",
                    "shared_buffers": "16MB",
                    // A killed server leaves nothing outside its data directory.
                    "unix_socket_directories": folder,
                    "dynamic_shared_memory_type": "mmap",
                },
            },
        });
        let file = folder.join(format!("{name}.yml"));
        fs::write(&file, configuration.to_string()).map_err(Error::io("Patroni's file"))?;
        Ok(Self {
            name,
            folder: folder.to_owned(),
            patroni: python.join("patroni"),
            file,
            psql: postgres.join("psql"),
            api,
            database,
        })
    }

    /// Starts the node and waits until it has `role`.
    async fn start_as(&self, role: &str) -> Result<Process> {
        self.start_under(&[], role).await
    }

    /// The same, with the words of `supervisor` before Patroni's command line.
    pub(crate) async fn start_under(&self, supervisor: &[&str], role: &str) -> Result<Process> {
        let mut command = Command::new("unshare");
        command.args([
            "--map-user=65534",
            "--map-group=65534",
            "--pid",
            "--ipc",
            "--kill-child",
            "--mount-proc",
        ]);
        command.args(supervisor).arg(&self.patroni).arg(&self.file);
        let mut process = spawn(self.name, &command, &self.folder)?;
        self.wait_role(&mut process, role).await?;
        Ok(process)
    }

    /// Waits until Patroni's health check for `role` passes. A primary must also take writes,
    /// which it does a moment later.
    pub(crate) async fn wait_role(&self, process: &mut Process, role: &str) -> Result<()> {
        let what = format!("node {} to be the {role}", self.name);
        let has_role = async || {
            let (status, body) = http::get(self.api.port(), &format!("/{role}")).await?;
            same(&body, 200, status)?;
            let is_replica = self.sql("select pg_is_in_recovery()")? == "t";
            same("in recovery", role == "replica", is_replica)
        };
        wait_for(&what, process, has_role).await
    }

    async fn wait_rows(&self, process: &mut Process, rows: &str) -> Result<()> {
        let query = "select string_agg(id::text, ',' order by id) from rows";
        let has_rows = async || same("rows", rows, &self.sql(query)?);
        wait_for(&format!("rows on node {}", self.name), process, has_rows).await
    }

    pub(crate) fn sql(&self, statement: &str) -> Result<String> {
        let mut psql = Command::new(&self.psql);
        psql.args([
            "--no-psqlrc",
            "--tuples-only",
            "--no-align",
            "--username=postgres",
        ]);
        psql.args([
            "--host=127.0.0.1",
            "--port",
            &self.database.port().to_string(),
        ]);
        output(psql.args(["--command", statement]))
    }
}
