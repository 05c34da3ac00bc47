//! Data goes from each release of etcd to Quoin and back to that release.
//!
//! Quoin adopts the etcd's directory, takes writes, and begins a compaction that it does not
//! finish. An export from the running member is restored into three etcds, and one from its
//! directory into one, which Quoin then adopts again. Each restored cluster takes writes and is
//! killed and restarted. Keys, history, leases, users and roles are compared after every step.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use quoin_tests::{
    binaries,
    cluster::{Cluster, Options},
    wait,
};

use super::{
    REVISIONS_COMPARED,
    facts::{self, Access, Facts},
    fill,
    tools::{self, Tools},
};
use crate::{
    Error, Result,
    programs::{Tell, output, same},
};

/// The minor releases that Quoin supports as a source.
pub const RELEASES: [&str; 4] = ["3.4", "3.5", "3.6", "3.7"];

/// The releases on which a case runs.
#[derive(Clone, Copy, Debug)]
pub struct Releases<'a> {
    /// Some of [`RELEASES`].
    pub minors: &'a [String],
    /// These are searched for their programs, and then the folders of `PATH`.
    pub folders: &'a [PathBuf],
}

/// Runs the case.
///
/// # Errors
/// A release is not found, a tool fails, or something differs.
pub async fn run(releases: Releases<'_>, tell: Tell<'_>) -> Result<()> {
    for_each(releases, tell, Release::there_and_back).await
}

/// Runs `case` on each release, and prints the summary that it returns.
pub(crate) async fn for_each(
    Releases { minors, folders }: Releases<'_>,
    tell: Tell<'_>,
    case: impl AsyncFn(&Release) -> Result<String>,
) -> Result<()> {
    let path = env::var_os("PATH").unwrap_or_default();
    let folders = folders.iter().cloned().chain(env::split_paths(&path));
    let mut found: Vec<_> = folders.filter_map(Release::in_folder).collect();
    for pair in RELEASES.windows(2) {
        let [older, newer] =
            [0, 1].map(|at| found.iter().position(|it| it.version.starts_with(pair[at])));
        if let Some((older, newer)) = older.zip(newer) {
            found[newer].previous = Some(found[older].etcd.clone());
        }
    }
    let mut problems = Vec::new();
    for minor in minors {
        let prefix = format!("{minor}.");
        let Some(release) = found.iter().find(|it| it.version.starts_with(&prefix)) else {
            problems.push(format!(
                "etcd {minor} is not in PATH; name its folder with --etcd-release"
            ));
            continue;
        };
        match case(release).await {
            Ok(summary) => tell(&format!("etcd {}: {summary}", release.version)),
            Err(error) => problems.push(format!("etcd {}: {error}", release.version)),
        }
    }
    match problems.is_empty() {
        true => Ok(()),
        false => Err(Error::malformed("releases", problems.join("\n"))),
    }
}

/// The programs of one release.
pub(crate) struct Release {
    pub(crate) version: String,
    etcd: PathBuf,
    /// The etcd of the minor release before, if that was found too.
    pub(crate) previous: Option<PathBuf>,
    pub(crate) tools: Tools,
}

/// What every member must show.
struct Expected {
    facts: Facts,
    users: String,
}

impl Release {
    fn in_folder(folder: PathBuf) -> Option<Self> {
        let (etcd, etcdctl) = (folder.join("etcd"), folder.join("etcdctl"));
        let text = output(Command::new(&etcd).arg("--version")).ok()?;
        let version = text.lines().next()?.strip_prefix("etcd Version: ")?;
        // 3.4 restores with etcdctl.
        let etcdutl = Some(folder.join("etcdutl")).filter(|path| path.exists());
        Some(Self {
            version: version.to_owned(),
            tools: Tools::new(&etcdctl, etcdutl.as_ref().unwrap_or(&etcdctl)).ok()?,
            etcd,
            previous: None,
        })
    }

