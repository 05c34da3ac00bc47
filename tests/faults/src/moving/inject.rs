//! Pauses a case's step, injects its fault, and resumes the step.

use std::time::Duration;

use quoin_proto::quoinapipb::move_request::Verb;
use quoin_tests::{cluster::refused, moving, wait, wires::Trouble};

use super::{
    case::{Fault, Stage},
    pair::{MEMBERS_COUNT, Pair, ensure},
};
use crate::{
    Result,
    failpoints::{arm, disarm},
};

/// Longer than the follower's timeout of 5 s, so that calls which it has given up arrive late.
const LINK_OUTAGE: Duration = Duration::from_secs(6);

impl Pair {
    /// Arms every member, because the leadership may move.
    pub(super) async fn arm(&self) -> Result<()> {
        for member in self.quoin.running() {
            arm(&self.quoin, member, self.case.point, "pause").await?;
        }
        Ok(())
    }

    /// Waits until Quoin's leader has logged the pause, and returns its position.
    pub(super) async fn wait_paused(&self) -> Result<usize> {
        let line = format!("failpoint {}: ", self.case.point);
        wait::until(self.case.point, moving::DEADLINE, async || {
            let logs = self.quoin.logs();
            let paused: Vec<_> = logs.iter().map(|(_, log)| log.contains(&line)).collect();
            ensure(paused.contains(&true), "the step was not reached")?;
            let leader = self.quoin.wait_leader().await?;
            ensure(paused.get(leader) == Some(&true), "only on other members").map(|()| leader)
        })
        .await
    }

    /// Leaves a single killed member down.
    pub(super) async fn inject(&mut self, leader: usize) -> Result<()> {
        match self.case.fault {
            Fault::KillQuoin => self.quoin.kill(leader)?,
            Fault::KillEtcd => self.etcd.kill(self.etcd.wait_leader().await?)?,
            Fault::CutLink => return self.cut_link().await,
            Fault::Lift => self.lift().await?,
            Fault::LiftAndWrite => self.lift_and_write().await?,
            Fault::LoseQuorum => self.lose_quorum(leader).await?,
            Fault::Abort => self.abort(leader).await?,
        }
        self.resume().await;
        Ok(())
    }

    async fn cut_link(&self) -> Result<()> {
        let held = self.break_link(Trouble::Hold)?;
        self.resume().await;
        wait::until_true("a call on the link", wait::DEADLINE, || held.bites() > 0).await?;
        tokio::time::sleep(LINK_OUTAGE).await;
        self.etcd.wires()?.mend();
        Ok(())
    }

    async fn lift(&mut self) -> Result<()> {
        self.etcd_writers.stop().await;
        wait::until("a fence to lift", wait::DEADLINE, async || {
            ensure(self.lift_fence().await?, "etcd has no alarm")
        })
        .await
    }

    /// Repeats both, because a guard that is not paused may raise the fence in between.
    async fn lift_and_write(&mut self) -> Result<()> {
        self.etcd_writers.stop().await;
        wait::until("a put on etcd", wait::DEADLINE, async || {
            self.lift_fence().await?;
            let put = self.intruder.put(self.etcd.kv(0)?).await;
            put.map_err(refused("put"))
        })
        .await
    }

    async fn lose_quorum(&mut self, leader: usize) -> Result<()> {
        let survivor = (leader + 1) % MEMBERS_COUNT;
        self.quoin.kill((leader + 2) % MEMBERS_COUNT)?;
        self.quoin.kill(leader)?;
        let status = moving::status(&self.quoin, survivor).await?;
        let advice = "start this cluster's members, and do not lift a fence by hand";
        ensure(
            status.problem.contains("no leader") && status.next.contains(advice),
            format!("the status does not say {advice:?}: {status:?}"),
        )?;
        if self.case.stage() != Stage::Back {
            self.check_etcd_refuses().await?;
        }
        self.quoin.start_all()
    }

    /// Both sides must serve writes while the step is still paused.
    async fn abort(&self, leader: usize) -> Result<()> {
        moving::complete(&self.quoin, leader, moving::request(Verb::Abort)).await?;
        self.ledger.put_on_all(&self.etcd, "etcd").await?;
        self.ledger.put_on_all(&self.quoin, "Quoin").await
    }

    async fn resume(&self) {
        for member in self.quoin.running() {
            disarm(&self.quoin, member, self.case.point).await;
        }
    }
}
