//! `timeline.json`: the span that a timeline is known to cover.
//!
//! A listing cannot show that the first or last objects are missing; the head can. A deposed
//! leader may put an older version back, which the leader corrects in its next round.

use quoin_store::mvcc::change_set::Position;
use quoin_store::mvcc::lineage::{Lineage, Point};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The version of a timeline's layout. Without epochs it is 1, which 0.5.0 to 0.7.1 read.
const FORMAT: u64 = 2;

/// The content of `timeline.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The cluster that writes the timeline.
    pub cluster_id: u64,
    /// That cluster's revision when it began the timeline.
    pub first_revision: i64,
    /// The oldest base that has not expired; `None` before the first base.
    pub start: Option<Position>,
    /// Objects up to here were uploaded; `None` before the first base.
    pub end: Option<Position>,
    /// The history of the leader that wrote the head; `None` until an upgrade is finalized.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Lineage>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u64,
    head: Head,
    checksum: String,
}

#[derive(Deserialize)]
struct Version {
    format: u64,
}

impl Head {
    /// The end of the timeline in its writer's history.
    pub fn point(&self) -> Option<Point> {
        Some(Point {
            epoch: self.lineage.as_ref()?.last()?.id,
            position: self.end.unwrap_or_default(),
        })
    }

    pub(crate) fn encode(&self, timeline: &str) -> impl Serialize {
        Stored {
            format: if self.lineage.is_some() { FORMAT } else { 1 },
            head: self.clone(),
            checksum: self.checksum(timeline),
        }
    }

    /// `Ok(None)` if the bytes are damaged, and the format as the error if it is a later one.
    pub(crate) fn decode(timeline: &str, bytes: &[u8]) -> Result<Option<Self>, u64> {
        match serde_json::from_slice(bytes) {
            Ok(Version { format: 1..=FORMAT }) => {}
            Ok(Version { format }) if format > FORMAT => return Err(format),
            _ => return Ok(None),
        }
        let stored = serde_json::from_slice::<Stored>(bytes).ok();
        let whole = stored.filter(|stored| stored.checksum == stored.head.checksum(timeline));
        Ok(whole.map(|stored| stored.head))
    }

    fn checksum(&self, timeline: &str) -> String {
        let mut text = format!("{timeline} {} {}", self.cluster_id, self.first_revision);
        for position in [self.start, self.end].map(Option::unwrap_or_default) {
            text += &format!(" {}.{}", position.revision, position.index);
        }
        if let Some(lineage) = &self.lineage {
            text += &format!(" {}", serde_json::to_string(lineage).unwrap_or_default());
        }
        format!("{:016x}", xxh3_64(text.as_bytes()))
    }
}
