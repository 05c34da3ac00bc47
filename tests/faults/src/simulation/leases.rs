//! A client that holds leases: it grants one, attaches a key, keeps it alive for a
//! while, and revokes it or lets it run out.

use std::sync::Arc;
use std::time::Duration;

use quoin_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseRevokeRequest, LeaseRevokeResponse, PutRequest, PutResponse,
};

use super::clients::Shared;
use super::hosts::{Ended, is_of_standby};
use super::random::Random;
use super::wire;
use crate::checker::lease::{LeaseHistory, Renewal};
use crate::checker::operation::{Answer, Key, Operation};

/// A lease and the key that was attached to it.
#[derive(Clone, Debug)]
pub(super) struct LeaseRun {
    pub(super) history: LeaseHistory,
    pub(super) key: String,
    /// The key was put, and that was confirmed.
    pub(super) is_attached: bool,
    /// When its holder was first told that there is no such lease.
    pub(super) missed: Option<u64>,
}

/// One client.
pub(super) struct Holder {
    shared: Arc<Shared>,
    random: Random,
}

impl Holder {
    pub(super) fn new(shared: Arc<Shared>, random: Random) -> Self {
        Self { shared, random }
    }

    pub(super) async fn run(mut self) {
        while !self.shared.is_ended() {
            Shared::pause(&mut self.random, 3000).await;
            if let Some(lease) = self.grant().await {
                let lease = self.hold(lease).await;
                self.shared.leases.lock().push(lease);
            }
        }
    }

    /// Holds one lease, and begins to renew it when only a new leader can still know it.
    pub(super) async fn renew_late(mut self) {
        if let Some(lease) = self.grant().await {
            tokio::time::sleep(Duration::from_nanos(lease.history.ttl)).await;
            let lease = self.hold(lease).await;
            self.shared.leases.lock().push(lease);
        }
    }

    async fn grant(&mut self) -> Option<LeaseRun> {
        let id = i64::try_from(self.shared.new_number()).unwrap_or(i64::MAX);
        let request = LeaseGrantRequest {
            id,
            ttl: i64::try_from(self.random.between(1, 3)).unwrap_or(1),
        };
        let called = self.shared.now();
        let host = self.shared.hosts.pick(&mut self.random)?;
        let member = host.id;
        let ended = host
            .call::<_, LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", request)
            .await;
        let Ended::Answered(granted) = ended else {
            self.shared.record.note("grant", &[member, 0]);
            return None;
        };
        let ttl = u64::try_from(granted.ttl).unwrap_or(0);
        let place = FIRST_KEY + Key::try_from(id.unsigned_abs() % KEYS_COUNT).unwrap_or(0);
        let number = granted.id.unsigned_abs();
        self.shared.record.note("grant", &[member, ttl, number]);
        let mut lease = LeaseRun {
            history: LeaseHistory {
                id,
                ttl: ttl * NANOSECONDS,
                ..LeaseHistory::default()
            },
            key: wire::name(place),
            is_attached: false,
            missed: None,
        };
        self.renewed(&mut lease, called, true);
        self.attach(&mut lease, place).await;
        Some(lease)
    }

    /// Puts the key, for judges as well: whoever ends the lease deletes it.
    async fn attach(&mut self, lease: &mut LeaseRun, place: Key) {
        let (value, called) = (self.shared.new_number(), self.shared.now());
        let request = PutRequest {
            key: lease.key.clone().into(),
            value: value.to_string().into(),
            lease: lease.history.id,
            ..PutRequest::default()
        };
        let Some(host) = self.shared.hosts.pick(&mut self.random) else {
            return;
        };
        let ended = host
            .call::<_, PutResponse>("/etcdserverpb.KV/Put", request)
            .await;
        let answer = match ended {
            Ended::Answered(put) => Some(Answer {
                revision: put.header.map_or(0, |header| header.revision),
                succeeded: true,
                ..Answer::default()
            }),
            Ended::Open => None,
            Ended::Refused(status) if is_of_standby(&status) => return,
            Ended::Refused(_) => {
                lease.missed.get_or_insert(self.shared.now() + STEPS_MAX);
                return;
            }
        };
        lease.is_attached = answer.is_some();
        let put = Operation {
            client: place,
            called,
            answered: answer.is_some().then(|| self.shared.now()),
            changes: vec![(place, Some(value))],
            answer,
            ..Operation::default()
        };
        let deletion = Operation {
            client: place,
            called,
            changes: vec![(place, None)],
            ..Operation::default()
        };
        self.shared.history.lock().extend([put, deletion]);
    }

    fn renewed(&self, lease: &mut LeaseRun, called: u64, is_confirmed: bool) {
        let now = self.shared.now();
        lease.history.renewals.push(Renewal {
            called,
            confirmed: is_confirmed.then_some(now),
            ended: now,
        });
    }

    async fn hold(&mut self, mut lease: LeaseRun) -> LeaseRun {
        let mut left = self.random.pick(&[2, 8, 30]).unwrap_or(8);
        while left > 0 && !self.shared.is_ended() {
            left -= 1;
            let third = Duration::from_nanos(lease.history.ttl / 3);
            tokio::time::sleep(third).await;
            let Some(host) = self.shared.hosts.pick(&mut self.random) else {
                continue;
            };
            let request = LeaseKeepAliveRequest {
                id: lease.history.id,
            };
            let (member, called) = (host.id, self.shared.now());
            let asked = host
                .call::<_, LeaseKeepAliveResponse>("/etcdserverpb.Lease/LeaseKeepAlive", request);
            // One that is paused is not waited for longer than the lease lives.
            let ended = tokio::time::timeout(third, asked).await;
            let ttl = match ended.unwrap_or(Ended::Open) {
                Ended::Answered(renewed) => Some(renewed.ttl),
                Ended::Refused(_) | Ended::Open => None,
            };
            let told = ttl.unwrap_or(-1).unsigned_abs();
            let number = lease.history.id.unsigned_abs();
            self.shared
                .record
                .note("keep_alive", &[member, told, number]);
            if ttl.is_some_and(|ttl| ttl <= 0) {
                lease.missed.get_or_insert(self.shared.now() + STEPS_MAX);
                return lease;
            }
            self.renewed(&mut lease, called, ttl.is_some());
        }
        if self.random.chance(300) {
            self.revoke(&mut lease).await;
        }
        lease
    }

    async fn revoke(&mut self, lease: &mut LeaseRun) {
        let Some(host) = self.shared.hosts.pick(&mut self.random) else {
            return;
        };
        lease.history.revoked = Some(self.shared.now());
        let request = LeaseRevokeRequest {
            id: lease.history.id,
        };
        let member = host.id;
        let ended = host
            .call::<_, LeaseRevokeResponse>("/etcdserverpb.Lease/LeaseRevoke", request)
            .await;
        let is_done = matches!(ended, Ended::Answered(_));
        lease.history.revocation_confirmed = is_done.then(|| self.shared.now() + STEPS_MAX);
        let number = lease.history.id.unsigned_abs();
        self.shared
            .record
            .note("revoke", &[member, u64::from(is_done), number]);
    }
}

/// Keys of leases, behind those that are read and written.
const FIRST_KEY: Key = 1000;
const KEYS_COUNT: u64 = 8000;
/// How far the clients' clock may be behind that of the record, nanoseconds.
const STEPS_MAX: u64 = 20_000_000;
/// In a second.
pub(super) const NANOSECONDS: u64 = 1_000_000_000;
