//! All members: started, waited for, restarted and stopped.
//!
//! A member that ends or cannot start is reported, and the others go on.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures_util::future::select_all;

use super::demonstration::{Clients, answers};
use super::member::Member;
use super::paint::Paint;
use super::settings::{MemberPlan, Plan};
use super::{LocalError, next_steps, say};

/// The members that run.
#[derive(Debug)]
pub(crate) struct Cluster {
    plan: Plan,
    paint: Paint,
    /// Found once: after a rebuild, Linux appends " (deleted)" to the path of the executable.
    program: PathBuf,
    members: Vec<Member>,
    /// Members that ended with status 0, which only a removal from the cluster causes.
    removed: Vec<String>,
}

impl Cluster {
    /// A cluster of which no member runs yet.
    pub(crate) fn new(plan: Plan, paint: Paint) -> Result<Self, LocalError> {
        let program = std::env::current_exe()
            .map_err(|error| LocalError(format!("cannot find this program: {error}")))?;
        Ok(Self {
            plan,
            paint,
            program,
            members: Vec::new(),
            removed: Vec::new(),
        })
    }

    pub(crate) fn plan(&self) -> &Plan {
        &self.plan
    }

    pub(crate) fn running(&self) -> &[Member] {
        &self.members
    }

    /// Starts the members that are down, and returns how many started.
    pub(crate) fn start_missing(&mut self) -> usize {
        let (initial_cluster, before) = (self.plan.initial_cluster(), self.members.len());
        for plan in self.down() {
            match Member::start(&self.program, &plan, &initial_cluster) {
                Ok(member) => self.members.push(member),
                Err(error) => say(&format!("\n  {} {error}\n", self.paint.red("down"))),
            }
        }
        self.members.len() - before
    }

    /// Waits until every running member answers a linearizable read.
    pub(crate) async fn wait_ready(&mut self) -> Result<(), LocalError> {
        let began = Instant::now();
        loop {
            if !self.has_quorum() {
                return Err(LocalError(
                    "too few members run for a quorum. Remove the cause above and start again, \
                     or start a new cluster with another --directory"
                        .to_owned(),
                ));
            }
            let plans: Vec<_> = self.members.iter().map(|it| it.plan.clone()).collect();
            tokio::select! {
                result = tokio::time::timeout(READY_PATIENCE, all_answer(&plans)) => {
                    let late = "the members did not become ready";
                    break result.map_err(|_| {
                        LocalError(format!("{late} within {READY_PATIENCE:?}; see their logs"))
                    })??;
                }
                result = self.report_next_end() => result?,
            }
        }
        let (ready, took) = (self.paint.green("ready"), began.elapsed().as_millis());
        say(&format!("\n  {ready} in {took} ms\n"));
        Ok(())
    }

    /// Waits for a member to end, and reports it; the last one's end is an error. Cancel-safe.
    pub(crate) async fn report_next_end(&mut self) -> Result<(), LocalError> {
        let ends = self.members.iter_mut();
        let (end, at, _) = select_all(ends.map(|member| Box::pin(member.ended()))).await;
        let member = self.members.remove(at);
        if end.is_removal {
            self.removed.push(member.plan.name.clone());
        }
        if self.members.is_empty() {
            let again = "No member is left; the same command starts them again.";
            return Err(LocalError(format!("{}\n  {again}", end.text)));
        }
        say(&format!("\n  {} {}\n", self.paint.red("down"), end.text));
        Ok(())
    }

    /// Says what the members that are down mean for clients, and how to start them.
    pub(crate) fn advise(&self) {
        let names: Vec<_> = self.down().into_iter().map(|plan| plan.name).collect();
        if !names.is_empty() {
            say(&next_steps::restart_text(&names, self.has_quorum()));
        }
    }

    /// Starts the members that are down, and reports each.
    pub(crate) fn restart(&mut self) {
        if self.down().is_empty() {
            say("\n  No member is down.\n");
        }
        let started_count = self.start_missing();
        for member in self.members.iter().rev().take(started_count).rev() {
            let (up, name, id) = (self.paint.green("up"), &member.plan.name, member.id);
            say(&format!("\n  {up} {name} runs again as process {id}\n"));
        }
    }

    /// Stops all members, in parallel.
    pub(crate) async fn stop(self) {
        for member in &self.members {
            member.ask_to_stop();
        }
        for member in self.members {
            member.stop().await;
        }
    }

    /// The members that neither run nor were removed.
    pub(crate) fn down(&self) -> Vec<MemberPlan> {
        let runs = |plan: &MemberPlan| self.members.iter().any(|it| it.plan.name == plan.name);
        let is_down = |plan: &&MemberPlan| !runs(plan) && !self.removed.contains(&plan.name);
        self.plan.members.iter().filter(is_down).cloned().collect()
    }

    fn has_quorum(&self) -> bool {
        self.members.len() > self.down().len()
    }
}

async fn all_answer(members: &[MemberPlan]) -> Result<(), LocalError> {
    for member in members {
        let clients = Clients::to(member)?;
        while !answers(&clients).await {
            tokio::time::sleep(POLL_PAUSE).await;
        }
    }
    Ok(())
}

/// Pause between two looks at a member that does not answer yet.
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// A cluster on one machine is up long before this.
const READY_PATIENCE: Duration = Duration::from_secs(60);
