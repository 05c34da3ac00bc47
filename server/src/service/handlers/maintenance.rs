//! `etcdserverpb.Maintenance`: the state of one member, alarms, hashes,
//! snapshots.

use quoin_base::version;
use quoin_proto::{
    AUTH_PENDING, SPACE_KEY, UPGRADE_PENDING_KEY, VERSION_KEY,
    etcdserverpb::{
        AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
        DowngradeInfo, DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse,
        HashRequest, HashResponse, MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest,
        StatusRequest, StatusResponse, alarm_request::AlarmAction,
    },
    quoinpb::command::Request as CommandRequest,
    server::etcdserverpb::maintenance_server::Maintenance,
};
use quoin_state::proposal::Outcome;
use quoin_store::backend::Error as BackendError;
use tokio::time::timeout;
use tonic::{Request, Response, Status, metadata::MetadataValue};

use super::{
    downgrade,
    snapshot::{self, SnapshotStream},
};
use crate::service::{
    Call, Context,
    offload::beside::{self, Lane},
    status,
};

/// A member looks at its key file every second.
const KEY_FILE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
/// Reported without a quota. etcd reports the negative value of its flag.
const NO_QUOTA: i64 = -1;

/// By these, `quoinctl` decides whether the member can take a write, a cutover or a large revert.
const SPACE_METRICS: [&str; 5] = [
    "quoin_volume_available_bytes",
    "quoin_quota_used_bytes",
    "quoin_backend_step_seconds",
    "quoin_space_compactions_total",
    "quoin_raft_commit_wait_seconds",
];

/// Care of this member.
#[derive(Debug)]
pub(crate) struct MaintenanceService {
    context: Context,
}

impl MaintenanceService {
    /// The service over `context`.
    pub(crate) fn new(context: Context) -> Self {
        Self { context }
    }

    fn space(&self) -> String {
        let sample = |name| {
            Some(format!(
                "{name}={}",
                self.context.metrics.read_source(name)?
            ))
        };
        let is_pending = self.context.is_auth_pending();
        let pending = is_pending.then(|| format!("{AUTH_PENDING}=1"));
        Vec::from_iter(SPACE_METRICS.into_iter().filter_map(sample).chain(pending)).join(" ")
    }

