//! Compares every object that was ever stored with the truth, in one pass.
//!
//! A segment is replayed from the state at the end of the object that it continues. So every
//! revision is checked on every route to it, also if it has expired since.

use std::{collections::BTreeMap, fs::File, path::Path};

use quoin_archive::{Kind, Object, Timeline, segment::Decoder};
use quoin_store::{
    encryption::{BackupStream, KeyFile},
    etcd_file::{EtcdFile, Image},
    mvcc::change_set::{Effect, Position},
};

use super::truth::{Checked, Truth, normalize};

/// `timeline` is in a directory.
pub(super) fn check(truth: &Truth, timeline: &Timeline, key: Option<&KeyFile>) -> Checked {
    let mut objects = timeline.segments(Position::default(), Position::MAX)?;
    objects.extend(timeline.bases()?);
    objects.sort();
    let mut states = BTreeMap::<Position, Image>::new();
    for object in objects {
        let name = timeline.name_of(&object);
        let read = || -> Checked<Image> {
            let path = timeline
                .storage()
                .local_path(&name)
                .ok_or("it is no file")?;
            let image = match object.kind {
                Kind::Base => {
                    truth.check_file(object.to.revision, &EtcdFile::open_with(&path, key)?)?
                }
                Kind::Segment => {
                    let start = match states.get(&object.from) {
                        Some(start) => start,
                        None => state_of_failed_base(truth, object.from)?,
                    };
                    replay(
                        truth,
                        object,
                        start.clone(),
                        decode(&path, &name, object, key)?,
                    )?
                }
            };
            truth.check_time(object.to, object.time)?;
            truth.check_rows(object.to, &image).map(|()| image)
        };
        let image = read().map_err(|error| format!("{error}, in {name}"))?;
        states.insert(object.to, image);
    }
    Ok(())
}

/// The leader uploads segments during a first or gap-closing base, which may then fail.
fn state_of_failed_base(truth: &Truth, position: Position) -> Checked<&Image> {
    let [_, entry] = truth.around(position)?;
    match position.index > 0 && (entry.mark.is_in_gap || entry.mark.archived.is_none()) {
        true => Ok(&entry.image),
        false => Err("it continues no object".into()),
    }
}

fn decode(
    path: &Path,
    name: &str,
    segment: Object,
    key: Option<&KeyFile>,
) -> Checked<Vec<(Position, Effect)>> {
    let input = BackupStream::open(File::open(path)?, path, key)?;
    let mut decoder = Decoder::open(input, name, segment)?;
    Ok(std::iter::from_fn(|| decoder.next_change().transpose()).collect::<Result<_, _>>()?)
}

fn replay(
    truth: &Truth,
    segment: Object,
    mut image: Image,
    changes: Vec<(Position, Effect)>,
) -> Checked<Image> {
    let has_row_history = !changes.contains(&(segment.to, Effect::ClearRows(())));
    let (mut changes, mut records) = (changes.into_iter().peekable(), Vec::new());
    while let Some((position, effect)) = changes.next() {
        match effect {
            Effect::Record(encoded) => records.push(encoded),
            Effect::Row(row) => {
                let key = (row.table().ok_or("a row has no table")?, row.key);
                match row.value {
                    Some(value) => image.rows.insert(key, value),
                    None => image.rows.remove(&key),
                };
                normalize(&mut image);
            }
            Effect::Compaction(revision) => image.compact_revision = Some(revision),
            Effect::ClearRows(()) => image.rows.clear(),
            Effect::Time(time) => truth.check_time(position, time)?,
        }
        if has_row_history && changes.peek().is_some_and(|(next, _)| *next > position) {
            truth.check_rows(position, &image)?;
        }
    }
    let written = truth.records(segment.from.revision, segment.to.revision);
    match records
        .iter()
        .eq(written.iter().map(|(_, encoded)| encoded))
    {
        true => Ok(image),
        false => Err("the records are not those that were written".into()),
    }
}
