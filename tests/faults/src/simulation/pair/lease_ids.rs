//! A client that uses a lease id again and again, through the members that follow an etcd.
//!
//! A promotion can come at any moment, and keeps only what the follower has applied. So from each
//! acknowledgement on, the follower's state must agree with what the client was told.

use std::{sync::Arc, time::Duration};

use quoin_proto::etcdserverpb::{LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest};
use quoin_state::lease::LeaseRow;
use quoin_store::{backend::Table, mvcc::change_set::Row};
use tokio::time::sleep;

use crate::simulation::hosts::{Ended, Hosts};
use crate::simulation::{clients::Shared, ledger::FOLLOWER, random::Random};

/// In seconds. Each outlasts [`WATCHED_MAX`] on the fastest clock.
const TTLS: [i64; 3] = [8, 7, 6];
/// Milliseconds from a call until which its effect is checked.
const WATCHED_MAX: u64 = 1500;
const LOOK_PAUSE: Duration = Duration::from_millis(10);

pub(super) struct Reuser {
    pub(super) shared: Arc<Shared>,
    /// The follower's members.
    pub(super) hosts: Hosts,
    pub(super) random: Random,
}

impl Reuser {
    pub(super) async fn run(mut self) {
        while !self.shared.is_ended() {
            Shared::pause(&mut self.random, 500).await;
            // A call without an answer may still take effect, so its id is given up.
            let id = self.shared.new_number().cast_signed();
            for ttl in TTLS.into_iter().cycle() {
                if self.shared.is_ended() || self.grant_and_revoke(id, ttl).await.is_none() {
                    break;
                }
                self.shared.record.count("move-lease-id-reused");
            }
        }
    }

    async fn grant_and_revoke(&mut self, id: i64, ttl: i64) -> Option<()> {
        let (request, called) = (LeaseGrantRequest { id, ttl }, self.shared.record.now());
        let host = self.hosts.pick(&mut self.random)?;
        let Ended::<LeaseGrantResponse>::Answered(granted) =
            host.call("/etcdserverpb.Lease/LeaseGrant", request).await
        else {
            return None;
        };
        self.expect(id, Some(granted.ttl), called).await;
        let (request, called) = (LeaseRevokeRequest { id }, self.shared.record.now());
        let host = self.hosts.pick(&mut self.random)?;
        let Ended::Answered(()) = host.call("/etcdserverpb.Lease/LeaseRevoke", request).await
        else {
            return None;
        };
        self.expect(id, None, called).await;
        Some(())
    }

    async fn expect(&mut self, id: i64, ttl: Option<i64>, called: u64) {
        let (record, key) = (&self.shared.record, Row::from(LeaseRow::removal(id)).key);
        let until = called + self.random.below(WATCHED_MAX);
        while record.now() < until {
            {
                let side = &self.shared.oracle.ledger().sides[FOLLOWER];
                let row = side.rows.get(&(Table::Lease, key.clone()));
                let found = row.and_then(|it| str::from_utf8(it).ok()?.parse().ok());
                if found != ttl {
                    record.violated(|| {
                        format!("lease {id} has the TTL {found:?} at the follower, not {ttl:?}")
                    });
                }
            }
            sleep(LOOK_PAUSE).await;
        }
    }
}
