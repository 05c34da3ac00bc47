//! Downloads a member's snapshot and checks its hash.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use futures_util::future::{OptionFuture, join_all};
use quoin_base::atomic_file;
use quoin_client::proto::etcdserverpb::{StatusRequest, StatusResponse};
use quoin_client::proto::quoinapipb::{MovePhase, MoveStatusRequest, MoveStatusResponse};
use quoin_client::{Client, Error, ServerErrorKind};
use quoin_offline::{BackupWriter, KeyFile, Unfinished};
use serde_json::json;
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_CONNECTION, STATUS_INTERRUPTED, describe, is_outage};
use crate::files::part::{create, file, rename};
use crate::files::{series::Series, uncached::Uncached};
use crate::flags::Flags;
use crate::output::{duration, size};
use crate::progress::{Progress, Unit};
use crate::{log, stream_target};

/// Length of the SHA-256 at the end of the file.
const HASH_BYTES: usize = 32;

/// Bytes of one write to the file.
const BUFFER_BYTES: usize = 256 << 10;

/// What is known of a snapshot that was saved.
pub(crate) struct Saved {
    /// As the server names it.
    pub(crate) version: String,
    /// The member did not confirm that it has all of its cluster's acknowledged writes.
    pub(crate) may_be_stale: bool,
}

pub(crate) async fn save(
    flags: Flags<'_>,
    path: &str,
    series_file: Option<&str>,
    key: Option<KeyFile>,
) -> Result<Saved, Failure> {
    connect::printer(flags)?;
    let client = connect::client(flags, Patience::Endless).await;
    let client = client.map_err(|failure| match failure.status {
        STATUS_CONNECTION => failure.with_status(STATUS_INTERRUPTED),
        _ => failure,
    })?;
    let client = match flags.is_given("endpoints") {
        true => client,
        false => freshest_member(flags, client).await?,
    };
    let endpoints: Vec<&str> = client.endpoints().collect();
    let [endpoint] = &endpoints[..] else {
        let text = format!(
            "snapshot must be requested to one selected node, not multiple [{}]",
            endpoints.join(" ")
        );
        return Err(Failure::new(STATUS_INTERRUPTED, text));
    };
    let path = Path::new(path);
    if stream_target::is_stream(path) {
        if series_file.is_some() {
            crate::complain("Warning: a snapshot that is not saved to a file has no series");
        }
        let out = stream_target::open(path).map_err(|error| file(path, &error))?;
        let may_be_stale = !confirm_current(flags, &client).await?;
        let version = download(&client, endpoint, path, &out, key).await?;
        return Ok(Saved {
            version,
            may_be_stale,
        });
    }
    let part = PathBuf::from(format!("{}.part", path.display()));
    // Open until the end, which keeps others from the temporary name.
    let out = create(&part).map_err(|error| file(&part, &error))?;
    let unfinished = Unfinished::new(&part);
    let name = json!(part.display().to_string());
    log::json("created temporary db file", &[("path", name)]);
    let may_be_stale = !confirm_current(flags, &client).await?;
    let limit = flags.global_duration("command-timeout")?;
    let series = series_file.map(|earlier| Series::begin(&client, Path::new(earlier), limit));
    let series = OptionFuture::from(series).await;
    let version = download(&client, endpoint, &part, &out, key).await?;
    let label = Path::new(".").join(path).with_added_extension("series");
    if label.exists() {
        // It describes the file that is about to be replaced.
        atomic_file::remove(&label).map_err(|error| file(&label, &error))?;
    }
    rename(unfinished, path).map_err(|error| file(path, &error))?;
    if let Some(series) = series {
        match OptionFuture::from(series.map(|it| it.confirm(&client, limit)))
            .await
            .flatten()
        {
            Some(series) => series.write(&label).map_err(|error| file(&label, &error))?,
            None => crate::complain(
                "Warning: the cluster does not confirm its history, so the snapshot has no series",
            ),
        }
    }
    log::json("saved", &[("path", json!(path.display().to_string()))]);
    Ok(Saved {
        version,
        may_be_stale,
    })
}

