//! A standby that follows a round's cluster through its faults, and takes over in the end.
//!
//! It dials the client wires, so the faults of those are faults of its link.

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use quoin_proto::{
    authpb::UserAddOptions,
    etcdserverpb::{
        self as pb, auth_client::AuthClient, kv_client::KvClient, lease_client::LeaseClient,
        maintenance_client::MaintenanceClient,
    },
    quoinapipb::move_request::Verb,
};
use quoin_tests::{
    cluster::{Cluster, Options, channel, refused},
    moving, wait,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::{sleep, timeout};
use tonic::{Status, transport::Channel};

use super::{addresses::Addresses, admin, means::Means};
use crate::{Error, Result};

const MEMBERS_COUNT: usize = 3;

/// Between two changes of the source's users and leases, and the timeout of each.
const CHANGE_PAUSE: Duration = Duration::from_millis(700);

/// The leases of those changes have ids from here on, and outlast the round.
const FIRST_LEASE_ID: i64 = 1 << 50;
const LEASE_SECONDS: i64 = 86_400;

#[derive(Debug)]
pub(super) struct Standby {
    cluster: Cluster,
    source: Addresses,
    /// Each member's `--follow`, which goes out of date as the source's members are replaced.
    followed: Vec<Vec<String>>,
}

/// What must be equal on both sides.
#[derive(Debug, PartialEq, Eq)]
struct State {
    revision: i64,
    compact_revision: i64,
    hash: u32,
    leases: BTreeSet<i64>,
    users: Vec<String>,
}

impl Standby {
    /// Returns once the standby follows.
    pub(super) async fn start(
        means: &Means,
        seed: u64,
        primary: &Cluster,
        source: Addresses,
    ) -> Result<Self> {
        let tls = primary
            .tls()
            .into_iter()
            .flat_map(|files| files.client_flags());
        let options = Options {
            members_count: MEMBERS_COUNT,
            wired: false,
            interposed: false,
            ..means.options(seed)
        };
        let options = options.flags(tls.map(|flag| flag.replacen("--", "--follow-", 1)));
        let mut standby = Self {
            cluster: Cluster::prepare(options.flags(["--initial-cluster-token=standby"]))?,
            source,
            followed: vec![Vec::new(); MEMBERS_COUNT],
        };
        standby.start_members()?;
        standby.wait_equal().await?;
        Ok(standby)
    }

    /// Kills members of the standby and changes the source's users and leases, until dropped.
    pub(super) async fn disturb(&mut self, seed: u64) -> Result<Infallible> {
        let source = self.source.clone();
        tokio::select! {
            failed = self.kill_repeatedly(seed) => failed,
            failed = change_rows(&source) => failed,
        }
    }

    /// Compares both sides, and makes a planned switch.
    pub(super) async fn take_over(&mut self) -> Result<()> {
        self.start_members()?;
        self.wait_equal().await?;
        let leader = self.cluster.wait_leader().await?;
        moving::complete(&self.cluster, leader, moving::request(Verb::Cut)).await?;
        let put = pb::PutRequest {
            key: "after-the-switch".into(),
            ..Default::default()
        };
        for url in self.source.all() {
            match KvClient::new(channel(&url)?).put(put.clone()).await {
                Err(status) if status.message().contains("standby") => {}
                reply => {
                    return Err(Error::malformed(
                        url,
                        format!("a put on the old primary: {reply:?}"),
                    ));
                }
            }
        }
        let reply = self.cluster.kv(leader)?.put(put).await;
        reply.map(drop).map_err(refused("a put after the switch"))
    }

    pub(super) fn logs(&self) -> Vec<(String, String)> {
        let logs = self.cluster.logs().into_iter();
        logs.map(|(name, log)| (format!("standby-{name}"), log))
            .collect()
    }

    async fn kill_repeatedly(&mut self, seed: u64) -> Result<Infallible> {
        let mut random = StdRng::seed_from_u64(seed);
        loop {
            sleep(Duration::from_millis(random.random_range(2_000..8_000))).await;
            self.check_running()?;
            match (
                random.random_range(0..4),
                admin::leader(&self.cluster.urls()).await.0,
            ) {
                (0, _) => self.cluster.kill_all()?,
                (1 | 2, Some(leader)) => self.cluster.kill(leader)?,
                _ => self.cluster.kill(random.random_range(0..MEMBERS_COUNT))?,
            }
            sleep(Duration::from_millis(random.random_range(0..3_000))).await;
            self.start_members()?;
        }
    }

    fn check_running(&mut self) -> Result<()> {
        for member in self.cluster.running() {
            let process = self.cluster.process(member)?;
            if process.ended().is_some() {
                return Err(process.ended_error());
            }
        }
        Ok(())
    }

    /// Starts the members that are down, and restarts those that know no member of the source.
    fn start_members(&mut self) -> Result<()> {
        let (urls, running) = (self.source.all(), self.cluster.running());
        let flag = format!("--follow={}", urls.join(","));
        for (member, followed) in self.followed.iter_mut().enumerate() {
            if !running.contains(&member) || !followed.iter().any(|url| urls.contains(url)) {
                followed.clone_from(&urls);
                self.cluster.kill(member)?;
                self.cluster.set_flags(member, &[&flag])?;
                self.cluster.start_member(member)?;
            }
        }
        Ok(())
    }

    /// The source is read anew each time, because its leases go on expiring.
    async fn wait_equal(&self) -> Result<()> {
        let source = channel(&self.source.url(0))?;
        for member in self.cluster.running() {
            let (what, own) = (
                format!("m{member} to equal its source"),
                self.cluster.channel(member)?,
            );
            let equal = wait::until(&what, moving::DEADLINE, async || {
                match (State::read(&source).await, State::read(&own).await) {
                    (Ok(theirs), Ok(own)) if theirs == own => Ok(()),
                    (theirs, own) => Err(format!("{own:?} here, {theirs:?} there")),
                }
            });
            equal.await?;
        }
        Ok(())
    }
}

impl State {
    async fn read(member: &Channel) -> std::result::Result<Self, Status> {
        let users = AuthClient::new(member.clone())
            .user_list(pb::AuthUserListRequest {})
            .await?;
        let leases = LeaseClient::new(member.clone())
            .lease_leases(pb::LeaseLeasesRequest {})
            .await?;
        let hash = MaintenanceClient::new(member.clone())
            .hash_kv(pb::HashKvRequest::default())
            .await?
            .into_inner();
        Ok(Self {
            revision: hash.hash_revision,
            compact_revision: hash.compact_revision,
            hash: hash.hash,
            leases: leases
                .get_ref()
                .leases
                .iter()
                .map(|lease| lease.id)
                .collect(),
            users: users.into_inner().users,
        })
    }
}

/// No workload has users, or leases that last. These changes make no revision, so the round's
/// checkers do not see them. The faults may make any of them fail.
async fn change_rows(source: &Addresses) -> Result<Infallible> {
    let mut turn = 0_u16;
    loop {
        turn = turn.wrapping_add(1);
        let member = channel(&source.url(turn.into()))?;
        let _ = timeout(CHANGE_PAUSE, change(member, turn.into())).await;
        sleep(CHANGE_PAUSE).await;
    }
}

/// Adds a user and a lease. Every third turn removes those of an earlier turn instead.
async fn change(member: Channel, turn: i64) -> std::result::Result<(), Status> {
    let (mut auth, mut lease) = (AuthClient::new(member.clone()), LeaseClient::new(member));
    let of_turn = |turn| (format!("user-{turn}"), FIRST_LEASE_ID + turn);
    if turn % 3 == 0 {
        let (name, id) = of_turn(turn / 2);
        auth.user_delete(pb::AuthUserDeleteRequest { name }).await?;
        return lease
            .lease_revoke(pb::LeaseRevokeRequest { id })
            .await
            .map(drop);
    }
    let (name, id) = of_turn(turn);
    let user = pb::AuthUserAddRequest {
        name,
        options: Some(UserAddOptions { no_password: true }),
        ..Default::default()
    };
    auth.user_add(user).await?;
    lease
        .lease_grant(pb::LeaseGrantRequest {
            id,
            ttl: LEASE_SECONDS,
        })
        .await
        .map(drop)
}
