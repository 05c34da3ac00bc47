//! `quoinrepairpb.Repair`: a member whose state is wrong gets the leader's.
//!
//! The member is asked itself, because only it can hold its apply still. It leaves
//! quarantine once its digest and the leader's are equal behind an entry that it has
//! applied to the new state, and, if that was what differed, their hashes of what is
//! stored: that the state came from the leader is not taken for proof.

use std::time::Duration;

use quoin_proto::{
    etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction},
    quoinpb::{StateHashBegin, command::Request as CommandRequest},
    quoinrepairpb::{RepairRequest, RepairResponse},
    server::quoinrepairpb::repair_server::Repair,
};
use quoin_raft::ReplaceError;
use quoin_state::agreement::{Parting, Subject};
use tokio::{sync::Mutex, time::Instant};
use tonic::{Request, Response, Status};

use crate::service::{Context, status};

/// Pause between two looks at whether the new state can be compared yet.
const VERIFY_PAUSE: Duration = Duration::from_millis(50);

/// Longest time for hashing everything that is stored, here and on the leader.
const HASH_PATIENCE: Duration = Duration::from_secs(600);

/// Care of this member's state.
#[derive(Debug)]
pub(crate) struct RepairService {
    context: Context,
    /// Held from the look at the quarantine to its end: a member that serves again must
    /// not hold its apply still for a second repair.
    turn: Mutex<()>,
}

impl RepairService {
    /// The service over `context`.
    pub(crate) fn new(context: Context) -> Self {
        let turn = Mutex::default();
        Self { context, turn }
    }

    /// Repairs this member. If it `is_unattended`, it replaces no state that only differs.
    pub(crate) async fn run(&self, is_unattended: bool) -> Result<RepairResponse, Status> {
        let context = &self.context;
        let turn = self.turn.try_lock();
        let _turn = turn.map_err(|_| status::not_replaced(&ReplaceError::InProgress))?;
        let divergence = (context.quarantine.divergence()).ok_or_else(status::nothing_to_repair)?;
        if is_unattended && !divergence.is_unreadable {
            return Err(status::quarantined(Some(divergence)));
        }
        self.check_history().await?;
        tracing::info!(
            "differed-index" = divergence.differed_index,
            "replacing the state of this member by the leader's"
        );
        let replaced = context.node.replace_state().await;
        let installed_index = replaced.map_err(|error| status::not_replaced(&error))?;
        let verified_index = self.verify(installed_index).await?;
        // The comparisons read through the caches, which hide a disk that still fails.
        let read = context.backend.read_back().await;
        read.map_err(|error| status::internal(&error))?;
        if divergence.is_of_hash {
            tokio::select! {
                biased;
                // A hash that meets damage never arrives.
                damage = self.meets_damage() => return Err(damage),
                compared = self.verify_stored(installed_index) => compared?,
            }
        }
        self.release().await?;
        context.metrics.digest.repairs_total.inc();
        tracing::info!(
            "installed-index" = installed_index,
            "verified-index" = verified_index,
            "state of this member is repaired; it serves again"
        );
        Ok(RepairResponse {
            header: Some(context.current_header()),
            differed_index: divergence.differed_index,
            installed_index,
            verified_index,
        })
    }

    /// Waits until the digest is equal to the leader's behind an entry after
    /// `installed`, the digest of which came with the state; answers at which.
    async fn verify(&self, installed: u64) -> Result<u64, Status> {
        match self.compare(installed).await? {
            Some(Parting::Nowhere(index)) => Ok(index),
            Some(Parting::At(index) | Parting::AtOrBefore(index)) => {
                Err(status::repaired_state_differs(index))
            }
            None => Err(status::repaired_state_not_compared(installed)),
        }
    }

