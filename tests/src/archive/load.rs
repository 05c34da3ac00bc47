//! A client that writes keys, leases and users, compacts, and notes what was acknowledged when.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use quoin_proto::authpb::UserAddOptions;
use quoin_proto::etcdserverpb::{
    AuthUserAddRequest, CompactionRequest, HashKvRequest, HashKvResponse, LeaseGrantRequest,
    LeaseRevokeRequest, PutRequest, auth_client::AuthClient, kv_client::KvClient,
    lease_client::LeaseClient, maintenance_client::MaintenanceClient,
};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status, transport::Channel};

/// Longer than any run, so that only revoked leases end.
pub(super) const LEASE_TTL: i64 = 3600;

const STEP_PAUSE: Duration = Duration::from_millis(40);
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
const STEPS_PER_COMPACTION: usize = 25;

/// One step, all of whose calls were acknowledged.
#[derive(Clone, Debug)]
pub(super) struct Step {
    /// The name of its user, and the key and value of its leased pair.
    pub(super) name: String,
    /// The lease that it kept; it revoked the negative of this id.
    pub(super) lease: i64,
    /// HashKV at the revision of its last write.
    pub(super) hash: HashKvResponse,
    pub(super) acknowledged: Instant,
}

/// The state of the client.
#[derive(Debug, Default)]
pub(super) struct Load {
    pub(super) steps: RefCell<Vec<Step>>,
    pub(super) stops_compacting: Cell<bool>,
    /// A compaction that must end before the next step, whose hash it would change.
    compaction: Cell<Option<i64>>,
}

impl Load {
    /// Runs until dropped, through each of `members` in turn.
    pub(super) async fn run(&self, members: Vec<Channel>) {
        for (number, member) in (1..).zip(members.iter().cycle()) {
            if let Ok(Ok(step)) = timeout(STEP_TIMEOUT, self.step(member, number)).await {
                let mut steps = self.steps.borrow_mut();
                if steps.len().is_multiple_of(STEPS_PER_COMPACTION) && !self.stops_compacting.get()
                {
                    self.compaction.set(Some(step.hash.hash_revision));
                }
                steps.push(step);
            }
            sleep(STEP_PAUSE).await;
        }
    }

    async fn step(&self, member: &Channel, lease: i64) -> Result<Step, Status> {
        let (mut kv, mut leases) = (
            KvClient::new(member.clone()),
            LeaseClient::new(member.clone()),
        );
        if let Some(revision) = self.compaction.get() {
            match kv
                .compact(CompactionRequest {
                    revision,
                    physical: false,
                })
                .await
            {
                Err(status) if status.code() != Code::OutOfRange => return Err(status),
                _ => self.compaction.set(None),
            }
        }
        let name = format!("step-{lease}");
        let user = AuthUserAddRequest {
            name: name.clone(),
            options: Some(UserAddOptions { no_password: true }),
            ..AuthUserAddRequest::default()
        };
        AuthClient::new(member.clone()).user_add(user).await?;
        let put = |key: &str, lease| PutRequest {
            key: key.to_owned().into(),
            value: name.clone().into(),
            lease,
            ..PutRequest::default()
        };
        for (key, id) in [(name.as_str(), lease), ("revoked", -lease)] {
            leases
                .lease_grant(LeaseGrantRequest { ttl: LEASE_TTL, id })
                .await?;
            kv.put(put(key, id)).await?;
        }
        leases
            .lease_revoke(LeaseRevokeRequest { id: -lease })
            .await?;
        let header = kv.put(put("overwritten", 0)).await?.into_inner().header;
        let (revision, acknowledged) = (header.unwrap_or_default().revision, Instant::now());
        let hash = MaintenanceClient::new(member.clone())
            .hash_kv(HashKvRequest { revision })
            .await?;
        Ok(Step {
            name,
            lease,
            hash: hash.into_inner(),
            acknowledged,
        })
    }
}
