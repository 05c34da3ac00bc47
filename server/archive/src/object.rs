//! Bases and segments as their names describe them, so that a listing is the catalogue.

use chrono::{DateTime, NaiveDateTime};
use quoin_store::mvcc::change_set::Position;
use quoin_store::mvcc::lineage::{EpochId, Point};

const TIME_FORMAT: &str = "%Y%m%dT%H%M%S%.3fZ";

/// The two kinds of [`Object`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The whole state at one position.
    Base,
    /// The changes between two positions.
    Segment,
}

/// A base or a segment. Objects and their names both sort by `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    /// The position of the state that the object has, or leads to.
    pub to: Position,
    /// A segment has the changes after this position. For a base, the earlier objects reached this
    /// far: it equals `to` unless the base begins the timeline or closes a gap.
    pub from: Position,
    /// The cluster had reached `to` at this time, in milliseconds since 1970.
    pub time: i64,
    /// The epoch of the leader that wrote it; `None` until an upgrade is finalized.
    pub epoch: Option<EpochId>,
    /// Decides the folder and the content.
    pub kind: Kind,
    /// The size; not part of the name.
    pub bytes: u64,
}

/// Identifies and orders the bases of a timeline: `to`, `from` and `time`.
pub type Rank = (Position, Position, i64);

impl Kind {
    pub(crate) fn folder(self) -> &'static str {
        match self {
            Self::Base => "base",
            Self::Segment => "changes",
        }
    }

    fn extension(self) -> &'static str {
        match self {
            Self::Base => "db",
            Self::Segment => "seg",
        }
    }
}

impl Object {
    /// Leaves out the size, which an upload counts before the seal and a listing after it.
    pub fn rank(&self) -> Rank {
        (self.to, self.from, self.time)
    }

    /// The object's end in its writer's history.
    pub fn point(&self) -> Option<Point> {
        let position = self.to;
        self.epoch.map(|epoch| Point { epoch, position })
    }

    /// `None` for any name but one that [`Self::file_name`] returns.
    pub(crate) fn parse(kind: Kind, name: &str, bytes: u64) -> Option<Self> {
        let position = |text: &str| {
            let (revision, index) = text.split_once('.')?;
            let revision = revision
                .parse()
                .ok()
                .filter(|it| (0..i64::MAX).contains(it))?;
            Some(Position {
                revision,
                index: index.parse().ok()?,
            })
        };
        let (to, rest) = name.rsplit_once('.')?.0.split_once("_from_")?;
        let (from, rest) = rest.split_once("_at_")?;
        let (time, epoch) = rest.split_once("_in_").unwrap_or((rest, ""));
        let object = Self {
            to: position(to)?,
            from: position(from)?,
            time: parse_time(time)?,
            epoch: parse_epoch(epoch),
            kind,
            bytes,
        };
        (object.from <= object.to && object.file_name() == name).then_some(object)
    }

    pub(crate) fn file_name(&self) -> String {
        let (to, time) = (sortable(self.to), time_text(self.time));
        let (Position { revision, index }, extension) = (self.from, self.kind.extension());
        let epoch = self
            .epoch
            .map_or(String::new(), |id| format!("_in_{}", epoch_text(id)));
        format!("{to}_from_{revision}.{index}_at_{time}{epoch}.{extension}")
    }
}

/// The fewest of `segments` that lead from `start` to `target`, or as far towards it as any do.
pub fn chain(segments: &[Object], start: Position, target: Position) -> Vec<Object> {
    let mut by_start: Vec<&Object> = segments.iter().collect();
    by_start.sort_by_key(|segment| segment.from);
    let mut unused = by_start.into_iter().peekable();
    let (mut chain, mut end) = (Vec::new(), start);
    while end < target {
        let adjoining = std::iter::from_fn(|| unused.next_if(|segment| segment.from <= end));
        let Some(next) = adjoining.max().filter(|segment| segment.to > end) else {
            break;
        };
        chain.push(*next);
        end = next.to;
    }
    chain
}

/// The beginning of the names of all objects that end at `position`.
pub(crate) fn sortable(position: Position) -> String {
    format!("{:020}.{:020}", position.revision, position.index)
}

pub(crate) fn epoch_text(id: EpochId) -> String {
    format!("{}-{:016x}", id.term, id.nonce)
}

pub(crate) fn parse_epoch(text: &str) -> Option<EpochId> {
    let (term, nonce) = text.split_once('-')?;
    Some(EpochId {
        term: term.parse().ok()?,
        nonce: u64::from_str_radix(nonce, 16).ok()?,
    })
}

pub(crate) fn time_text(time: i64) -> String {
    let time = DateTime::from_timestamp_millis(time).unwrap_or_default();
    time.format(TIME_FORMAT).to_string()
}

pub(crate) fn parse_time(text: &str) -> Option<i64> {
    let time = NaiveDateTime::parse_from_str(text, TIME_FORMAT).ok()?;
    Some(time.and_utc().timestamp_millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment(from: i64, to: i64) -> Object {
        let [from, to] = [from, to].map(Position::of_revision);
        Object {
            to,
            from,
            time: 1500,
            epoch: None,
            kind: Kind::Segment,
            bytes: 7,
        }
    }

    #[test]
    fn only_an_exact_name_is_an_object() {
        let name = "00000000000000000009.00000000000000000000_from_2.0_at_19700101T000001.500Z.seg";
        assert_eq!(Object::parse(Kind::Segment, name, 7), Some(segment(2, 9)));
        let labelled = name.replace("Z.", "Z_in_3-00000000000000ff.");
        let epoch = Object::parse(Kind::Segment, &labelled, 7).unwrap().epoch;
        assert_eq!(epoch.map(|it| (it.term, it.nonce)), Some((3, 255)));
        for other in [
            &labelled.replace("-0", "-"),
            &name[1..],
            &format!("{name}.tmp"),
            &name.replace("_2.", "_10."),
        ] {
            assert_eq!(Object::parse(Kind::Segment, other, 7), None, "{other}");
        }
    }

    #[test]
    fn a_chain_passes_overlaps_and_stops_at_a_hole() {
        let segments = [segment(1, 4), segment(1, 6), segment(4, 8), segment(9, 12)];
        let to = |target| {
            chain(
                &segments,
                Position::of_revision(2),
                Position::of_revision(target),
            )
        };
        assert_eq!(to(2), []);
        assert_eq!(to(6), [segment(1, 6)]);
        assert_eq!(to(12), [segment(1, 6), segment(4, 8)]);
    }
}
