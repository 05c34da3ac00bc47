//! `snapshot save --series-file`: tells whether a snapshot continues the history of an earlier one.
//!
//! A job that keeps the newest few would otherwise replace good snapshots by those of a cluster
//! that has started empty. Snapshots of one series have one history (docs/backup.md).

use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read};
use std::{fs::File, path::Path, time::Duration};

use quoin_base::atomic_file;
use quoin_client::Client;
use quoin_client::proto::quoinapipb::{HistoryPoint, Relation};

const FILE_BYTES_MAX: u64 = 256;

/// A series, and a point at or after its newest snapshot.
#[derive(Clone, Copy)]
pub(super) struct Series {
    id: u64,
    point: HistoryPoint,
}

impl Series {
    /// Before the download: the series in the file `earlier` if the cluster continues that, and
    /// otherwise a new one. `None` if the cluster does not name its history.
    pub(super) async fn begin(client: &Client, earlier: &Path, limit: Duration) -> Option<Self> {
        let earlier = Self::read(earlier);
        let (relation, point) = locate(client, earlier.map(|it| it.point), limit).await?;
        let continued = earlier.filter(|_| relation == Relation::Ancestor);
        let id = continued.map_or_else(|| RandomState::new().hash_one(()), |it| it.id);
        point.map(|point| Self { id, point })
    }

    /// After the download. `None` if another history has taken the endpoint over meanwhile.
    pub(super) async fn confirm(self, client: &Client, limit: Duration) -> Option<Self> {
        let (relation, point) = locate(client, Some(self.point), limit).await?;
        let point = point.filter(|_| relation == Relation::Ancestor)?;
        Some(Self { point, ..self })
    }

    pub(super) fn write(self, path: &Path) -> io::Result<()> {
        let HistoryPoint {
            term,
            nonce,
            revision,
            index,
        } = self.point;
        let line = format!("{:016x} {term}.{nonce}.{revision}.{index}\n", self.id);
        atomic_file::write(path, line.as_bytes())
    }

    fn read(path: &Path) -> Option<Self> {
        let line = io::read_to_string(File::open(path).ok()?.take(FILE_BYTES_MAX)).ok()?;
        let (id, point) = line.strip_suffix('\n')?.split_once(' ')?;
        // The index covers leases and users. Releases before 0.12.18 neither write nor read it.
        let index = point.split('.').nth(3).map_or(Ok(0), str::parse).ok()?;
        let point = quoin_client::proto::parse_point(point)?;
        Some(Self {
            id: u64::from_str_radix(id, 16).ok()?,
            point: HistoryPoint { index, ..point },
        })
    }
}

/// A member without a quorum never answers this, but its snapshot may be the last one to be had.
async fn locate(
    client: &Client,
    point: Option<HistoryPoint>,
    limit: Duration,
) -> Option<(Relation, Option<HistoryPoint>)> {
    tokio::time::timeout(limit, client.locate(point))
        .await
        .ok()?
        .ok()
}
