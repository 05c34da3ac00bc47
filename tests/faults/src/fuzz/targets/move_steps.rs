//! Histories with every step of a move, as seeds of the target `commands`.

use bytes::Bytes;
use prost::Message;
use quoin_proto::quoinapipb::{AnnounceRequest, MovePhase};
use quoin_proto::{mvccpb::KeyValue, quoinpb::LeaseRecord};
use quoin_state::moving::{
    Announcement, Batch, Deletion, MoveCommand, MoveStep, Opening, Rows, Seeding,
};
use quoin_state::{lease::LeaseRow, proposal::Envelope};
use quoin_store::mvcc::change_set::{Change, Effect, Position};

/// Encoded commands, each of which takes effect in an entry of term 1.
pub(super) fn histories() -> [Vec<Bytes>; 3] {
    use MoveStep as Step;
    let rows = Rows {
        rows: vec![LeaseRow::of(7, 60, 30).into()],
        compact_revision: Some(3),
    };
    let following = [
        Step::Begin(Seeding {
            instance: 1,
            ..Seeding::default()
        }),
        Step::Seed(batch(
            1,
            6,
            &[(3, "a", 2, 2), (4, "b", 0, 0), (5, "c", 5, 1)],
        )),
        Step::Rows(rows.clone()),
        Step::Seeded(()),
        Step::Changes(batch(6, 8, &[(7, "a", 2, 3), (8, "b", 8, 1)])),
        Step::Delete(Deletion {
            revision: 9,
            key: "b".into(),
            range_end: "d".into(),
            count: 2,
        }),
        Step::Granted(LeaseRecord {
            id: 8,
            ttl: 10,
            remaining_ttl: 0,
        }),
        Step::Compacted(4),
    ];
    let moved = [
        Step::Attach(()),
        Step::Cut(()),
        Step::Open(Opening {
            revision: 9,
            rows,
            way_back_until: 1,
        }),
        Step::Mirrored(9),
        Step::Hold(()),
        Step::Return(9),
        Step::Settled(()),
    ];
    let promoted = [
        Step::Halt("why".into()),
        Step::Promote(100),
        Step::Stray(10),
        Step::Close("why".into()),
    ];
    let source = vec![
        announce(0, MovePhase::None),
        announce(1, MovePhase::Cutting),
        Step::Reopen(()),
        announce(2, MovePhase::Open),
    ];
    let encode = |step| {
        let command = MoveCommand {
            term: Some(1),
            session: None,
            step: Some(step),
        };
        Envelope::moving(command).encode_to_vec().into()
    };
    [
        [&following[..], &moved].concat(),
        [&following[..], &promoted].concat(),
        source,
    ]
    .map(|steps| steps.into_iter().map(encode).collect())
}

/// Each record is its revision, key, create revision and version.
fn batch(after: i64, through: i64, records: &[(i64, &'static str, i64, i64)]) -> Batch {
    let changes = records
        .iter()
        .map(|&(mod_revision, key, create_revision, version)| {
            let (key, value, lease) = (key.into(), Bytes::new(), 7 * version.signum());
            let pair = KeyValue {
                key,
                create_revision,
                mod_revision,
                version,
                value,
                lease,
            };
            let record = Effect::Record(pair.encode_to_vec().into());
            Change::new(Position::of_revision(mod_revision), record)
        });
    Batch {
        after,
        through,
        changes: changes.collect(),
    }
}

fn announce(epoch: u64, phase: MovePhase) -> MoveStep {
    let standby = AnnounceRequest {
        instance: 2,
        source_instance: 1,
        epoch,
        phase: phase.into(),
        ..AnnounceRequest::default()
    };
    MoveStep::Announce(Announcement {
        instance: 1,
        standby,
    })
}
