//! The course of a case: the seed, the cut or a promotion, and the return to etcd.

use std::{path::Path, time::Duration};

use quoin_proto::etcdserverpb::{AlarmRequest, alarm_request::AlarmAction};
use quoin_proto::quoinapipb::{
    MovePhase, MoveRequest, MoveResponse, MoveStatusResponse, move_client::MoveClient,
    move_request::Verb,
};
use quoin_tests::{moving, wait, wires::Trouble};
use tokio::{sync::oneshot, task::JoinSet, time::timeout};

use super::{
    case::{Case, Fault, Stage},
    load::{Clients, grant_lease},
    pair::{MEMBERS_COUNT, Pair, ensure},
};
use crate::{Error, Result};

/// Short, so that etcd's writers keep meeting the fence.
const ETCD_PUT_TIMEOUT: Duration = Duration::from_secs(2);

/// A verb may fail during an election, or on a connection to a member that was killed.
const ATTEMPTS_MAX: usize = 3;

/// Plays one case, and says how the move took the fault. Without `etcd`, a Quoin passes for it.
///
/// # Errors
/// A check fails, or the step is not reached. The error names the folders with logs and data.
pub async fn play(case: Case, etcd: Option<&Path>) -> Result<String> {
    let mut pair = Pair::prepare(case, etcd)?;
    let Err(error) = Box::pin(pair.play()).await else {
        return Ok(pair.notes.join("; "));
    };
    let [quoin, etcd] = [pair.quoin.keep(), pair.etcd.keep()].map(Option::unwrap_or_default);
    let (quoin, etcd) = (quoin.display(), etcd.display());
    let text = format!("{error}; logs and data: {quoin} (Quoin), {etcd} (etcd)");
    Err(Error::malformed(case.to_string(), text))
}

impl Pair {
    async fn play(&mut self) -> Result<()> {
        self.seed().await?;
        let _renewers = Clients::renewing(&self.quoin)?;
        self.fault_in(Stage::Follow, None).await?;
        self.ledger.put_on_all(&self.quoin, "Quoin").await?;
        if self.case.stage() == Stage::Promote {
            self.promote().await?;
            return self.check_open().await;
        }
        self.fault_in(Stage::Cut, Some(Verb::Cut)).await?;
        self.complete(Verb::Cut, MovePhase::Open).await?;
        self.ledger.put_on_all(&self.quoin, "Quoin").await?;
        self.etcd_writers.stop().await;
        self.wait_fenced().await?;
        self.fences = self.alarm(AlarmRequest::default()).await?;
        self.fault_in(Stage::Guard, None).await?;
        self.fault_in(Stage::Back, Some(Verb::Back)).await?;
        if self.lacks_intruder().await? {
            return self.check_open().await;
        }
        self.complete(Verb::Back, MovePhase::Following).await?;
        self.fault_in(Stage::LateFence, None).await?;
        self.check_returned().await
    }

    async fn seed(&mut self) -> Result<()> {
        self.etcd.start_all()?;
        self.etcd.wait_ready().await?;
        self.ledger.put_on_all(&self.etcd, "etcd").await?;
        grant_lease(&self.etcd).await?;
        let _renewers = Clients::renewing(&self.etcd)?;
        self.etcd_writers = Clients::writing(&self.etcd, &self.ledger, ETCD_PUT_TIMEOUT)?;
        self.quoin_writers = Clients::writing(&self.quoin, &self.ledger, wait::DEADLINE)?;
        if self.case.stage() == Stage::Seed {
            let armed = [(
                quoin_failpoint::VARIABLE,
                format!("{}=pause", self.case.point),
            )];
            for member in 0..MEMBERS_COUNT {
                self.quoin.start_member_with(member, &armed)?;
            }
            self.inject(self.wait_paused().await?).await?;
            return self.recover().await;
        }
        self.quoin.start_all()?;
        self.quoin.wait_ready().await
    }

    /// Quoin has every put of etcd's clients before the link breaks, so none may be lost.
    async fn promote(&mut self) -> Result<()> {
        self.etcd_writers.stop().await;
        self.ledger.put_on_all(&self.quoin, "Quoin").await?;
        self.break_link(Trouble::Refuse)?;
        self.arm().await?;
        self.inject_during(Verb::Promote).await?;
        self.complete(Verb::Promote, MovePhase::Open).await?;
        self.etcd.wires()?.mend();
        self.recover().await
    }

