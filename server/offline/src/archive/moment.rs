//! Finds the position that a timeline had reached at a time.

use std::iter::once;

use quoin_archive::{Kind, Object};
use quoin_base::wall_time::{self, Ambiguous};
use quoin_failpoint::planted;
use quoin_store::mvcc::change_set::{Effect, Position};

use super::error::{ArchiveError, Fault};
use super::{catalog::Catalog, reader::Reader};

/// A clock can be wrong for any number of segments, and each read is a download.
const READS_MAX: usize = 16;
/// A clock can go back by so many intervals of ten seconds without a trace in the segments' names.
const NEAR_READS: usize = 4;

/// The last position known at `time`, and a fault if the archive may lack a later one. `usable` is
/// `listed` without the objects that were found damaged.
pub(super) fn position_at(
    listed: &Catalog,
    usable: &Catalog,
    reader: &Reader,
    time: i64,
) -> Result<(Position, Option<Fault>), ArchiveError> {
    let mut objects = Vec::from_iter(listed.dated());
    objects.sort_by_key(|it| (it.to, it.time));
    let mut stamps = Vec::from_iter(objects.iter().map(|it| (it.to, it.time)));
    // The clock went back between an earlier timeline and this one.
    stamps.splice(
        ..0,
        listed
            .overtaken_time
            .map(|time| (Position::default(), time)),
    );
    // The shortest, because one that was uploaded again has coarser stamps.
    let next_segment = |after| {
        usable
            .segments
            .iter()
            .find(|it| it.from <= after && after < it.to)
    };

    // A name has only the latest stamp, so the segments on both sides of `time` are read.
    let known = objects.iter().take_while(|it| it.time <= time);
    let mut around = Vec::from_iter(known.last());
    let known_by_name = objects.iter().filter(|it| it.time <= time);
    around.extend(known_by_name.clone().next_back());
    // The segments of a clock that was unset may follow the last one with a true time.
    around.extend(known_by_name.max_by_key(|it| it.time));
    around.sort_by_key(|it| (it.to, it.time));
    around.dedup();
    let mut read = Vec::new();
    for last in around {
        if last.kind == Kind::Segment {
            // If the route needs this segment too, it meets the error again.
            let _ = refine(&mut stamps, reader, last);
        }
        if let Some(next) = next_segment(last.to).filter(|_| last.time < time) {
            for segment in once(next).chain(around_correction(&usable.segments, next, time)) {
                refine(&mut stamps, reader, segment)?;
                read.push(segment);
            }
        }
    }
    for segment in may_hide_correction(&usable.segments, time).filter(|it| !read.contains(it)) {
        // Damage after `time` must not prevent a restore to before it.
        let _ = refine(&mut stamps, reader, segment);
        reader.discard(segment);
    }
    match wall_time::last_by(&stamps, time) {
        Ok(None) => Ok((Position::default(), None)),
        Ok(Some((position, stamped))) if stamped == time || next_segment(position).is_some() => {
            Ok((position, None))
        }
        Ok(Some((position, _))) => Ok((
            position,
            listed.fault_after(position).or(listed.missing_head()),
        )),
        Err(both) if planted!("archive-time-trusts-clock") => Ok((both.later, None)),
        Err(both) if both.earlier == Position::default() => Err(ArchiveError::Overtaken),
        Err(both) => Err(ArchiveError::Clock(Ambiguous {
            earlier: both.earlier.revision,
            later: both.later.revision,
        })),
    }
}

/// If an unset clock has named `first`: the last segments that it has named since, and the next
/// one. The clock was corrected within those, so they can have stamps from before `time`.
fn around_correction<'a>(segments: &'a [Object], first: &Object, time: i64) -> &'a [Object] {
    let is_unset = |it: &Object| it.time > time.saturating_add(wall_time::ERROR_MAX);
    if !is_unset(first) {
        return &[];
    }
    let later = &segments[segments.partition_point(|it| it.to <= first.to)..];
    let unset_count = later.iter().take_while(|it| is_unset(it)).count();
    &later[unset_count.saturating_sub(READS_MAX)..later.len().min(unset_count + 1)]
}

/// Segments that are named after `time`, but can have earlier stamps: the one in which a clock was
/// set back is named by the time without that jump.
fn may_hide_correction(segments: &[Object], time: i64) -> impl Iterator<Item = &Object> {
    let is_after = |one: i64, other: i64| one > other.saturating_add(wall_time::SKEW_MAX);
    let later = &segments[segments.iter().take_while(|it| it.time <= time).count()..];
    // A clock that jumps ahead leaves a gap. In a quiet cluster, no name need show its return.
    let has_gap = later.first().is_some_and(|it| is_after(it.time, time));
    let near_count = if has_gap { READS_MAX } else { NEAR_READS };
    let (near, far) = later.split_at(later.len().min(near_count));
    let peaks = far.iter().enumerate().filter(move |(at, it)| {
        is_after(it.time, time)
            && far
                .get(at + 1)
                .is_none_or(|next| is_after(it.time, next.time))
    });
    near.iter().chain(peaks.map(|(_, it)| it).take(READS_MAX))
}

/// Adds the stamps inside `segment`, after others of the same position.
fn refine(
    stamps: &mut Vec<(Position, i64)>,
    reader: &Reader,
    segment: &Object,
) -> Result<(), ArchiveError> {
    let mut inner = Vec::new();
    reader.segment(segment, &mut |position, effect| {
        if let Effect::Time(time) = effect {
            inner.push((position, time));
        }
    })?;
    // After a clock went back, the name has the time of an earlier position than the segment's end.
    if inner
        .iter()
        .any(|&(position, time)| position < segment.to && time == segment.time)
    {
        stamps.retain(|stamp| *stamp != (segment.to, segment.time));
    }
    stamps.extend(inner);
    stamps.sort_by_key(|(position, _)| *position);
    Ok(())
}
