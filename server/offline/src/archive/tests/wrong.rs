//! The replay of verify: it finds well-formed segments that are wrong, and accepts unusual ones.

use prost::Message;
use quoin_proto::etcdserverpb::{AlarmMember, AlarmType};
use quoin_store::{backend::Table, mvcc::WriteTransaction};

use super::source::{Source, grant, put, revisions};
use crate::archive::{Fault, Verified};

/// Verifies bases at revisions 1 and 4, with a first segment from a member that applied `wrong`.
fn verify_diverged(wrong: fn(&mut WriteTransaction)) -> Verified {
    let (mut source, mut diverged) = (Source::new(false, 1 << 20), Source::new(false, 1 << 20));
    diverged.timeline = source.timeline.clone();
    diverged.base();
    diverged.entry(wrong);
    source.base();
    source.put_until(2);
    source.end = diverged.segment_until(2).to;
    source.segment_until(4);
    source.base();
    source.segment_until(5);
    source.verify()
}

#[test]
fn a_wrong_value_or_row_is_found_at_the_next_base() {
    let value = verify_diverged(|tx| put(tx, "key", b"wrong", 0));
    let row = verify_diverged(|tx| grant(tx, 1, 100));
    for (verified, part) in [(value, "keys or history"), (row, "leases, users or roles")] {
        assert_eq!(
            verified.faults,
            [Fault::Mismatch {
                from: 1,
                to: 4,
                part
            }]
        );
        assert_eq!(revisions(&verified), [(1, 1), (4, 5)]);
    }
}

#[test]
fn a_version_that_does_not_follow_is_found_at_its_revision() {
    let verified = verify_diverged(|tx| put(tx, "other", b"value", 0));
    let [fault] = &verified.faults[..] else {
        panic!("{verified:?}")
    };
    assert!(
        fault.to_string().contains("revision 3 cannot be applied"),
        "{fault}"
    );
    assert_eq!(revisions(&verified), [(1, 2), (4, 5)]);
}

#[test]
fn a_base_may_lie_inside_a_segment_with_or_without_whole_tables() {
    for journal_bytes in [0, 1 << 20] {
        let mut source = Source::new(false, journal_bytes);
        let start = source.base().to;
        for id in [1, 2] {
            source.entry(|tx| grant(tx, id, 100));
            source.entry(|tx| put(tx, "key", b"", id));
            source.entry(|tx| tx.compact(tx.current()).unwrap());
            source.base();
        }
        source.put_until(5);
        source.segments(start);
        let verified = source.verify();
        assert_eq!(verified.spans, source.catalog().spans());
        assert_eq!(
            (verified.faults, verified.compared_bases_count),
            (vec![], 2)
        );
    }
}

#[test]
fn neither_an_alarm_in_a_base_nor_a_revision_larger_than_a_command_is_a_fault() {
    let mut source = Source::new(false, 1 << 20);
    let alarm = AlarmMember {
        member_id: 2,
        alarm: AlarmType::Nospace.into(),
    };
    source.entry(|tx| tx.put_row(Table::Alarm, &alarm.encode_to_vec(), &[]));
    source.base();
    source.entry(|tx| (0..3).for_each(|_| put(tx, "key", &vec![1; 600 << 10], 0)));
    source.segment_until(3);
    source.base();
    let verified = source.verify();
    assert_eq!(
        (verified.faults, verified.compared_bases_count),
        (vec![], 1)
    );
}