    /// Refuses unless epochs or equal digests prove that the leader has this member's history.
    async fn check_history(&self) -> Result<(), Status> {
        let context = &self.context;
        if context.quarantine.had_epochs() {
            return Ok(());
        }
        // A leader would compare with itself.
        match context.node.status().leader {
            None => Err(status::not_replaced(&ReplaceError::NoLeader)),
            Some(leader) if leader == context.header.member_id => {
                Err(status::not_replaced(&ReplaceError::Leads))
            }
            Some(_) => match self.compare(0).await? {
                Some(Parting::Nowhere(_)) => Ok(()),
                _ => Err(status::history_unproven()),
            },
        }
    }

    /// Compares digests with the leader until they differ, or are equal behind entry `after`.
    /// `None` if neither happens in time.
    async fn compare(&self, after: u64) -> Result<Option<Parting>, Status> {
        let context = &self.context;
        if let Some(own) = context.agreement.own(context.header.member_id) {
            // Something to compare in an idle cluster too.
            let voted = context.vote(own, Subject::Digest).await;
            voted.map_err(|error| status::proposal(&error))?;
        }
        let deadline = Instant::now() + context.limits.timeout;
        loop {
            let theirs = context
                .leaders_ring()
                .await
                .map_err(|it| context.failed_call(it))?;
            match context.agreement.ring().parting(&theirs) {
                Some(Parting::Nowhere(index)) if index <= after => {}
                None => {}
                parting => return Ok(parting),
            }
            if Instant::now() >= deadline {
                return Ok(None);
            }
            tokio::time::sleep(VERIFY_PAUSE).await;
        }
    }

    async fn meets_damage(&self) -> Status {
        loop {
            if let Some(damage) = self.context.backend.damage() {
                return status::internal(&damage);
            }
            tokio::time::sleep(VERIFY_PAUSE).await;
        }
    }

    /// Compares what is stored.
    async fn verify_stored(&self, installed: u64) -> Result<(), Status> {
        let context = &self.context;
        let compared = async {
            let begin = CommandRequest::StateHashBegin(StateHashBegin {});
            let agreement = &context.agreement;
            agreement.hash_now(context.propose(begin)).await?;
            let ask = |index| context.leaders_hash(index);
            let pair = agreement
                .compare_with_leader(ask)
                .await
                .map_err(|it| context.failed_call(it))?;
            match pair.is_equal {
                true => Ok(()),
                false => Err(status::repaired_state_differs(pair.index)),
            }
        };
        let compared = tokio::time::timeout(HASH_PATIENCE, compared).await;
        compared.map_err(|_| status::repaired_state_not_compared(installed))?
    }

    /// Clears the alarm, and then serves again. An alarm that is left would begin a quarantine.
    async fn release(&self) -> Result<(), Status> {
        let (context, quarantine) = (&self.context, self.context.quarantine.clone());
        let _turn = context.quarantine.alarm_turn().lock().await;
        let member_id = context.header.member_id;
        // An alarm that an operator has raised for the whole cluster stays.
        if context.alarms.quarantined_since(member_id).is_some() {
            let clear = AlarmRequest {
                action: AlarmAction::Deactivate as i32,
                member_id,
                alarm: AlarmType::Corrupt as i32,
            };
            context.propose(CommandRequest::Alarm(clear)).await?;
            // A start would find the alarm in the last checkpoint, and refuse to force this member.
            let saved = context.backend.checkpoint().await;
            saved.map_err(|error| status::internal(&error))?;
        }
        let left = tokio::task::spawn_blocking(move || quarantine.leave()).await;
        left.map_err(|error| status::internal(&error))?
            .map_err(|error| status::internal(&error))
    }
}

#[tonic::async_trait]
impl Repair for RepairService {
    async fn repair(
        &self,
        request: Request<RepairRequest>,
    ) -> Result<Response<RepairResponse>, Status> {
        let context = &self.context;
        let member_id = context.header.member_id;
        if request.get_ref().member_id != member_id {
            return Err(status::other_member(member_id));
        }
        self.run(false).await.map(Response::new)
    }
}
