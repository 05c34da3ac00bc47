//! Applies the steps of a move, each only in its phases.

use prost::Message;
use quoin_proto::quoinapipb::MovePhase::{
    self, Cutting, Deposed, Fenced, Following, Open, Returning, Seeding,
};
use quoin_store::backend::{MOVE_ROW, Table};

use super::{State, applier::EntryContext, followed, kv, staged};
use crate::moving::{MoveCommand, MoveMark, MoveStep};
use crate::proposal::{ApplyError, Outcome, Reply};

pub(super) fn apply(state: &State, context: &mut EntryContext<'_>, command: &MoveCommand) -> Reply {
    let mark = state.moving.mark();
    if command.term.is_some_and(|term| term != context.term)
        || command
            .session
            .is_some_and(|session| session != mark.session)
    {
        return Err(ApplyError::Superseded);
    }
    apply_step(
        state,
        context,
        command.step.as_ref().ok_or(ApplyError::Unknown)?,
    )
}

fn apply_step(state: &State, context: &mut EntryContext<'_>, step: &MoveStep) -> Reply {
    let mark = state.moving.mark();
    match step {
        MoveStep::Part(part) => {
            if let Some(whole) = staged::add(context.tx, part)? {
                return apply_step(state, context, &whole);
            }
        }
        MoveStep::Seed(batch) if mark.phase() == Seeding => followed::seed(state, context, batch)?,
        MoveStep::Changes(batch) if mark.follows() => followed::changes(state, context, batch)?,
        MoveStep::Delete(deletion) if mark.follows() => followed::delete(state, context, deletion)?,
        MoveStep::Rows(rows) if mark.follows() => followed::polled_rows(state, context, rows)?,
        MoveStep::Granted(lease) => {
            followed::grant(state, context, lease, mark.phase() == Following)?
        }
        // Another path may have brought the compaction already.
        MoveStep::Compacted(revision) => drop(context.tx.compact(*revision)),
        step => {
            let (before, mut mark) = (&mark, MoveMark::clone(&mark));
            change_mark(state, context, &mut mark, step)?;
            mark.check_invariants(before);
            context
                .tx
                .put_row(Table::Meta, MOVE_ROW, &mark.encode_to_vec());
            state.moving.publish(mark);
        }
    }
    Ok(Outcome::Done)
}

fn change_mark(
    state: &State,
    context: &mut EntryContext<'_>,
    mark: &mut MoveMark,
    step: &MoveStep,
) -> Result<(), ApplyError> {
    let revision = context.tx.current();
    match (step, mark.phase()) {
        (MoveStep::Begin(seeding), MovePhase::None) if revision == 1 && state.is_empty() => {
            (mark.instance, mark.source) = (seeding.instance, seeding.source);
            mark.enter(Seeding);
        }
        (MoveStep::Announce(announcement), MovePhase::None) => {
            mark.instance = announcement.instance;
            mark.enter(Open);
        }
        (_, MovePhase::None) => return Err(ApplyError::Superseded),
        (MoveStep::Announce(announcement), _) => mark.hear(&announcement.standby),
        (MoveStep::Attach(()), phase) => {
            mark.session += 1;
            match phase {
                Cutting => mark.fall_back(),
                Returning => mark.enter(Open),
                _ => {}
            }
        }
        (MoveStep::Begin(seeding), Seeding | Following) if seeding.source == mark.source => {
            mark.enter(Seeding)
        }
        (MoveStep::Seeded(()), Seeding) => {
            // The archive must not continue across the seeded revisions.
            context.tx.hold_history(None);
            mark.enter(Following);
        }
        (MoveStep::Halt(reason), Seeding | Following | Cutting | Open | Returning) => {
            mark.way_back_until = 0;
            (mark.is_halted, mark.problem) = (true, reason.clone())
        }
        (MoveStep::Settled(()), Seeding | Following) => mark.set_unsettled(MovePhase::None),
        (MoveStep::Cut(()), Following) if !mark.is_halted => mark.enter(Cutting),
        (MoveStep::Open(opening), Cutting) if opening.revision == revision => {
            followed::rows(state, context, opening.rows.clone())?;
            followed::refresh_leases(state, context)?;
            mark.open(revision, false);
            mark.way_back_until = opening.way_back_until;
        }
        (MoveStep::Promote(bump @ 1..), Following) => {
            followed::refresh_leases(state, context)?;
            context.skip_to(revision + i64::from(*bump));
            context.tx.hold_history(None);
            context
                .tx
                .compact(context.tx.current())
                .map_err(kv::refused)?;
            mark.open(revision, true);
        }
        (MoveStep::Mirrored(to), Open | Returning) => {
            mark.mirrored_revision = mark.mirrored_revision.max(*to)
        }
        (MoveStep::Stray(to), Open | Returning) => {
            (mark.stray_revision, mark.way_back_until) = (*to, 0)
        }
        (MoveStep::Close(reason), Open | Returning) => {
            (mark.problem, mark.way_back_until) = (reason.clone(), 0)
        }
        (MoveStep::Hold(()), Open) if mark.has_way_back() => mark.enter(Returning),
        (MoveStep::Return(at), Returning) if *at == revision => mark.fall_back(),
        (MoveStep::Reopen(()), Fenced | Deposed) => mark.enter(Open),
        _ => return Err(ApplyError::Superseded),
    }
    if mark.phase() == Returning && !mark.has_way_back() {
        mark.enter(Open);
    }
    Ok(())
}
