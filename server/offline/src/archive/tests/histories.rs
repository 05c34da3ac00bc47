//! Objects of two histories in one timeline, and heads that are stale or lost.

use quoin_store::mvcc::lineage::EpochId;

use super::source::{Source, put};
use crate::archive::Target;

fn elect(source: &mut Source, term: u64, nonce: u64) {
    let lineage = source.head.lineage.get_or_insert_default();
    lineage.end(source.store.read().position());
    lineage.begin(EpochId { term, nonce });
    source.timeline.write_lineage(lineage).unwrap();
}

/// Every call returns the same history, up to revision 3.
fn common_past() -> Source {
    let mut source = Source::new(false, 1 << 20);
    elect(&mut source, 1, 1);
    source.base();
    source.segment_until(3);
    source
}

fn assert_restores(source: &Source, target: Target) {
    let restored = source.restore(target).unwrap().store;
    assert_eq!(
        restored.hash_kv(0).unwrap(),
        source.store.hash_kv(0).unwrap()
    );
}

#[test]
fn the_objects_of_a_clone_that_raced_with_the_leader_are_left_out() {
    for clone_end in [5, 9] {
        let (mut own, mut clone) = (common_past(), common_past());
        clone.timeline = own.timeline.clone();
        elect(&mut clone, 2, 2);
        clone.entry(|tx| put(tx, "clone", b"", 0));
        clone.segment_until(clone_end);
        clone.base();
        own.segment_until(4);
        own.segment_until(7);
        assert_eq!(own.catalog().foreign_count, 2);
        assert_restores(&own, Target::Latest);
        assert_eq!(own.verify().faults, []);
    }
}

#[test]
fn a_stale_or_lost_head_hides_no_object_of_a_later_leader() {
    let mut source = common_past();
    let stale = source.head.clone();
    elect(&mut source, 2, 2);
    source.segment_until(6);
    source.timeline.write_head(&stale).unwrap();
    assert_restores(&source, Target::Latest);
    source
        .storage
        .objects
        .lock()
        .remove(&source.timeline.head_name());
    assert_restores(&source, Target::Revision(6));
}

#[test]
fn a_stale_head_beside_a_lost_epoch_is_no_end() {
    let mut source = common_past();
    let stale = source.head.clone();
    elect(&mut source, 2, 2);
    source.segment_until(6);
    let record = source
        .timeline
        .epoch_document(EpochId { term: 2, nonce: 2 });
    source.storage.objects.lock().remove(&record).unwrap();
    assert_restores(&source, Target::Latest);

    source.timeline.write_head(&stale).unwrap();
    let refusal = source.restore(Target::Latest).err().unwrap().to_string();
    assert!(refusal.contains(&record), "{refusal}");
    assert!(!source.verify().is_restorable);
    assert_eq!(
        source
            .restore(Target::Revision(3))
            .unwrap()
            .store
            .revision(),
        3
    );
}
