//! The phases of a move: which steps and which clients' writes apply takes in each.

use quoin_proto::quoinapipb::MovePhase::{
    self, Cutting, Deposed, Fenced, Following, Open, Returning, Seeding,
};
use quoin_proto::quoinapipb::{AnnounceRequest, RevertRequest};

use super::*;
use crate::moving::{
    self, Announcement, Batch, Deletion, MoveCommand, MoveMark, MoveStep, Opening, Rows,
};
use crate::proposal::ApplyError;

const CLOSED: [MovePhase; 6] = [Seeding, Following, Cutting, Returning, Fenced, Deposed];
const INSTANCE: u64 = 77;

impl Bed {
    /// An empty member in `phase`. In `Open` it has a way back.
    pub(super) fn in_phase(phase: MovePhase) -> Self {
        let steps = match phase {
            Fenced | Deposed => vec![
                announce(AnnounceRequest::default()),
                announce(standby(1, 1, Cutting)),
                announce(promoted(1, 2)),
            ],
            _ => vec![
                begin(),
                MoveStep::Seeded(()),
                MoveStep::Cut(()),
                open(1),
                MoveStep::Hold(()),
            ],
        };
        let (mut bed, mut steps) = (Self::new(), steps.into_iter());
        while bed.move_mark().phase() != phase {
            bed.advance(steps.next().unwrap()).unwrap();
        }
        bed
    }

    pub(super) fn advance(&mut self, step: MoveStep) -> Result<(), ApplyError> {
        self.advance_in(None, None, step)
    }

    fn advance_in(
        &mut self,
        term: Option<u64>,
        session: Option<u64>,
        step: MoveStep,
    ) -> Result<(), ApplyError> {
        let step = Some(step);
        self.ask(Envelope::moving(MoveCommand {
            term,
            session,
            step,
        }))
    }

    /// The published mark, after a check that it is the stored one.
    pub(super) fn move_mark(&self) -> MoveMark {
        let stored = self.applier.state.stored_move_mark().unwrap();
        assert_eq!(*self.applier.state.moving.mark(), stored);
        stored
    }
}

pub(super) fn begin() -> MoveStep {
    MoveStep::Begin(moving::Seeding {
        instance: INSTANCE,
        ..Default::default()
    })
}

pub(super) fn open(revision: i64) -> MoveStep {
    MoveStep::Open(Opening {
        revision,
        rows: Rows::default(),
        way_back_until: 1,
    })
}

fn announce(standby: AnnounceRequest) -> MoveStep {
    let instance = INSTANCE;
    MoveStep::Announce(Announcement { instance, standby })
}

fn standby(instance: u64, epoch: u64, phase: MovePhase) -> AnnounceRequest {
    AnnounceRequest {
        instance,
        cluster_id: 100 + instance,
        source_instance: INSTANCE,
        epoch,
        phase: phase.into(),
        is_promoted: false,
    }
}

fn promoted(instance: u64, epoch: u64) -> AnnounceRequest {
    AnnounceRequest {
        is_promoted: true,
        ..standby(instance, epoch, Open)
    }
}

fn change_of_users() -> Envelope {
    Envelope::auth(None, auth::tests::set_up([]).into_iter().next().unwrap())
}

/// Checks the phase of an open source after each announcement.
#[track_caller]
fn hear(announcements: &[(AnnounceRequest, MovePhase)]) -> MoveMark {
    let mut mark = MoveMark {
        instance: INSTANCE,
        ..MoveMark::default()
    };
    mark.enter(Open);
    for (standby, phase) in announcements {
        mark.hear(standby);
        assert_eq!(mark.phase(), *phase, "after {standby:?}");
    }
    mark
}

