//! Takes this member out of service, and keeps its quarantine and its alarm in step.
//!
//! A member that has diverged takes itself out, step by step, each tried again
//! until it is done: it refuses clients and notes that on disk, no longer stands
//! for election, hands leadership over, looks up where it parted, and raises its
//! alarm. A quorum that agrees goes on. So does a member that cannot read what it has
//! stored, as long as another one leads in its place.

use std::io;

use quoin_base::error_chain::error_chain;
use quoin_proto::{
    etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction},
    quoinpb::{Quarantine as QuarantineCommand, command::Request},
};
use quoin_state::agreement::{Divergence, Parting, Quarantine};
use quoin_store::mvcc;

use super::AgreementDuty;

impl AgreementDuty {
    /// Enters the quarantine of which this member knows only by its alarm.
    pub(super) async fn heed_alarm(&self) {
        let since = || self.alarms.quarantined_since(self.member_id);
        // With known damage, `see_to_damage` has raised the alarm and may take it back.
        if self.store.damage().is_none() || self.quarantine.is_presumed() {
            self.quarantine.presume(since());
        }
        if !self.quarantine.is_presumed() {
            return;
        }
        self.node.set_standing(false);
        let Ok(_turn) = self.quarantine.alarm_turn().try_lock() else {
            return;
        };
        if !self.catch_up().await {
            return;
        }
        let is_last = (self.node.voters().iter()).all(|id| self.alarms.is_corrupt(*id));
        if is_last && self.quarantine.remembers_damage() {
            // It crashed in `take_leave`, and would have found that it is needed.
            self.withdraw(self.member_id).await;
            return self.quarantine.presume(since());
        }
        self.quarantine.presume(since());
        // The votes tell more than the alarm, if this member still has them.
        self.review().await;
        let presumed = (self.quarantine.divergence()).filter(|_| self.quarantine.is_presumed());
        if let Some(divergence) = presumed {
            *self.unexplained.lock() = Some(divergence);
            self.enter(divergence).await;
            tracing::error!(
                "local-member-id" = format!("{:x}", self.member_id),
                "this member has the alarm CORRUPT, and stops serving until it is repaired; run \
                 'quoinctl member repair'"
            );
        }
    }

    /// Takes damage for the cause of an alarm, so that `--self-repair` can act. A failing disk may
    /// not have kept the record of it.
    pub(super) async fn explain(&self) {
        let is_damaged = self.store.damage().is_some();
        let Some(known) = self.unexplained.lock().take_if(|_| is_damaged) else {
            return;
        };
        let explained = Divergence {
            is_unreadable: true,
            ..known
        };
        self.write_down(move |quarantine| quarantine.refine(known, explained))
            .await;
    }

    /// Takes this member out of service for what it cannot read, if it can be spared.
    pub(super) async fn see_to_damage(&self, damage: &mvcc::Error, is_told: &mut bool) {
        if !std::mem::replace(is_told, true) {
            tracing::error!(
                "local-member-id" = format!("{:x}", self.member_id),
                damage = error_chain(damage),
                "this member cannot read all that it has stored: check its disk"
            );
        }
        let index = self.node.status().applied_index;
        // First, so that a member that crashes in `take_leave` knows the cause of its alarm.
        self.remember_damage(true).await;
        // That can take seconds, in which a clean scrub may have ended the report.
        if !self.take_leave(index).await || self.store.damage().is_none() {
            self.withdraw(self.member_id).await;
            return;
        }
        self.enter(Divergence {
            found_index: index,
            differed_index: index,
            is_located: true,
            is_of_hash: true,
            is_unreadable: true,
        })
        .await;
        tracing::error!(
            "local-member-id" = format!("{:x}", self.member_id),
            "this member stops serving until it is repaired; run 'quoinctl member repair'"
        );
        self.isolate().await;
    }

    pub(super) async fn remember_damage(&self, is_damaged: bool) {
        if self.quarantine.remembers_damage() == is_damaged || self.is_writing() {
            return;
        }
        let quarantine = self.quarantine.clone();
        let written = self.write(move || quarantine.remember_damage(is_damaged));
        if let Err(error) = written.await {
            tracing::debug!(%error, "the record of damage has to be changed at the next look");
        }
    }

