//! The archive of a cluster of real processes, and the check that it restores that cluster.

use std::{path::PathBuf, time::Duration};

use quoin_offline::archive::Catalog;
use quoin_proto::etcdserverpb::{HashKvRequest, maintenance_client::MaintenanceClient};
use quoin_tests::{
    binaries,
    cluster::{Cluster, channel},
    wait,
};
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

use crate::{Error, Result};

const ATTEMPT_MAX: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

type Attempt<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A temporary directory for `--archive`.
#[derive(Debug)]
pub(crate) struct ArchiveDirectory {
    folder: TempDir,
    url: String,
}

impl ArchiveDirectory {
    pub(crate) fn create() -> Result<Self> {
        let folder = tempfile::tempdir().map_err(Error::io("temporary folder"))?;
        let url = format!("file://{}", folder.path().display());
        Ok(Self { folder, url })
    }

    /// The members' flags. The retention is three base intervals.
    pub(crate) fn flags(&self, base_seconds: u64) -> [String; 4] {
        [
            format!("--archive={}", self.url),
            "--archive-interval=300ms".to_owned(),
            format!("--archive-base-interval={base_seconds}s"),
            format!("--archive-retention={}s", 3 * base_seconds),
        ]
    }

    /// Waits until the latest extract has the HashKV of the member at `member_url`, kills the
    /// members, and verifies the archive. The clients must have stopped.
    ///
    /// # Errors
    /// A check failed. The directory is then kept.
    pub(crate) async fn check(self, cluster: &mut Cluster, member_url: &str) -> Result<()> {
        let key = cluster.key_file().map(PathBuf::from);
        let checked = async {
            // `wait::until` would cancel the last attempt, and report no reason.
            let deadline = Instant::now() + wait::DEADLINE;
            let timeline = loop {
                match timeout(ATTEMPT_MAX, self.compare(member_url, key.as_ref())).await? {
                    Err(_) if Instant::now() < deadline => sleep(RETRY_PAUSE).await,
                    compared => break compared?,
                }
            };
            cluster.kill_all()?;
            quoinctl(&["archive", "verify", &self.url, &timeline], key.as_ref()).await
        };
        checked.await.map(drop).map_err(|error| {
            Error::malformed(
                format!("archive {}", self.folder.keep().display()),
                error.to_string(),
            )
        })
    }

    /// Returns the flag that names the furthest timeline: a quarantine begins another one.
    async fn compare(&self, member_url: &str, key: Option<&PathBuf>) -> Attempt<String> {
        let mut member = MaintenanceClient::new(channel(member_url)?);
        let hash = member
            .hash_kv(HashKvRequest { revision: 0 })
            .await?
            .into_inner();
        let catalogs = Catalog::read_all(&quoin_archive::storage::open(&self.url.parse()?)?)?;
        let catalog = catalogs
            .into_iter()
            .max_by_key(Catalog::end)
            .ok_or("no timeline")?;
        if catalog.end().revision < hash.hash_revision {
            return Err(format!("it ends at {:?}, before {hash:?}", catalog.end()).into());
        }
        let (timeline, work) = (
            format!("--timeline={}", catalog.timeline.id()),
            tempfile::tempdir()?,
        );
        let file = format!("{}/latest.db", work.path().display());
        quoinctl(
            &[
                "archive",
                "extract",
                &self.url,
                &file,
                "--to=latest",
                &timeline,
            ],
            key,
        )
        .await?;
        let found: Value =
            serde_json::from_str(&quoinctl(&["hashkv", &file, "-w=json"], key).await?)?;
        match found["hash"] == hash.hash {
            true => Ok(timeline),
            false => Err(format!("the extract has {found}, not {hash:?}").into()),
        }
    }
}

async fn quoinctl(arguments: &[&str], key: Option<&PathBuf>) -> Attempt<String> {
    let key = key.map(|path| format!("--encryption-key-file={}", path.display()));
    let mut command = tokio::process::Command::new(binaries::quoinctl()?);
    let output = command
        .args(arguments)
        .args(key)
        .kill_on_drop(true)
        .output()
        .await?;
    let [out, err] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    match output.status.success() {
        true => Ok(out.into_owned()),
        false => Err(format!("quoinctl {arguments:?} failed: {out}{err}").into()),
    }
}
