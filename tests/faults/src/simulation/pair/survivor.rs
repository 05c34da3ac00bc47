//! The end of some promotions: all is lost but a member of the standby from before the promotion.
//!
//! The operator forces it, and promotes it again. That must pass the revisions of any promotion
//! that it has missed. The oracle knows one history of a cluster, so it stops watching this one.

use quoin_raft::storage::Loss;
use quoin_state::moving::PROMOTION_BUMP_MAX;

use super::clusters::Pair;
use crate::simulation::{image::Image, side::Side};

/// Milliseconds that outlast any run.
const FOR_GOOD: u64 = u64::MAX / 2;

/// A member of the standby, as it was before the promotion.
pub(super) struct Survivor {
    id: u64,
    image: Image,
    /// The segment of the image's log that lacks a misdirected write.
    damaged: Option<std::path::PathBuf>,
    /// Of the move's mark in the image.
    session: u64,
}

impl Pair {
    pub(super) fn survivor(&self, standby: usize) -> Option<Survivor> {
        let leader = self.worlds[standby].leader()?;
        Some(Survivor {
            id: leader.id,
            image: leader.image(),
            damaged: leader.damaged.clone(),
            session: self.mark(standby).session,
        })
    }

    pub(super) fn end_with_survivor(&mut self, standby: usize, survivor: Survivor) {
        let Survivor {
            id,
            image,
            damaged,
            session,
        } = survivor;
        self.ledger().survivor = Some(standby);
        self.has_own_clients = [false; 2];
        self.link.quality.lock().cut_until = u64::MAX;
        let world = &mut self.worlds[standby];
        for other in Vec::from_iter(world.members.keys().copied()) {
            let back_after = if other == id { 1 } else { FOR_GOOD };
            world.crash(other, Loss::Mix, false, back_after);
        }
        let Some(member) = world.members.get_mut(&id).filter(|it| !it.is_removed) else {
            return;
        };
        member.attach(image);
        member.damaged = damaged;
        if let Err(error) = member.force() {
            // The member is right to refuse a log with a hole.
            if member.is_damaged() && error.to_string().contains("log is corrupt") {
                return;
            }
            return self.record.violated(|| format!("not forced: {error}"));
        }
        let state = move |pair: &Self| {
            let member = pair.worlds[standby].members.get(&id);
            let running = member.and_then(|it| it.running());
            running.map_or_else(Side::default, |it| Side::read(it.store()))
        };
        // The note precedes the leader's first session, so the flag can go from then on.
        self.expect("the forced member does not lead", |pair| {
            state(pair).mark.session > session
        });
        let world = &mut self.worlds[standby];
        world.crash(id, Loss::Mix, false, 1);
        world
            .members
            .entry(id)
            .and_modify(|it| it.is_forced = false);
        self.repeat(
            "the forced member is not promoted",
            |pair| pair.promote(standby, 0),
            |pair| state(pair).mark.is_promoted && state(pair).mark.takes_writes(),
        );
        let Side { mark, revision, .. } = state(self);
        if revision <= mark.cut_revision + i64::from(PROMOTION_BUMP_MAX) {
            let text = format!("a forced standby opens at {revision}, which it may have used");
            self.record.violated(|| text);
        }
        self.record.count("move-forced-standby");
    }
}
