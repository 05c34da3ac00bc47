//! Six clients without the role root, one for each member of etcd and of Quoin.
//!
//! The first three begin on etcd before Quoin exists, and change sides. The others stay on Quoin,
//! each with one watch stream and one keepalive stream for the whole case.

use std::{
    mem,
    sync::{Arc, atomic::Ordering},
    time::Instant,
};

use quoin_faults::checker::operation::Operation;
use quoin_tests::{cluster::Cluster, wait};
use tokio::{sync::watch, task::JoinSet};

use super::{
    client::{Client, Route, USER},
    history, workloads,
};
use crate::{
    Error, Result,
    etcd_files::facts::Access,
    programs::{STEP_DEADLINE, same},
};

/// The size of each cluster.
pub(super) const MEMBERS_COUNT: usize = 3;

/// Dropping it ends the clients.
pub(super) struct Load {
    clients: Vec<Arc<Client>>,
    tasks: JoinSet<Result<()>>,
    /// All watches deliver the changes after this revision.
    first_revision: i64,
    may_lose_tokens: bool,
}

impl Load {
    /// Starts the clients on etcd, which is at `first_revision`.
    pub(super) async fn start(
        etcd: &Cluster,
        first_revision: i64,
        may_lose_tokens: bool,
    ) -> Result<Self> {
        let mut load = Self {
            clients: Vec::new(),
            tasks: JoinSet::new(),
            first_revision,
            may_lose_tokens,
        };
        for member in 0..MEMBERS_COUNT {
            let access = Access::open(etcd, member)?.sign_in(USER, USER).await?;
            load.spawn(Route::Etcd, access, None);
        }
        Ok(load)
    }

    /// Starts the clients on Quoin, and logs the others in there.
    pub(super) async fn add(&mut self, quoin: &Cluster) -> Result<()> {
        for (member, client) in self.clients.clone().iter().enumerate() {
            let access = Access::open(quoin, member)?.sign_in(USER, USER).await?;
            *client.quoin.lock() = Some(access.clone());
            self.spawn(Route::Quoin, client.etcd.clone(), Some(access));
        }
        Ok(())
    }

    /// Gives the first three clients a route, and waits until they work there.
    pub(super) async fn change_over(&mut self, route: Route) -> Result<()> {
        for client in self.clients.iter().take(MEMBERS_COUNT) {
            client.route.send_replace(route);
        }
        self.advance(route).await
    }

    /// Waits until each workload has begun and completed a round. The first three clients must
    /// then be on `route`.
    pub(super) async fn advance(&mut self, route: Route) -> Result<()> {
        let progress = |load: &Self| -> Vec<usize> {
            load.clients
                .iter()
                .flat_map(|it| it.history.lock().progress())
                .collect()
        };
        let before = progress(self);
        let advanced = self.until("each workload to advance", |load| {
            let now = progress(load);
            let is_done = now
                .iter()
                .zip(&before)
                .all(|(now, before)| *now >= before + 2);
            same(&format!("from {before:?} to {now:?}"), true, is_done)
        });
        advanced.await?;
        let mut moving = self.clients.iter().take(MEMBERS_COUNT);
        moving.try_for_each(|it| same("a client's route", route, *it.route.borrow()))
    }

    /// Abandons a lock at Quoin and waits for its expiry. The held locks have the same TTL, so
    /// they survive this only if their renewals work.
    pub(super) async fn outlast_ttl(&mut self) -> Result<()> {
        let client = Arc::clone(&self.clients[MEMBERS_COUNT]);
        let began = Instant::now();
        let lease = workloads::grant(&client, workloads::LOCK_SECONDS).await?;
        let key = workloads::lock(&client, "load/abandoned", lease).await?;
        let expired =
            wait::until(
                "a lock to expire",
                STEP_DEADLINE,
                async || match workloads::range(&client, &key, "").await {
                    Ok((reply, _)) if reply.count > 0 => Err("it is held"),
                    other => Ok(other),
                },
            );
        expired.await??;
        let is_early = began.elapsed().as_secs() < workloads::LOCK_SECONDS.unsigned_abs();
        same("the lock expired early", false, is_early)
    }

    /// Stops the clients, lets the watches catch up, and checks the histories.
    pub(super) async fn finish(&mut self, forced_revision: i64) -> Result<String> {
        for client in &self.clients {
            client.is_running.store(false, Ordering::Relaxed);
        }
        let only_watches = |load: &Self| same("tasks", load.clients.len(), load.tasks.len());
        self.until("the workloads to end", only_watches).await?;
        let last = Operation {
            changes: vec![(0, Some(0))],
            ..Operation::default()
        };
        let last = workloads::commit(&self.clients[0], last).await?;
        let caught_up = |load: &Self| same("revision", last, load.watched_revision());
        self.until("the watches", caught_up).await?;
        let histories = self
            .clients
            .iter()
            .map(|it| mem::take(&mut *it.history.lock()));
        history::check(&histories.collect::<Vec<_>>(), forced_revision)
    }

    pub(super) fn set_users_changing(&self, are_changing: bool) {
        for client in &self.clients {
            client
                .are_users_changing
                .store(are_changing, Ordering::Relaxed);
        }
    }

    /// The newest revision that every watch has delivered.
    pub(super) fn watched_revision(&self) -> i64 {
        let all = self
            .clients
            .iter()
            .map(|it| it.history.lock().watched_revision());
        all.min().flatten().unwrap_or(self.first_revision)
    }

    fn spawn(&mut self, route: Route, etcd: Access, quoin: Option<Access>) {
        let client = Arc::new(Client {
            number: self.clients.last().map_or(0, |last| last.number + 1),
            route: watch::Sender::new(route),
            etcd,
            quoin: quoin.into(),
            may_lose_token: self.may_lose_tokens,
            is_running: true.into(),
            are_users_changing: false.into(),
            history: Default::default(),
        });
        let (tasks, own) = (&mut self.tasks, || Arc::clone(&client));
        tasks.spawn(workloads::write(own()));
        tasks.spawn(workloads::read(own()));
        tasks.spawn(workloads::watch(own(), self.first_revision));
        tasks.spawn(workloads::hold(own()));
        tasks.spawn(workloads::contend(own()));
        self.clients.push(client);
    }

    /// Waits for `condition`, and fails as soon as a workload does.
    async fn until(&mut self, what: &str, condition: impl Fn(&Self) -> Result<()>) -> Result<()> {
        let met = wait::until(what, STEP_DEADLINE, async || {
            while let Some(ended) = self.tasks.try_join_next() {
                let ended = ended.unwrap_or_else(|it| Err(Error::malformed(what, it.to_string())));
                if ended.is_err() {
                    return Ok(ended);
                }
            }
            condition(self).map(Ok)
        });
        met.await?
    }
}