    async fn there_and_back(&self) -> Result<String> {
        let folder = tempfile::tempdir().map_err(Error::io("temporary folder"))?;
        let (online, offline) = (folder.path().join("online"), folder.path().join("offline"));
        let mut cluster = Cluster::start(self.options(1)).await?;
        fill::short_history(&Access::open(&cluster, 0)?).await?;
        fill::users(&self.tools, &cluster.urls())?;
        let original = self.observe(&cluster).await?;
        adopt(&mut cluster).await?;
        self.check(&cluster, &original, "adopted").await?;

        let access = as_root(&cluster, 0).await?;
        fill::more(&access).await?;
        fill::begin_compaction(&access).await?;
        let expected = self.observe(&cluster).await?;
        let endpoints = format!("--endpoints={}", cluster.url(0));
        let user = format!("--user=root:{}", fill::ROOT_PASSWORD);
        self.export(&online, &[&endpoints, &user])?;
        let log = cluster.process(0)?.output();
        // The start has repeated etcd's last compaction, and logged that.
        let (_, revision) = access.revisions().await?;
        let line = format!(r#""finished scheduled compaction","compact_revision":{revision},"#);
        let is_finished = log.contains(&line);
        same("the compaction has finished", false, is_finished)?;
        cluster.kill_all()?;
        let data = format!("--data-dir={}", cluster.member(0)?.data.display());
        self.export(&offline, &[&data])?;

        self.restore(&online, 3, &expected).await?;
        let (mut single, last) = self.restore(&offline, 1, &expected).await?;
        adopt(&mut single).await?;
        self.check(&single, &last, "adopted again").await?;
        Ok(format!("{}, there and back", expected.facts.summary()))
    }

    pub(crate) fn options(&self, members_count: usize) -> Options {
        Options::new(members_count).binary(Some(self.etcd.clone()))
    }

    fn export(&self, file: &Path, source: &[&str]) -> Result<()> {
        let target = format!("--to-etcd={}", file.display());
        let line = [&["export", &target], source].concat();
        self.tools.quoinctl(&line).map(drop)
    }

    /// Restores `file`, writes, and restarts; returns the cluster and what it then holds.
    async fn restore(
        &self,
        file: &Path,
        members_count: usize,
        expected: &Expected,
    ) -> Result<(Cluster, Expected)> {
        let mut cluster = Cluster::prepare(self.options(members_count))?;
        let file = file.display().to_string();
        for member in 0..members_count {
            let flags = cluster.founding_flags(member)?;
            let mut line = vec!["snapshot", "restore", &file];
            line.extend(flags.iter().map(String::as_str));
            self.tools.utl(&line)?;
        }
        cluster.start_all()?;
        self.check(&cluster, expected, "restored").await?;
        self.wait_own_version(&cluster).await?;
        fill::more(&as_root(&cluster, 0).await?).await?;
        let written = self.observe(&cluster).await?;
        let revision = expected.facts.revision + fill::MORE_REVISIONS;
        same("revision after writes", revision, written.facts.revision)?;
        cluster.kill_all()?;
        cluster.start_all()?;
        self.check(&cluster, &written, "restarted").await?;
        Ok((cluster, written))
    }

    /// Waits until the restored cluster has stored its own version, which a restart then reads.
    async fn wait_own_version(&self, cluster: &Cluster) -> Result<()> {
        let (minor, _) = self.version.rsplit_once('.').unwrap_or_default();
        let port = cluster.member(0)?.client_port;
        wait::until("the cluster's version", wait::DEADLINE, async || {
            let (_, text) = quoin_tests::http::get(port, "/version").await?;
            let has = |name| text.contains(&format!("\"{name}\":\"{minor}.0\""));
            let is_set = has("etcdcluster") && (has("storage") || !text.contains("storage"));
            same(&text, true, is_set)
        })
        .await
    }

    async fn observe(&self, cluster: &Cluster) -> Result<Expected> {
        let access = as_root(cluster, 0).await?;
        let revisions = facts::spread(&access, REVISIONS_COMPARED).await?;
        Ok(Expected {
            facts: Facts::take(&access, &revisions).await?,
            users: self.tools.users_and_roles(&[cluster.url(0)])?,
        })
    }

    async fn check(&self, cluster: &Cluster, expected: &Expected, step: &str) -> Result<()> {
        for member in 0..cluster.members_count() {
            let whose = format!("{step}, member {member} of {}", cluster.members_count());
            let access = as_root(cluster, member).await?;
            facts::wait_revision(&access, expected.facts.revision).await?;
            let found = Facts::take(&access, &expected.facts.revisions()).await?;
            expected.facts.compare(&found, &whose)?;
            let users = self.tools.users_and_roles(&[cluster.url(member)])?;
            tools::same(&whose, &expected.users, &users)?;
        }
        fill::check_auth(cluster).await
    }
}

/// Replaces a single etcd by Quoin, which pauses a compaction after its first key.
async fn adopt(cluster: &mut Cluster) -> Result<()> {
    cluster.terminate(0).await?;
    cluster.set_binary(binaries::quoin()?);
    let flags = [
        "--adopt-etcd-data",
        "--experimental-compaction-batch-limit=1",
        "--experimental-compaction-sleep-interval=1h",
    ];
    cluster.set_flags(0, &flags)?;
    cluster.start_all()?;
    let ready = "ready to serve client requests";
    let process = cluster.process(0)?;
    process.wait_output(ready, wait::DEADLINE).await.map(drop)
}

pub(crate) async fn as_root(cluster: &Cluster, member: usize) -> Result<Access> {
    let access = Access::open(cluster, member)?;
    access.sign_in("root", fill::ROOT_PASSWORD).await
}
