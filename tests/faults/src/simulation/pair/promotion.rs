//! The end of some runs: the link fails under a busy primary, and its standby is promoted.
//!
//! The history forks there, so each cluster gets its own clients. The ledger checks the prefix.

use std::time::Duration;

use quoin_proto::{etcdserverpb::WatchCreateRequest, quoinapipb::MovePhase};
use tokio::{sync::mpsc, time::timeout};

use super::clusters::Pair;
use crate::simulation::{
    clients::Shared, hosts::Hosts, ledger::BUMP, random::Random, record::Record, watching::serve,
    world::World,
};

impl Pair {
    pub(super) fn end_with_promotion(&mut self, has_faults: bool) {
        let (standby, primary) = (self.standby(), 1 - self.standby());
        let hosts = self.worlds[standby].around.hosts.clone();
        let watcher = self
            .clients
            .spawn(watch(hosts, self.record.clone(), self.random.fork()));
        self.has_own_clients[primary] = true;
        for world in self.worlds.iter_mut().filter(|_| has_faults) {
            world.next_fault = self.record.now() + self.random.below(6000);
        }
        self.run_for(1500, |_| false);
        if self.random.chance(300) {
            self.switch(0);
            self.run_for(1000, |pair| pair.mark(primary).phase() == MovePhase::Fenced);
        }
        let calm = self.record.now() + 6000;
        let attempt = |pair: &mut Self| {
            if (calm..calm + 1500).contains(&pair.record.now()) {
                pair.heal();
            }
            // A standby that seeds again cannot be promoted before it has finished.
            let is_seeding = pair.mark(standby).phase() == MovePhase::Seeding;
            pair.link.quality.lock().cut_until = if is_seeding { 0 } else { u64::MAX };
            pair.promote(standby);
        };
        self.repeat("the standby is not promoted", attempt, |pair| {
            pair.mark(standby).takes_writes()
        });
        if !self.mark(standby).is_promoted {
            // The cut had drained the primary before the link failed.
            return;
        }
        self.has_own_clients[standby] = true;
        self.run_for(1000, |_| false);
        self.heal();
        self.expect("the old source is not deposed", |pair| {
            pair.mark(primary).phase() == MovePhase::Deposed
        });
        self.expect("a watcher is not cancelled", |_| watcher.is_finished());
        let writes_count = |pair: &Self| pair.worlds[standby].clients.counts().0;
        let before = writes_count(self);
        self.expect("the promoted cluster takes no writes", |pair| {
            writes_count(pair) > before + 3
        });
        self.worlds.iter().for_each(|world| world.clients.end());
        self.expect("members differ after the promotion", |pair| {
            pair.worlds.iter().all(World::do_members_agree)
        });
        self.worlds.iter().for_each(World::compare_members);
    }
}

/// Watches the standby until the promotion cancels it. It must be told of no progress beyond that.
async fn watch(hosts: Hosts, record: Record, mut random: Random) {
    let mut start_revision = 2;
    while start_revision < BUMP.into() {
        Shared::pause(&mut random, 100).await;
        let (sender, mut responses) = mpsc::unbounded_channel();
        if let Some(host) = hosts.pick(&mut random) {
            let create = WatchCreateRequest {
                key: "unwritten".into(),
                start_revision,
                ..Default::default()
            };
            host.runtime.spawn(serve(host.root(), create, sender));
        }
        let listen = async {
            while let Some(response) = responses.recv().await {
                if response.compact_revision > 0 {
                    return start_revision = response.compact_revision;
                }
                if !response.created && response.header.unwrap_or_default().revision > BUMP.into() {
                    record.violated(|| "a watcher goes on across a promotion".into());
                }
            }
        };
        // A removed member would answer for ever.
        let _ = timeout(Duration::from_secs(8), listen).await;
    }
}
