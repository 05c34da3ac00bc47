//! Epochs as apply derives them.

use quoin_store::mvcc::lineage::{Ancestry, Point, founding};

use super::*;

impl Bed {
    /// Applies a batch of the process that has drawn `number`.
    fn batch(&mut self, term: u64, number: u64, command: Envelope) -> Option<Point> {
        let pool = EntryPool::new(quoin_raft::Metrics::shared());
        let mut frame = FrameBuilder::new(&pool, BatchId { origin: 1, number }, 64);
        frame.push(&command, command.encoded_len());
        self.apply_frame(frame.finish(), term).unwrap();
        self.store.read().point()
    }

    fn put_in(&mut self, term: u64, number: u64) -> Option<Point> {
        self.batch(term, number, Envelope::internal(put("k", 0)))
    }

    fn elect(&mut self, term: u64) {
        self.index += 1;
        let index = self.index;
        let mut blank = std::iter::once(Committed {
            log_id: LogId { term, index },
            payload: Payload::Blank,
            stages: quoin_raft::Stages::default(),
        });
        self.applier.apply(&mut blank).unwrap();
    }

    fn finalized() -> Self {
        let mut bed = Self::new();
        bed.batch(1, 1, Envelope::finalize(None)).unwrap();
        bed
    }
}

#[test]
fn the_finalization_begins_the_first_epoch_and_a_second_one_changes_nothing() {
    let mut bed = Bed::new();
    bed.elect(1);
    assert_eq!([bed.put_in(1, 1), bed.put_in(2, 2)], [None, None]);
    let meta = quoin_store::backend::Table::Meta;
    assert_eq!(bed.limit.backend.read().rows(meta), []);
    let first = bed.batch(2, 3, Envelope::finalize(None)).unwrap();
    // Members of different builds derive the nonce, so its bytes must never change.
    let id = [1, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0];
    assert_eq!(first.epoch.nonce, xxhash_rust::xxh3::xxh3_64(&id));
    let rows = bed.limit.backend.read().rows(meta);
    bed.batch(2, 4, Envelope::finalize(None));
    assert_eq!(bed.limit.backend.read().rows(meta), rows);
}

#[test]
fn two_bootstraps_have_one_digest_and_keep_different_foundings() {
    let [one, other] = [1, 2].map(|first| {
        let mut bed = Bed::new();
        for number in [first, 3] {
            let request = Request::ClusterVersion(quoin_proto::quoinpb::ClusterVersion::default());
            bed.batch(1, number, Envelope::internal(request));
        }
        let view = bed.limit.backend.read();
        (view.digest(), founding(&view).unwrap())
    });
    assert_eq!(one.0, other.0);
    assert_ne!(one.1, other.1);
}

#[test]
fn two_histories_with_the_same_terms_and_revisions_are_told_apart() {
    let (mut original, mut clone) = (Bed::finalized(), Bed::finalized());
    let shared = original.put_in(1, 2).unwrap();
    clone.put_in(1, 2);
    // No revision shows this entry, and the clone's election takes its index.
    let unshared = original.batch(1, 3, Envelope::internal(compact(2)));
    clone.elect(2);
    let forked = Ancestry::Forked { revision: Some(2) };
    assert_eq!(clone.store.read().ancestry(unshared.unwrap()), forked);
    let (theirs, own) = (original.put_in(2, 4).unwrap(), clone.put_in(2, 9).unwrap());
    assert_eq!(theirs.position, own.position);
    let found = [shared, theirs, own].map(|point| clone.store.read().ancestry(point));
    assert_eq!(found, [Ancestry::Ancestor, forked, Ancestry::Ancestor]);
}

#[test]
fn a_restart_before_any_entry_changes_no_digest() {
    let (mut running, mut restarted) = (Bed::finalized(), Bed::finalized());
    let terms = [1, 2, 2, 2, 3, 4, 4, 4, 5];
    for (term, number) in terms.into_iter().zip([2, 0, 3, 4, 0, 0, 0, 5, 6]) {
        let Applier { state, parts, .. } = restarted.applier;
        restarted.applier = Applier::new(state, parts);
        let [one, other] = [&mut running, &mut restarted].map(|bed| {
            match number {
                0 => bed.elect(term),
                _ => assert_eq!(bed.put_in(term, number).unwrap().epoch.term, term),
            }
            bed.limit.backend.read().digest()
        });
        assert_eq!(one, other);
    }
}

#[test]
fn a_member_goes_on_from_the_epochs_of_an_installed_state() {
    let (mut leader, mut repaired) = (Bed::finalized(), Bed::finalized());
    leader.elect(2);
    repaired.put_in(2, 9);
    let mut source = leader.applier.snapshot().unwrap();
    let mut sink = repaired.applier.receive().unwrap();
    while let Some(chunk) = source.next_chunk().unwrap() {
        sink.write(chunk).unwrap();
    }
    repaired.applier.install(source.applied(), sink).unwrap();
    assert_eq!(repaired.put_in(2, 2), leader.put_in(2, 2));
}

#[test]
fn the_level_of_a_later_release_stops_the_member() {
    let mut command = Envelope::finalize(None);
    command.level += 1;
    let frame = frame_of([command, Envelope::moving(Default::default())]);
    assert_eq!(frame[0], 6);
    let error = Bed::new().apply_frame(frame, 1).unwrap_err();
    assert!(error.to_string().contains("level 3"), "{error}");
}