/// Whether the member is known to have every write that was acknowledged before; warns if not. It
/// serves its snapshot also when it lags, is cut off, or its cluster has lost its role.
async fn confirm_current(flags: Flags<'_>, client: &Client) -> Result<bool, Failure> {
    // This waits for a member that is down, as the download would.
    let status = client.status(StatusRequest {}).await;
    let limit = flags.global_duration("command-timeout")?;
    // etcd does not know this call.
    let moving = timeout(limit, client.move_status(MoveStatusRequest {})).await;
    let is_etcd = !matches!(moving, Ok(Ok(_)));
    if matches!(&moving, Ok(Ok(status)) if status.phase() == MovePhase::Seeding) {
        crate::complain(
            "Waiting until this cluster has copied its source; `quoinctl move status` shows why it \
             has not",
        );
    }
    let problem = if status.is_ok_and(|it| has_corrupt_alarm(&it, is_etcd)) {
        match is_etcd {
            true => "the member has the alarm CORRUPT, which is also the fence of a migrated etcd",
            false => "the member has the alarm CORRUPT, and may be the wrong side of a tie",
        }
    } else if matches!(moving, Ok(Ok(status)) if may_lag(&status)) {
        "another cluster takes the writes (see `quoinctl move status`)"
    } else {
        match timeout(limit, client.get("health")).await {
            Ok(Ok(_)) => return Ok(true),
            // The download is refused too, and says why.
            Ok(Err(error)) if error.server_kind() == Some(ServerErrorKind::PermissionDenied) => {
                return Ok(false);
            }
            _ => "the member answers no linearizable read (see `quoinctl status`)",
        }
    };
    crate::complain(&format!(
        "Warning: {problem}, so the snapshot may lack some writes"
    ));
    Ok(false)
}

fn is_fenced(status: &StatusResponse) -> bool {
    has_corrupt_alarm(status, true)
}

/// In Quoin, an alarm with a member's id is that member's quarantine, which a read there shows. One
/// without says that no majority agrees on the state.
fn has_corrupt_alarm(status: &StatusResponse, counts_members: bool) -> bool {
    let mut alarms = status
        .errors
        .iter()
        .filter(|it| it.contains("alarm:CORRUPT"));
    alarms.any(|it| counts_members || !it.contains("memberID:"))
}

/// Of several endpoints from `ETCDCTL_ENDPOINTS` or DNS, which name a cluster for every verb, the
/// leader, else the member that has applied most. They may name both sides of a move, whose terms
/// do not compare. A side that takes writes comes first, and then the one with the later revision.
async fn freshest_member(flags: Flags<'_>, client: Client) -> Result<Client, Failure> {
    if client.endpoints().count() < 2 {
        return Ok(client);
    }
    let limit = flags.global_duration("dial-timeout")?;
    let ask = async |endpoint: &str| {
        let member = client.with_endpoints([endpoint]).ok()?;
        let status = timeout(limit, member.status(StatusRequest {}));
        let status = status.await.ok()?.ok().filter(|it| !it.is_learner)?;
        let moving = timeout(limit, member.move_status(MoveStatusRequest {}));
        let is_current = status.leader != 0
            && moving.await.is_ok_and(|moving| match moving {
                Ok(moving) => !may_lag(&moving),
                // etcd and earlier releases do not have the call.
                Err(error) => !is_outage(&error) && !is_fenced(&status),
            });
        Some((member.clone(), status.header?, status, is_current))
    };
    let answers = join_all(client.endpoints().map(&ask)).await;
    let answers = answers.iter().flatten();
    let freshest = answers
        .clone()
        .max_by_key(|(_, header, status, is_current)| {
            let side = answers
                .clone()
                .filter(|it| it.1.cluster_id == header.cluster_id);
            (
                *is_current,
                side.map(|it| it.1.revision).max(),
                status.leader != 0,
                status.raft_term,
                header.member_id == status.leader,
                status.raft_applied_index,
            )
        });
    let Some((member, ..)) = freshest else {
        let text = "no voting member answers; `quoinctl endpoint health` says why";
        return Err(Failure::new(STATUS_INTERRUPTED, text));
    };
    Ok(member.clone())
}

/// Whether another cluster takes the writes, or may.
fn may_lag(status: &MoveStatusResponse) -> bool {
    !matches!(
        status.phase(),
        MovePhase::None | MovePhase::Open | MovePhase::Returning
    )
}