#[test]
fn a_step_of_another_term_or_session_is_void() {
    let mut bed = Bed::in_phase(Following);
    bed.advance(MoveStep::Attach(())).unwrap();
    for (term, session) in [(0, 1), (2, 1), (1, 0), (1, 2)] {
        let refused = bed.advance_in(Some(term), Some(session), MoveStep::Cut(()));
        assert_eq!(refused, Err(ApplyError::Superseded));
    }
    bed.advance_in(Some(1), Some(1), MoveStep::Cut(())).unwrap();
    let empty = Envelope::moving(MoveCommand::default());
    assert_eq!(bed.ask(empty), Err(ApplyError::Unknown));
}

#[test]
fn a_step_is_void_outside_its_phases() {
    let batch = Batch {
        after: 1,
        through: 1,
        changes: Vec::new(),
    };
    let deletion = Deletion {
        revision: 2,
        key: "a".into(),
        ..Deletion::default()
    };
    let follows = &[Seeding, Following, Cutting][..];
    for (step, phases) in [
        (MoveStep::Changes(batch.clone()), follows),
        (MoveStep::Delete(deletion), follows),
        (MoveStep::Rows(Rows::default()), follows),
        (
            MoveStep::Halt(String::new()),
            &[Seeding, Following, Cutting, Open, Returning],
        ),
        (begin(), &[MovePhase::None, Seeding, Following]),
        (MoveStep::Seed(batch), &[Seeding]),
        (MoveStep::Seeded(()), &[Seeding]),
        (MoveStep::Settled(()), &[Seeding, Following]),
        (MoveStep::Cut(()), &[Following]),
        (open(1), &[Cutting]),
        (open(2), &[]),
        (MoveStep::Promote(1), &[Following]),
        (MoveStep::Promote(0), &[]),
        (MoveStep::Mirrored(2), &[Open, Returning]),
        (MoveStep::Stray(2), &[Open, Returning]),
        (MoveStep::Close(String::new()), &[Open, Returning]),
        (MoveStep::Hold(()), &[Open]),
        (MoveStep::Return(1), &[Returning]),
        (MoveStep::Return(2), &[]),
        (MoveStep::Reopen(()), &[Fenced, Deposed]),
    ] {
        for phase in CLOSED.into_iter().chain([MovePhase::None, Open]) {
            let mut bed = Bed::in_phase(phase);
            let (before, refusal) = (bed.move_mark(), bed.advance(step.clone()).err());
            let expected = (!phases.contains(&phase)).then_some(ApplyError::Superseded);
            assert_eq!(refusal, expected, "{step:?} in {phase:?}");
            assert!(refusal.is_none() || bed.move_mark() == before);
        }
    }
}

#[test]
fn an_unfinished_cut_or_return_falls_back() {
    for (from, step, to, unsettled) in [
        (Cutting, MoveStep::Attach(()), Following, Cutting),
        (Returning, MoveStep::Attach(()), Open, MovePhase::None),
        (Returning, MoveStep::Stray(2), Open, MovePhase::None),
        (
            Returning,
            MoveStep::Close(String::new()),
            Open,
            MovePhase::None,
        ),
    ] {
        let mut bed = Bed::in_phase(from);
        bed.advance(step).unwrap();
        assert_eq!(
            (bed.move_mark().phase(), bed.move_mark().unsettled()),
            (to, unsettled)
        );
    }
}

#[test]
fn a_cluster_with_a_key_a_lease_or_a_user_is_not_seeded() {
    let grant = Request::LeaseGrant(LeaseGrantRequest { id: 1, ttl: 9 });
    for command in [
        Envelope::client(None, put("a", 0)),
        Envelope::client(None, grant),
        change_of_users(),
    ] {
        // In one entry, so that the write is not yet published.
        let (mut bed, step) = (Bed::new(), Some(begin()));
        let begin = Envelope::moving(MoveCommand {
            step,
            ..MoveCommand::default()
        });
        bed.apply_frame(frame_of([command, begin]), 1).unwrap();
        assert_eq!(bed.move_mark(), MoveMark::default());
    }
}

