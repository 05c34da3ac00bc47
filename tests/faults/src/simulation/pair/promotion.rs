//! The end of some runs: the link fails under a busy primary, and its standby is promoted.
//!
//! The history forks there, so each cluster gets its own clients. The ledger checks the prefix.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use prost::Message;
use quoin_proto::etcdserverpb::{CompactionRequest, WatchCreateRequest};
use quoin_proto::{mvccpb::KeyValue, quoinapipb::MovePhase};
use quoin_raft::storage::Loss;
use quoin_server::base::key_range::KeyRange;
use quoin_store::mvcc::RangeQuery;
use tokio::{sync::mpsc, time::timeout};

use super::clusters::Pair;
use crate::simulation::nemesis::{Fault, Victim};
use crate::simulation::{
    clients::Shared, hosts::Hosts, ledger::BUMP, random::Random, record::Record, watching::serve,
    world::World,
};

impl Pair {
    pub(super) fn end_with_promotion(&mut self, has_faults: bool) {
        let (standby, primary) = (self.standby(), 1 - self.standby());
        let survivor = self.survivor(standby);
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
        } else if self.random.chance(600) {
            self.interrupt_seed(standby);
        }
        let calm = self.record.now() + 6000;
        let attempt = |pair: &mut Self| {
            if (calm..calm + 1500).contains(&pair.record.now()) {
                pair.heal();
            }
            pair.link.quality.lock().cut_until = u64::MAX;
            pair.promote(standby, BUMP);
        };
        self.repeat("the standby is not promoted", attempt, |pair| {
            pair.mark(standby).takes_writes()
        });
        if !self.mark(standby).is_promoted {
            // The cut had drained the primary before the link failed.
            return;
        }
        let is_rewound = self.ledger().rewound.is_some();
        self.has_own_clients[standby] = !is_rewound;
        self.run_for(1000, |_| false);
        self.heal();
        self.expect("the old source is not deposed", |pair| {
            pair.mark(primary).phase() == MovePhase::Deposed
        });
        self.expect("a watcher is not cancelled", |_| watcher.is_finished());
        let writes_count = |pair: &Self| pair.worlds[standby].clients.counts().0;
        let before = writes_count(self);
        self.expect("the promoted cluster takes no writes", |pair| {
            is_rewound || writes_count(pair) > before + 3
        });
        self.worlds.iter().for_each(|world| world.clients.end());
        self.expect("members differ after the promotion", |pair| {
            pair.worlds.iter().all(World::do_members_agree)
        });
        self.worlds.iter().for_each(World::compare_members);
        if let Some(Err(difference)) = is_rewound.then(|| self.check_rewound(standby)) {
            self.record.violated(|| difference);
        }
        if let Some(survivor) = survivor.filter(|_| self.record.violation().is_none()) {
            self.end_with_survivor(standby, survivor);
        }
    }

    /// Lets the standby miss a compaction, and ends at a random moment of its new seed. Its leader
    /// mostly crashes then, and so loses the snapshot.
    fn interrupt_seed(&mut self, standby: usize) {
        let crash = |victim, back_after| Fault::Crash {
            victim,
            loss: Loss::Mix,
            is_silent: false,
            back_after,
        };
        self.worlds[standby].strike(crash(Victim::All, 2000));
        self.run_for(1800, |_| false);
        let (primary, physical) = (1 - standby, false);
        let revision = self.ledger().sides[primary].revision;
        self.ledger().history(primary).compaction_asked = revision;
        for host in self.worlds[primary].around.hosts.all() {
            let (client, request) = (host.root(), CompactionRequest { revision, physical });
            let path = "/etcdserverpb.KV/Compact";
            (host.runtime).spawn(async move { client.unary::<_, ()>(path, request).await });
        }
        let followed = self.ledger().followed;
        let reached = followed + self.random.below(3).cast_signed();
        self.run_for(8000, |pair| {
            let side = &pair.ledger().sides[standby];
            side.mark.phase() == MovePhase::Seeding && side.revision >= reached
        });
        if self.random.chance(700) {
            self.worlds[standby].strike(crash(Victim::Leader, 500));
        }
    }

    /// A standby that was promoted during a seed has the primary's keys of the revision that it
    /// names, apart from their mod revisions. That is no older than what it had served.
    fn check_rewound(&self, standby: usize) -> Result<(), String> {
        let leader = self.worlds[standby].leader().and_then(|it| it.running());
        let leader = leader.ok_or("the promoted cluster has no leader")?;
        let (kept, view) = (
            leader.mover().weak_status()().cut_revision,
            leader.store().read(),
        );
        let (mut ledger, mut expected) = (self.ledger(), BTreeMap::new());
        for (key, _, record) in ledger.history(standby).changes.within(&(1..=kept)) {
            expected.insert(key.clone(), record.cloned());
        }
        let query = RangeQuery {
            revision: view.compact_revision(),
            ..RangeQuery::new(KeyRange::all())
        };
        let found = view.range(&query).map_err(|error| error.to_string())?.kvs;
        let pair = |encoded: Bytes| KeyValue {
            mod_revision: 0,
            ..KeyValue::decode(encoded).unwrap_or_default()
        };
        let found = Vec::from_iter(found.into_iter().map(pair));
        let expected = Vec::from_iter(expected.into_values().flatten().map(pair));
        match found == expected && kept >= ledger.followed {
            true => Ok(()),
            false => Err(format!(
                "promoted to revision {kept} with {found:?}, not {expected:?}"
            )),
        }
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
