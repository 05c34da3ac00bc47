//! The segment's codec against damage, renaming and impossible content.

use quoin_store::backend::Table;
use quoin_store::mvcc::change_set::{Change, Effect, Position, Row};
use quoin_store::mvcc::record::Fields;

use crate::segment::{Decoder, Encoder, SegmentError};
use crate::{Kind, Object};

const END: Position = Position {
    revision: 3,
    index: 9,
};

fn put(revision: i64, value: &[u8]) -> Change {
    let mut encoded = Vec::new();
    let fields = Fields {
        key: b"k",
        create_revision: 2,
        mod_revision: revision,
        version: 1,
        value,
        lease: 0,
    };
    fields.encode(&mut encoded);
    Change::new(
        Position::of_revision(revision),
        Effect::Record(encoded.into()),
    )
}

fn row(table: Table) -> Effect {
    Effect::Row(Row::new(table, "k".into(), Some("".into())))
}

/// Every kind of change, in two blocks.
fn changes() -> Vec<Change> {
    let others = [
        Effect::ClearRows(()),
        row(Table::Auth),
        Effect::Compaction(0),
        Effect::Time(5),
    ];
    let records = [put(2, &vec![0; 128 << 10]), put(3, b"v")];
    records
        .into_iter()
        .chain(others.map(|effect| Change::new(END, effect)))
        .collect()
}

fn encode(changes: &[Change]) -> Vec<u8> {
    let mut encoder = Encoder::default();
    changes.iter().for_each(|change| encoder.push(change));
    encoder.finish("name")
}

fn decode(bytes: &[u8], name: &str) -> Result<Vec<Change>, SegmentError> {
    let object = Object {
        to: END,
        from: Position::of_revision(1),
        time: 0,
        epoch: None,
        kind: Kind::Segment,
        bytes: 0,
    };
    let (mut decoder, mut changes) = (Decoder::open(bytes, name, object)?, Vec::new());
    while let Some((position, effect)) = decoder.next_change()? {
        changes.push(Change::new(position, effect));
    }
    Ok(changes)
}

#[test]
fn a_segment_reads_back_under_its_own_name_alone() {
    let bytes = encode(&changes());
    assert_eq!(decode(&bytes, "name").unwrap(), changes());
    assert!(matches!(
        decode(&bytes, "other"),
        Err(SegmentError::Checksum)
    ));
}

#[test]
fn every_cut_flipped_and_added_byte_is_noticed() {
    let mut bytes = encode(&changes());
    for at in 0..bytes.len() {
        assert!(
            matches!(decode(&bytes[..at], "name"), Err(SegmentError::Cut)),
            "{at}"
        );
        for mask in [0x01, 0x80] {
            bytes[at] ^= mask;
            assert!(decode(&bytes, "name").is_err(), "{at}");
            bytes[at] ^= mask;
        }
    }
    bytes.push(0);
    assert!(decode(&bytes, "name").is_err());
    bytes[8] = 2;
    assert!(matches!(
        decode(&bytes, "name"),
        Err(SegmentError::Version(2))
    ));
}

#[test]
fn right_checksums_do_not_excuse_impossible_changes() {
    let puts = |revisions: &[i64]| Vec::from_iter(revisions.iter().map(|it| put(*it, b"")));
    let ending = |position, effect| [puts(&[2, 3]), vec![Change { position, effect }]].concat();
    for changes in [
        puts(&[2]),
        puts(&[3]),
        puts(&[1, 2, 3]),
        puts(&[2, 3, 4]),
        puts(&[2, 3, 2, 3]),
        ending(END, None),
        ending(END, put(3, b"").effect),
        ending(END, Some(row(Table::Members))),
        ending(END, Some(Effect::Compaction(4))),
        ending(Position::of_revision(3), Some(Effect::ClearRows(()))),
    ] {
        let read = decode(&encode(&changes), "name");
        assert!(
            matches!(read, Err(SegmentError::Malformed(_))),
            "{changes:?}"
        );
    }
}
