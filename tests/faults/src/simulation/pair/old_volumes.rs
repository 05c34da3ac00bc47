//! The end of some migrations: etcd returns on old volumes while writes wait at its follower.
//!
//! The follower has the only copy of the later writes. It must keep them, acknowledge no more, and
//! halt. Nothing checks etcd's own members from here on.

use quoin_proto::etcdserverpb::PutRequest;
use quoin_raft::storage::Loss;

use super::clusters::Pair;
use crate::simulation::hosts::Ended;
use crate::simulation::ledger::{FOLLOWER, SOURCE};

impl Pair {
    pub(super) fn end_with_old_volumes(&mut self) {
        let members = self.worlds[SOURCE].members.values();
        let images = Vec::from_iter(members.map(|it| (it.id, it.image())));
        let saved = self.ledger().sides[SOURCE].revision;
        self.repeat(
            "no write is forwarded",
            |pair| pair.put_through_follower(false),
            |pair| pair.ledger().sides[FOLLOWER].revision > saved,
        );
        self.ledger().has_etcd_gone_back = true;
        for (id, image) in images {
            let (is_silent, back_after) = (self.random.chance(500), self.random.between(1, 2000));
            let etcd = &mut self.worlds[SOURCE];
            etcd.crash(id, Loss::Mix, is_silent, back_after);
            etcd.members.entry(id).and_modify(|it| it.attach(image));
        }
        self.repeat(
            "an etcd on old volumes is followed",
            |pair| pair.put_through_follower(true),
            |pair| pair.mark(FOLLOWER).is_halted,
        );
        self.expect("members differ after the halt", |pair| {
            pair.worlds[FOLLOWER].do_members_agree()
        });
        self.worlds[FOLLOWER].compare_members();
        self.record.count("move-etcd-on-old-volumes");
    }

    fn put_through_follower(&mut self, must_fail: bool) {
        for host in self.worlds[FOLLOWER].around.hosts.all() {
            let request = PutRequest {
                key: format!("late/{}", self.clients.shared.new_number()).into(),
                ..PutRequest::default()
            };
            let record = self.record.clone();
            self.clients.spawn(async move {
                let ended = host.call("/etcdserverpb.KV/Put", request).await;
                if must_fail && matches!(ended, Ended::Answered(())) {
                    record.violated(|| "a write to an etcd on old volumes is acknowledged".into());
                }
            });
        }
    }
}
