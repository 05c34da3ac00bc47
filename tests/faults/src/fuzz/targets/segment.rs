//! The reader of an archive's segments, behind its checksums and its compression.

use bytes::BufMut;
use prost::Message;
use quoin_archive::{
    Kind, Object,
    segment::{Decoder, Encoder, SegmentError},
};
use quoin_proto::mvccpb::KeyValue;
use quoin_store::{
    backend::Table,
    mvcc::change_set::{Change, ChangeSet, Effect, Position, Row},
};
use xxhash_rust::xxh3::Xxh3Default;

use crate::fuzz::parts::{Parts, put_part};
use crate::fuzz::{Shape, Target, Verdict};

pub(super) const TARGETS: &[Target] = &[Target {
    name: "archive-segment",
    about: "a segment of an archive: accepted changes are in order, lack no revision, and are \
            the same after they are written again",
    run,
    seeds,
    shape: Shape::Protobuf(2),
    words: &["quoinseg"],
    bytes_max: 16 << 10,
}];

/// The switches. With neither, the input is the plain content of one block.
const WHOLE_FILE: u8 = 1;
/// The input is blocks, each a plain length and a part with the compressed bytes.
const STORED_BLOCKS: u8 = 2;

const NAME: &str = "timeline/changes/segment";
const FROM: Position = Position::of_revision(1);
const END_INDEX: u64 = 9;

/// The switches, the number of revisions that the name promises, and the content.
fn run(input: &[u8]) -> Verdict {
    let (file, to) = file_of(input);
    let Ok(changes) = decode(&file, to) else {
        return Ok(());
    };
    let records = changes
        .iter()
        .filter(|it| matches!(it.effect, Some(Effect::Record(_))));
    let mut revisions = Vec::from_iter(records.map(|it| it.position.revision));
    revisions.dedup();
    let positions = changes.iter().map(|it| it.position);
    if !revisions.into_iter().eq(FROM.revision + 1..=to.revision)
        || !positions.chain([to]).is_sorted()
    {
        return Err("changes are accepted that do not lead to the segment's end".into());
    }
    match decode(&encode(&changes), to) {
        Ok(again) if again == changes => Ok(()),
        _ => Err("accepted changes differ after they are written again".into()),
    }
}

fn file_of(input: &[u8]) -> (Vec<u8>, Position) {
    let mut parts = Parts::of(input);
    let (switches, revision) = (parts.byte(), FROM.revision + i64::from(parts.byte() % 4));
    let to = Position {
        revision,
        index: END_INDEX,
    };
    if switches & WHOLE_FILE != 0 {
        return (parts.rest().to_vec(), to);
    }
    let (mut file, mut hasher) = (Encoder::default().output, Xxh3Default::new());
    let mut put_block = |plain_bytes: u32, stored: &[u8]| {
        let start = file.len();
        file.put_u32_le(stored.len() as u32);
        file.put_u32_le(plain_bytes);
        file.put_slice(stored);
        if plain_bytes == 0 {
            hasher.update(NAME.as_bytes());
        }
        hasher.update(&file[start..]);
        file.put_u128_le(hasher.digest128());
    };
    if switches & STORED_BLOCKS == 0 {
        let plain = parts.bytes(usize::MAX);
        put_block(plain.len() as u32, &lz4_flex::block::compress(plain));
    }
    while !parts.is_empty() {
        put_block(
            u32::from_le_bytes([(); 4].map(|()| parts.byte())),
            parts.part(),
        );
    }
    put_block(0, &[]);
    (file, to)
}

fn decode(file: &[u8], to: Position) -> Result<Vec<Change>, SegmentError> {
    let object = Object {
        to,
        from: FROM,
        time: 0,
        epoch: None,
        kind: Kind::Segment,
        bytes: 0,
    };
    let (mut decoder, mut changes) = (Decoder::open(file, NAME, object)?, Vec::new());
    while let Some((position, effect)) = decoder.next_change()? {
        changes.push(Change::new(position, effect));
    }
    Ok(changes)
}

fn encode(changes: &[Change]) -> Vec<u8> {
    let mut encoder = Encoder::default();
    changes.iter().for_each(|change| encoder.push(change));
    encoder.finish(NAME)
}

fn seeds() -> Vec<Vec<u8>> {
    let record = |pair: KeyValue| Effect::Record(pair.encode_to_vec().into());
    let tombstone = KeyValue {
        key: "key".into(),
        mod_revision: 3,
        ..KeyValue::default()
    };
    let put = KeyValue {
        key: "key".into(),
        create_revision: 2,
        mod_revision: 2,
        version: 1,
        value: "value ".repeat(8).into(),
        lease: 7,
    };
    let changes = [
        (2, 0, record(put)),
        (2, 5, Effect::Compaction(2)),
        (3, 0, record(tombstone)),
        (
            3,
            0,
            Effect::Row(Row::new(Table::Lease, "lease".into(), None)),
        ),
        (3, END_INDEX, Effect::ClearRows(())),
        (
            3,
            END_INDEX,
            Effect::Row(Row::new(
                Table::AuthUsers,
                "user".into(),
                Some("row".into()),
            )),
        ),
        (3, END_INDEX, Effect::Time(1000)),
    ];
    let changes =
        changes.map(|(revision, index, it)| Change::new(Position { revision, index }, it));
    let plain = |changes: &[Change]| {
        ChangeSet {
            changes: changes.to_vec(),
        }
        .encode_to_vec()
    };
    let mut blocks = vec![STORED_BLOCKS, 2];
    for block in changes.chunks(4).map(plain) {
        blocks.put_u32_le(block.len() as u32);
        put_part(&mut blocks, &lz4_flex::block::compress(&block));
    }
    vec![
        [vec![0, 2], plain(&changes)].concat(),
        [vec![WHOLE_FILE, 2], encode(&changes)].concat(),
        blocks,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_input_gets_behind_the_checksums_of_a_segment() {
        for (file, to) in seeds().iter().map(|seed| file_of(seed)) {
            assert_eq!(decode(&file, to).unwrap().len(), 7);
        }
    }
}