    /// Says through the log that this member goes out of service; false if it is needed.
    async fn take_leave(&self, index: u64) -> bool {
        let leads = self.node.status().leader == Some(self.member_id);
        // Others that are away, wrong themselves or in want of a snapshot cannot serve in
        // its place; one that takes over can.
        if leads && let Err(error) = self.node.transfer_leadership(None, self.patience).await {
            tracing::debug!(%error, "nobody can take over from a member with a damaged state");
            return false;
        }
        if !self.is_led_by_another() {
            return false;
        }
        crate::archive::leave_writers(self).await;
        let request = QuarantineCommand {
            member_id: self.member_id,
            index,
        };
        // Through the log first: of members that are damaged at the same time, the last
        // to say so sees the others out of service, and stays.
        self.propose(Request::Quarantine(request)).await && self.is_led_by_another()
    }

    /// Whether another member leads that is not known to be wrong.
    fn is_led_by_another(&self) -> bool {
        let leader = self.node.status().leader;
        leader.is_some_and(|id| id != self.member_id && !self.alarms.is_corrupt(id))
    }

    /// Takes back that a member is out of service.
    pub(super) async fn withdraw(&self, member_id: u64) {
        if self.alarms.quarantined_since(member_id).is_some() {
            let clear = AlarmRequest {
                action: AlarmAction::Deactivate as i32,
                member_id,
                alarm: AlarmType::Corrupt as i32,
            };
            self.propose(Request::Alarm(clear)).await;
        }
    }

    /// Begins the quarantine.
    pub(super) async fn enter(&self, divergence: Divergence) {
        let has_epochs = self.store.read().point().is_some();
        self.quarantine.note_epochs(has_epochs);
        self.write_down(move |quarantine| quarantine.enter(divergence))
            .await;
    }

    async fn write_down(&self, write: impl FnOnce(Quarantine) -> io::Result<()> + Send + 'static) {
        let quarantine = self.quarantine.clone();
        if let Err(error) = self.write(move || write(quarantine)).await {
            tracing::error!(%error, "the quarantine could not be written down; do not restart");
        }
    }

    /// One round of what a member in quarantine has to see to.
    pub(super) async fn isolate(&self) {
        self.node.set_standing(false);
        if self.node.status().leader == Some(self.member_id) {
            match self.node.transfer_leadership(None, self.patience).await {
                Ok(()) => tracing::info!("handed leadership over: the state here is wrong"),
                Err(error) => {
                    tracing::warn!(%error, "cannot hand leadership over yet");
                    return;
                }
            }
        }
        self.locate().await;
        let turn = self.quarantine.alarm_turn().try_lock();
        let (Ok(_turn), Some(divergence)) = (turn, self.quarantine.divergence()) else {
            return;
        };
        if divergence.is_located && !self.alarms.is_corrupt(self.member_id) {
            let request = QuarantineCommand {
                member_id: self.member_id,
                index: divergence.differed_index,
            };
            self.propose(Request::Quarantine(request)).await;
        }
    }

    /// Looks up where the state parted from the leader's, and says so.
    async fn locate(&self) {
        let Some(found) = self
            .quarantine
            .divergence()
            .filter(|found| !found.is_located && !self.is_writing())
        else {
            return;
        };
        let theirs = match self.leaders_ring().await {
            Ok(ring) => ring,
            Err(reason) => {
                tracing::debug!(%reason, "cannot ask where states parted yet");
                return;
            }
        };
        let parting = self.agreement.ring().parting(&theirs);
        let (differed_index, is_exact) = match parting {
            Some(Parting::At(index)) => (index, true),
            Some(Parting::AtOrBefore(index)) => (index.min(found.found_index), false),
            Some(Parting::Nowhere(_)) | None => (found.found_index, false),
        };
        tracing::error!(
            "local-member-id" = format!("{:x}", self.member_id),
            "found-index" = found.found_index,
            "differed-index" = differed_index,
            "is-exact" = is_exact,
            "state of this member differs from the quorum's; it stops serving until it is repaired"
        );
        let located = Divergence {
            differed_index,
            is_located: true,
            ..found
        };
        // A repair may have ended it meanwhile.
        self.write_down(move |quarantine| quarantine.refine(found, located))
            .await;
    }
}
