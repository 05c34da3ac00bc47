//! The feed of changes, with the journal and the history hold below it.

use std::ops::ControlFlow;

use super::harness::Harness;
use crate::backend::Table;
use crate::mvcc::change_set::{Effect, Position};
use crate::mvcc::{CompactionProgress, Feed, FeedError, Previous, Store, WriteTransaction};

fn entry(store: &Store, write: impl FnOnce(&mut WriteTransaction)) {
    let index = store.read().position().index + 1;
    let mut tx = store.write();
    write(&mut tx);
    tx.end();
    tx.commit((index, 1));
}

fn put(tx: &mut WriteTransaction) {
    tx.put("a".into(), b"", 0, Previous::Skip).unwrap();
}

/// Four entries, which end at revision 4 and compact at it.
fn written(journal_bytes: usize, hold: Option<i64>) -> Harness {
    let harness = Harness::new();
    let store = &harness.store;
    store.start_journal(journal_bytes);
    entry(store, |tx| {
        tx.hold_history(hold);
        tx.put_row(Table::Lease, b"1", b"");
        put(tx);
    });
    entry(store, |tx| {
        put(tx);
        tx.delete_row(Table::Lease, b"1");
        put(tx);
        tx.end();
        tx.put_row(Table::AuthUsers, b"u", b"");
    });
    entry(store, put);
    entry(store, |tx| tx.compact(4).unwrap());
    harness
}

fn feed(store: &Store, revision: i64, index: u64) -> Result<String, FeedError> {
    let (start, mut words) = (Position { revision, index }, Vec::new());
    Feed::open(store, &store.read(), start)?.read(start, &mut |change| {
        let kind = match change.effect {
            Some(Effect::Record(_)) => "put",
            Some(Effect::Row(_)) => "row",
            Some(Effect::Compaction(_)) => "compact",
            Some(Effect::ClearRows(())) => "clear",
            _ => "other",
        };
        let Position { revision, index } = change.position;
        words.push(format!("{kind}@{revision}.{index}"));
        ControlFlow::Continue(())
    })?;
    Ok(words.join(" "))
}

fn remove_history(store: &Store) -> CompactionProgress {
    let mut steps = std::iter::repeat_with(|| store.compaction_step(100));
    steps
        .find(|step| !matches!(step, CompactionProgress::Working { .. }))
        .unwrap()
}

const WITHOUT_JOURNAL: &str = "put@2.0 put@3.0 put@3.0 put@4.0 clear@4.4 row@4.4 compact@4.4";

#[test]
fn a_feed_merges_records_and_rows_by_position() {
    let harness = written(1 << 20, Some(1));
    let store = &harness.store;
    assert_eq!(
        feed(store, 1, 0).unwrap(),
        "row@1.1 put@2.0 put@3.0 put@3.0 row@3.0 row@3.2 put@4.0 compact@4.4"
    );
    store.journal().unwrap().trim(Position::of_revision(3));
    assert_eq!(feed(store, 3, 0).unwrap(), "row@3.2 put@4.0 compact@4.4");
    assert_eq!(feed(store, 1, 0).unwrap(), WITHOUT_JOURNAL);
}

#[test]
fn a_feed_ends_at_the_last_committed_data_of_its_view() {
    let harness = written(1 << 20, Some(1));
    let store = &harness.store;
    let start = store.read().position();
    store.write().put_row(Table::Lease, b"abandoned", b"");
    entry(store, |tx| tx.put_row(Table::Members, b"no data", b""));
    let view = store.read();
    entry(store, |tx| tx.put_row(Table::Lease, b"later", b""));
    assert_eq!(Feed::open(store, &view, start).unwrap().end(), start);
}

#[test]
fn a_full_or_reloaded_journal_gives_way_to_whole_tables() {
    assert_eq!(
        feed(&written(200, Some(1)).store, 1, 0).unwrap(),
        WITHOUT_JOURNAL
    );
    let harness = written(1 << 20, Some(1));
    harness.store.reload().unwrap();
    assert_eq!(feed(&harness.store, 1, 0).unwrap(), WITHOUT_JOURNAL);
}

#[test]
fn a_hold_keeps_compacted_records_until_it_moves() {
    let harness = written(0, Some(1));
    let store = &harness.store;
    store.reload().unwrap();
    assert_eq!(remove_history(store), CompactionProgress::Waiting);
    assert!(store.is_compaction_held() && store.hash_kv(2).is_err());
    assert_eq!(feed(store, 1, 0).unwrap(), WITHOUT_JOURNAL);
    entry(store, |tx| tx.hold_history(Some(4)));
    let finished = CompactionProgress::Finished {
        compact_revision: 4,
        removed_count: 3,
    };
    assert_eq!(remove_history(store), finished);
}

#[test]
fn a_late_hold_does_not_bring_history_back() {
    let harness = written(1 << 20, None);
    entry(&harness.store, |tx| tx.hold_history(Some(1)));
    assert!(matches!(
        feed(&harness.store, 3, 0),
        Err(FeedError::Compacted(3))
    ));
    assert_eq!(feed(&harness.store, 4, 0).unwrap(), "compact@4.4");
}