#[test]
fn every_write_is_refused_in_a_closed_phase() {
    let requests = [
        put("a", 0),
        Request::DeleteRange(DeleteRangeRequest::default()),
        Request::Txn(TxnRequest::default()),
        compact(1),
        Request::LeaseGrant(LeaseGrantRequest { id: 1, ttl: 9 }),
        Request::LeaseRevoke(LeaseRevokeRequest { id: 1 }),
        Request::LeaseExpiry(LeaseExpiry { id: 1, term: 1 }),
        Request::LeaseCheckpoint(LeaseCheckpoints::default()),
    ];
    let mut writes = Vec::from(requests.map(|request| Envelope::client(None, request)));
    writes.push(Envelope::revert(None, RevertRequest::default()));
    writes.extend(
        auth::tests::set_up([])
            .into_iter()
            .map(|it| Envelope::auth(None, it)),
    );
    for phase in CLOSED {
        let mut bed = Bed::in_phase(phase);
        let before = bed.content();
        for write in &writes {
            assert_eq!(
                bed.ask(write.clone()),
                Err(ApplyError::Moved),
                "{phase:?}: {write:?}"
            );
        }
        assert_eq!(bed.content(), before);
    }
}

#[test]
fn users_change_only_once_the_way_back_is_closed() {
    let mut bed = Bed::in_phase(Open);
    bed.ask(Envelope::client(None, put("a", 0))).unwrap();
    assert_eq!(bed.ask(change_of_users()), Err(ApplyError::WayBackOpen));
    bed.advance(MoveStep::Close(String::new())).unwrap();
    bed.ask(change_of_users()).unwrap();
    assert_eq!(bed.advance(MoveStep::Hold(())), Err(ApplyError::Superseded));
}

#[test]
fn a_frame_with_a_step_has_version_5_whatever_follows() {
    let step = Envelope::moving(MoveCommand::default());
    let revert = Envelope::revert(None, RevertRequest::default());
    let changes = Envelope::changes(Default::default(), Vec::new());
    assert_eq!(frame_of([step, change_of_users(), revert, changes])[0], 5);
}

#[test]
fn late_repeated_and_foreign_announcements_change_nothing() {
    let foreign = AnnounceRequest {
        source_instance: 1,
        ..promoted(2, 9)
    };
    hear(&[
        (foreign, Open),
        (standby(0, 9, Cutting), Open),
        (standby(1, 4, Following), Open),
        (standby(1, 3, Cutting), Open),
        (standby(1, 5, Cutting), Fenced),
        (standby(1, 4, Following), Fenced),
        (standby(1, 5, Cutting), Fenced),
        (standby(1, 6, Following), Open),
        (standby(1, 5, Cutting), Open),
    ]);
}

#[test]
fn of_two_standbys_only_the_holder_of_the_fence_decides() {
    let mark = hear(&[
        (standby(1, 3, Cutting), Fenced),
        (standby(2, 3, Cutting), Fenced),
        (standby(2, 4, Following), Fenced),
        (standby(2, 5, Open), Fenced),
        (standby(1, 4, Open), Following),
        (standby(2, 6, Cutting), Following),
    ]);
    assert_eq!(
        (mark.source.instance, mark.source.cluster_id, mark.fenced_by),
        (1, 101, 0)
    );
}

#[test]
fn a_promotion_or_a_cut_behind_a_broken_fence_deposes_the_source() {
    hear(&[(promoted(1, 3), Deposed), (standby(2, 3, Cutting), Deposed)]);
    hear(&[
        (standby(1, 3, Cutting), Fenced),
        (promoted(2, 3), Deposed),
        (standby(1, 4, Following), Deposed),
    ]);
    let mut bed = Bed::in_phase(Fenced);
    // The repetition does not depose it again.
    for phase in [Deposed, Open] {
        bed.advance(MoveStep::Reopen(())).unwrap();
        bed.advance(announce(standby(1, 2, Open))).unwrap();
        assert_eq!(bed.move_mark().phase(), phase);
    }
}