/// Answers the version that the server names.
async fn download(
    client: &Client,
    endpoint: &str,
    part: &Path,
    target: &File,
    key: Option<KeyFile>,
) -> Result<String, Failure> {
    let started = Instant::now();
    let mut snapshot = client.snapshot().await.map_err(stream)?;
    log::json("opened snapshot stream; downloading", &[]);
    log::json("fetching snapshot", &[("endpoint", json!(endpoint))]);
    let out = BufWriter::with_capacity(BUFFER_BYTES, Uncached::new(target));
    let mut out = BackupWriter::new(out, key.as_ref()).map_err(|error| file(part, &error))?;
    let mut version = String::new();
    let mut written = Written::default();
    let progress = Progress::start("saving");
    while let Some(piece) = snapshot.next().await.map_err(stream)? {
        out.write_all(&piece.blob)
            .map_err(|error| file(part, &error))?;
        written.note(&piece.blob);
        progress.set(
            written.bytes,
            written.bytes.saturating_add(piece.remaining_bytes),
            Unit::Bytes,
        );
        version = piece.version;
    }
    drop(progress);
    log::json("completed snapshot read; closing", &[]);
    written.verify()?;
    let synced = out
        .finish()
        .and_then(|()| match target.metadata()?.is_file() {
            true => target.sync_all(),
            false => Ok(()),
        });
    synced.map_err(|error| file(part, &error))?;
    log::json(
        "fetched snapshot",
        &[
            ("endpoint", json!(endpoint)),
            ("size", json!(size(written.bytes))),
            ("took", json!(duration(started.elapsed()))),
            ("etcd-version", json!(version)),
        ],
    );
    Ok(version)
}

/// What was written, and the last bytes of it, which may be the hash.
#[derive(Default)]
struct Written {
    bytes: u64,
    hasher: Sha256,
    tail: Vec<u8>,
}

impl Written {
    fn note(&mut self, piece: &[u8]) {
        self.bytes += piece.len() as u64;
        self.tail.extend_from_slice(piece);
        let settled = self.tail.len().saturating_sub(HASH_BYTES);
        self.hasher.update(&self.tail[..settled]);
        self.tail.drain(..settled);
    }

    /// Pages of 512 bytes and a SHA-256 of them.
    fn verify(&self) -> Result<(), Failure> {
        let text = if self.bytes % 512 != HASH_BYTES as u64 {
            format!("sha256 checksum not found [bytes: {}]", self.bytes)
        } else {
            let found = self.hasher.clone().finalize();
            if found[..] == self.tail[..] {
                return Ok(());
            }
            let (expected, found) = (&self.tail, &found[..]);
            format!("expected sha256 {expected:?}, got {found:?}: take the snapshot again")
        };
        Err(Failure::new(STATUS_INTERRUPTED, text))
    }
}

fn stream(error: Error) -> Failure {
    let text = match &error {
        Error::Server(server) => crate::failure::status_text(server.code, &server.message),
        other => describe(other),
    };
    Failure::new(STATUS_INTERRUPTED, text).because(&error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_with_its_own_hash_is_whole() {
        let pages = vec![7; 1024];
        let hash = Sha256::digest(&pages);
        let whole = [&pages[..], &hash].concat();
        let written = |bytes: &[u8], piece| {
            let mut written = Written::default();
            bytes.chunks(piece).for_each(|piece| written.note(piece));
            written.verify().map_err(|failure| failure.text)
        };
        for piece in [1, 31, 33, 512, 4096] {
            assert_eq!(written(&whole, piece), Ok(()));
        }
        let mut changed = whole.clone();
        changed[5] ^= 1;
        assert!(written(&changed, 100).is_err_and(|text| text.starts_with("expected sha256")));
        let text = "sha256 checksum not found [bytes: 1024]";
        assert_eq!(written(&pages, 100), Err(text.to_owned()));
    }

    #[test]
    fn a_file_is_written_by_one_program_at_a_time() {
        let name = format!("quoinctl-{}.part", std::process::id());
        let path = std::env::temp_dir().join(name);
        let mut first = create(&path).unwrap();
        first.write_all(b"half").unwrap();
        assert!(create(&path).is_err());
        assert_eq!(std::fs::read(&path).unwrap(), b"half");
        // Closing is not enough while a child of another test has the descriptor before its exec.
        first.unlock().unwrap();
        // What a killed program left is no hindrance.
        assert_eq!(create(&path).unwrap().metadata().unwrap().len(), 0);
        std::fs::remove_file(&path).unwrap();
    }
}