    /// Injects the fault if the case's step belongs to `stage`, which `verb` starts.
    async fn fault_in(&mut self, stage: Stage, verb: Option<Verb>) -> Result<()> {
        if self.case.stage() != stage {
            return Ok(());
        }
        self.arm().await?;
        match stage {
            Stage::Guard => drop(self.lift_fence().await?),
            Stage::LateFence => self.set_alarms(AlarmAction::Activate, &self.fences).await?,
            _ => {}
        }
        match verb {
            Some(verb) => self.inject_during(verb).await?,
            None => self.inject(self.wait_paused().await?).await?,
        }
        self.recover().await
    }

    async fn inject_during(&mut self, verb: Verb) -> Result<()> {
        let mut request = forced(verb);
        if self.case.fault == Fault::CutLink {
            // The default, which runs out during the outage.
            request.pause_millis_max = 0;
        }
        let survivor = (self.quoin.wait_leader().await? + 1) % MEMBERS_COUNT;
        let (mut client, mut call) = (
            MoveClient::new(self.quoin.channel(survivor)?),
            JoinSet::new(),
        );
        let (paused_tx, mut paused) = oneshot::channel();
        call.spawn(async move {
            // On a loaded machine, an election can end the verb before its step.
            let mut reply = client.act(request).await;
            for _ in 1..ATTEMPTS_MAX {
                let is_done = reply.as_ref().is_ok_and(|reply| reply.get_ref().is_done);
                if is_done || paused.try_recv().is_ok() {
                    break;
                }
                reply = client.act(request).await;
            }
            reply.map(tonic::Response::into_inner)
        });
        let leader = self.wait_paused().await.map_err(|error| {
            Error::malformed(
                "move",
                format!("{error}; the verb: {:?}", call.try_join_next()),
            )
        })?;
        let _ = paused_tx.send(());
        self.inject(leader).await?;
        let Ok(Some(Ok(reply))) = timeout(moving::DEADLINE, call.join_next()).await else {
            return ensure(false, "the verb did not end");
        };
        self.check_reply(verb, reply.ok()).await
    }

    /// A verb that says it is done must have changed the phase.
    async fn check_reply(&mut self, verb: Verb, reply: Option<MoveResponse>) -> Result<()> {
        let is_open = self.settled().await?.phase() == MovePhase::Open;
        let went_on = is_open != (verb == Verb::Back);
        let course = if went_on { "went on" } else { "fell back" };
        self.notes.push(format!("{verb:?} {course}"));
        let is_done = reply.as_ref().is_some_and(|reply| reply.is_done);
        ensure(went_on || !is_done, format!("fell back after {reply:?}"))?;
        let must_fall_back = match self.case.fault {
            Fault::Abort => true,
            Fault::Lift | Fault::LiftAndWrite => {
                matches!(self.case.point, "move-before-drain" | "move-before-check")
            }
            _ => false,
        };
        ensure(!(must_fall_back && went_on), format!("went on: {reply:?}"))
    }

    /// The move must serve again without a verb, and before a killed leader is started.
    async fn recover(&mut self) -> Result<()> {
        self.ledger.put_on_all(&self.quoin, "Quoin").await?;
        match self.settled().await?.phase() {
            MovePhase::Open => self.wait_fenced().await?,
            _ => self.ledger.put_on_all(&self.etcd, "etcd").await?,
        }
        for cluster in [&mut self.etcd, &mut self.quoin] {
            cluster.start_all()?;
            cluster.wait_ready().await?;
        }
        Ok(())
    }

    /// Runs `verb`, unless the move is in the phase to which it leads.
    async fn complete(&mut self, verb: Verb, phase: MovePhase) -> Result<()> {
        let mut failures = Vec::new();
        while self.settled().await?.phase() != phase {
            ensure(failures.len() < ATTEMPTS_MAX, failures.join("; "))?;
            let leader = self.quoin.wait_leader().await?;
            match moving::complete(&self.quoin, leader, forced(verb)).await {
                Ok(_) => break,
                Err(error) => failures.push(error.to_string()),
            }
        }
        let reasons = failures.iter().filter_map(|failure| failure.lines().last());
        self.notes
            .extend(reasons.map(|it| format!("repeated after {it}")));
        let status = self.settled().await?;
        ensure(
            status.phase() == phase,
            format!("after {verb:?}: {status:?}"),
        )
    }

    /// Waits until a leader reports a phase in which one side takes writes.
    async fn settled(&self) -> Result<MoveStatusResponse> {
        self.quoin.wait_leader().await?;
        moving::wait_status(&self.quoin, "the move to go on or fall back", |status| {
            matches!(status.phase(), MovePhase::Following | MovePhase::Open)
        })
        .await
    }
}

/// Forced, because etcd keeps its writers through the cut.
fn forced(verb: Verb) -> MoveRequest {
    MoveRequest {
        force: true,
        ..moving::request(verb)
    }
}