    fn member_status(&self) -> StatusResponse {
        let context = &self.context;
        let applied_index = context.header.applied.index();
        let raft = context.node.status();
        let sizes = context.backend.sizes();
        let mut errors = Vec::new();
        if raft.leader.is_none() {
            errors.push(status::no_leader().message().to_owned());
        }
        if let Err(refused) = context.check_sound() {
            errors.push(refused.message().to_owned());
        }
        errors.extend(context.alarm_texts());
        if context.agreement.is_hash_disputed() {
            errors.push(
                "quoin: the members' stored data differs, and no majority has decided yet; compare \
                 them with `quoinctl endpoint hashkv --cluster`, and see docs/corruption.md"
                    .to_owned(),
            );
        }
        errors.extend(context.node.forked_peers().into_iter().map(|id| {
            format!(
                "quoin: member {id:x} has another history (split brain); see docs/corruption.md"
            )
        }));
        StatusResponse {
            header: Some(context.current_header()),
            version: version::ETCD.to_owned(),
            db_size: signed(sizes.allocated_bytes),
            leader: raft.leader.unwrap_or(0),
            // Raft publishes its status after apply has seen the commit.
            raft_index: raft.committed_index.max(applied_index),
            raft_term: context.header.applied.term(),
            raft_applied_index: applied_index,
            errors,
            db_size_in_use: signed(sizes.in_use_bytes),
            is_learner: raft.is_learner,
            storage_version: version::STORAGE.to_owned(),
            db_size_quota: context.limits.quota_bytes.map_or(NO_QUOTA, signed),
            downgrade_info: Some(DowngradeInfo::default()),
        }
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[tonic::async_trait]
impl Maintenance for MaintenanceService {
    async fn alarm(
        &self,
        request: Request<AlarmRequest>,
    ) -> Result<Response<AlarmResponse>, Status> {
        let (call, mut request) = (Call::of(&request), request.into_inner());
        if AlarmAction::try_from(request.action).is_err() {
            // etcd crashes on this one.
            return Err(status::unknown_alarm_action(request.action));
        }
        if (request.action(), request.alarm()) == (AlarmAction::Deactivate, AlarmType::Corrupt) {
            // A member that is down may know of its quarantine only by this alarm. So the request
            // disarms nothing, and is still checked and answered like any other.
            self.context.linearize().await?;
            if (self.context.alarms.quarantined_since(request.member_id)).is_some() {
                request.set_alarm(AlarmType::None);
            }
        }
        // Apply requires the root role for every action but listing.
        let proposed = self
            .context
            .propose_as(&call, CommandRequest::Alarm(request));
        match proposed.await? {
            Outcome::Alarm { alarms, revision } => {
                let header = Some(self.context.header.with_revision(revision));
                Ok(Response::new(AlarmResponse { header, alarms }))
            }
            other => Err(status::unexpected_outcome(&other)),
        }
    }

    async fn status(
        &self,
        _request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        let mut response = Response::new(self.member_status());
        let release = MetadataValue::from_static(version::QUOIN);
        response.metadata_mut().insert(VERSION_KEY, release);
        if let Ok(space) = self.space().parse() {
            response.metadata_mut().insert(SPACE_KEY, space);
        }
        if !self.context.backend.read().is_finalized() {
            let pending = MetadataValue::from_static("true");
            response.metadata_mut().insert(UPGRADE_PENDING_KEY, pending);
        }
        Ok(response)
    }

    async fn defragment(
        &self,
        _request: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        // The caller may just have rotated the key, and expects nothing to stay under the old one.
        // The work is done in any case, because the rotation may wait for the room that it makes.
        let has_newest_key = match &self.context.observers.keyring {
            Some(keyring) => timeout(KEY_FILE_TIMEOUT, keyring.next_look()).await == Ok(true),
            None => true,
        };
        let collected = self.context.backend.defragment().await;
        let collected = collected.map_err(|error| match error {
            // Its text asks for a start, but the member is still running.
            BackendError::NoSpace {
                path, needed_bytes, ..
            } => BackendError::NotDefragmented {
                path,
                needed_bytes,
                undone: "repack its blocks",
            },
            other => other,
        });
        collected.map_err(|error| status::internal(&error))?;
        if !has_newest_key {
            return Err(status::key_not_rotated());
        }
        // Source: etcd 3.7, whose reply has no header.
        Ok(Response::new(DefragmentResponse::default()))
    }

    /// A number of our own: etcd's is one over its file, and says of itself that it
    /// is for tests.
    async fn hash(&self, _request: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        let store = self.context.store.clone();
        let durations = self.context.metrics.mvcc.hash_duration_seconds.clone();
        let hash = move || durations.observe_closure_duration(|| store.read().hash_everything());
        let hashed = beside::run(Lane::Hash, hash).await?;
        Ok(Response::new(HashResponse {
            header: Some(self.context.current_header()),
            hash: hashed.map_err(|error| status::mvcc(&error))?,
        }))
    }

    async fn hash_kv(
        &self,
        request: Request<HashKvRequest>,
    ) -> Result<Response<HashKvResponse>, Status> {
        let (store, revision) = (self.context.store.clone(), request.get_ref().revision);
        let durations = self.context.metrics.mvcc.hash_rev_duration_seconds.clone();
        let hashed = match store.compaction_hash(revision) {
            Some(kept) => Ok(kept),
            // Reads every record.
            None => {
                let hash = move || durations.observe_closure_duration(|| store.hash_kv(revision));
                beside::run(Lane::Hash, hash).await?
            }
        };
        let hashed = hashed.map_err(|error| status::mvcc(&error))?;
        Ok(Response::new(HashKvResponse {
            header: Some(self.context.current_header()),
            hash: hashed.hash,
            compact_revision: hashed.compact_revision,
            hash_revision: hashed.hash_revision,
        }))
    }

    type SnapshotStream = SnapshotStream;

    async fn snapshot(
        &self,
        _request: Request<SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        Ok(Response::new(snapshot::open(&self.context)?))
    }

    async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        let context = &self.context;
        let target = request.get_ref().target_id;
        let raft = context.node.status();
        if raft.leader != Some(context.header.member_id) {
            return Err(status::not_leader());
        }
        let members = context.node.membership();
        if !members
            .iter()
            .any(|member| member.id == target && !member.is_learner)
            || context.alarms.is_corrupt(target)
        {
            return Err(status::bad_leader_transferee());
        }
        if target == context.header.member_id {
            return Ok(Response::new(MoveLeaderResponse::default()));
        }
        let moved = context
            .node
            .transfer_leadership(Some(target), context.limits.timeout)
            .await;
        moved.map_err(|_error| status::leader_transfer_timed_out())?;
        Ok(Response::new(MoveLeaderResponse::default()))
    }

    async fn downgrade(
        &self,
        request: Request<DowngradeRequest>,
    ) -> Result<Response<DowngradeResponse>, Status> {
        let request = request.into_inner();
        // Source: etcd 3.7, which decides by what the cluster has agreed on.
        self.context.linearize().await?;
        let version = downgrade::answer(&request, self.context.cluster.version())?;
        Ok(Response::new(DowngradeResponse {
            header: Some(self.context.current_header()),
            version,
        }))
    }
}
