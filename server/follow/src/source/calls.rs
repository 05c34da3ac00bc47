//! The questions that a follower asks of its source. Source: etcd 3.4 to 3.7.

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use prost::Message;
use quoin_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use quoin_proto::quoinapipb::{MoveStatusResponse, SourceKind};
use quoin_proto::raw;

use super::connection::Connection;
use super::wire::Replies;
use crate::error::{Result, within};

pub(crate) mod path {
    pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
    pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
    pub(crate) const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
    pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";
    pub(crate) const COMPACT: &str = "/etcdserverpb.KV/Compact";
    pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
    pub(crate) const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
    pub(crate) const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
    pub(crate) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
    pub(crate) const TIME_TO_LIVE: &str = "/etcdserverpb.Lease/LeaseTimeToLive";
    pub(crate) const LEASES: &str = "/etcdserverpb.Lease/LeaseLeases";
    pub(crate) const MEMBERS: &str = "/etcdserverpb.Cluster/MemberList";
    pub(crate) const ALARM: &str = "/etcdserverpb.Maintenance/Alarm";
    pub(crate) const STATUS: &str = "/etcdserverpb.Maintenance/Status";
    pub(crate) const HASH: &str = "/etcdserverpb.Maintenance/HashKV";
    pub(crate) const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
    pub(crate) const MOVE_LEADER: &str = "/etcdserverpb.Maintenance/MoveLeader";
    pub(crate) const DOWNGRADE: &str = "/etcdserverpb.Maintenance/Downgrade";
    pub(crate) const AUTH_STATUS: &str = "/etcdserverpb.Auth/AuthStatus";
    pub(crate) const MOVE_STATUS: &str = "/quoinapipb.Move/Status";
    pub(crate) const ANCESTRY: &str = "/quoinapipb.Ancestry/Check";
    pub(crate) const FEED: &str = "/quoinapipb.Move/Feed";
    pub(crate) const ROLE_LIST: &str = "/etcdserverpb.Auth/RoleList";
    pub(crate) const ANNOUNCE: &str = "/quoinapipb.Move/Announce";
}

/// The first key; as the end of a range, no end.
const ZERO: Bytes = Bytes::from_static(&[0]);
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

impl Connection {
    /// The status after a read barrier, when the member has all that any member had applied before.
    pub(crate) async fn confirmed_status(&self) -> Result<pb::StatusResponse> {
        // A Quoin that takes no writes refuses reads, but answers this after the barrier.
        if self.is_etcd() || self.call::<()>(path::ANCESTRY, &()).await.is_err() {
            self.read_at(0).await?;
        }
        self.call(path::STATUS, &()).await
    }

    pub(crate) fn is_etcd(&self) -> bool {
        self.source.kind() == SourceKind::Etcd
    }

    /// Whether it is an etcd 3.4 or 3.5, in which the last change of any alarm replaces the effect
    /// of all others until a restart.
    pub(crate) fn has_fragile_alarms(&self) -> bool {
        self.is_before_3_6()
    }

    pub(super) fn is_before_3_6(&self) -> bool {
        ["3.4.", "3.5."]
            .iter()
            .any(|it| self.version.starts_with(it))
    }

    /// The source's revision. Of an etcd it is linearizable, and this member has applied it.
    pub(crate) async fn revision(&self) -> Result<i64> {
        match self.is_etcd() {
            true => self.read_at(0).await,
            false => Ok(self
                .call::<MoveStatusResponse>(path::MOVE_STATUS, &())
                .await?
                .revision),
        }
    }

    pub(super) async fn read_at(&self, revision: i64) -> Result<i64> {
        let request = pb::RangeRequest {
            key: ZERO,
            revision,
            count_only: true,
            ..Default::default()
        };
        let reply: raw::RangeResponse = self.call(path::RANGE, &request).await?;
        Ok(reply.header.unwrap_or_default().revision)
    }

    pub(crate) async fn is_compacted_above(&self, revision: i64) -> Result<bool> {
        match self.read_at(revision.max(1)).await {
            Err(error) if error.is_compacted() => Ok(true),
            read => read.map(|_| false),
        }
    }

    /// The compact revision, if it is above `known`. Only the refusal of a watch names it.
    pub(crate) async fn compact_revision_above(&self, known: i64) -> Result<Option<i64>> {
        if !self.is_compacted_above(known).await? {
            return Ok(None);
        }
        let mut replies = self.watch(1).await?;
        while let Some(reply) = within(OPEN_TIMEOUT, "the compact revision", replies.next()).await?
        {
            let reply = raw::WatchResponse::decode(reply.map_err(|status| self.failed(status))?)?;
            if reply.compact_revision > 0 {
                return Ok(Some(reply.compact_revision));
            }
        }
        Err(self.ended())
    }

    /// Watches all keys; from now on if `start_revision` is 0.
    pub(super) async fn watch(&self, start_revision: i64) -> Result<Replies> {
        let create = pb::WatchCreateRequest {
            key: ZERO,
            range_end: ZERO,
            start_revision,
            ..Default::default()
        };
        let request = pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        self.stream(path::WATCH, &request, OPEN_TIMEOUT).await
    }

    pub(crate) async fn lease_ids(&self) -> Result<Vec<i64>> {
        let reply: pb::LeaseLeasesResponse = self.call(path::LEASES, &()).await?;
        Ok(reply.leases.iter().map(|lease| lease.id).collect())
    }

    /// `None` if there is no such lease.
    pub(crate) async fn time_to_live(
        &self,
        id: i64,
    ) -> Result<Option<pb::LeaseTimeToLiveResponse>> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let reply: pb::LeaseTimeToLiveResponse = self.call(path::TIME_TO_LIVE, &request).await?;
        Ok((reply.granted_ttl > 0).then_some(reply))
    }

    /// Returns the lease's TTL; 0 if there is no such lease.
    pub(crate) async fn renew(&self, id: i64) -> Result<i64> {
        let reply: pb::LeaseKeepAliveResponse = self
            .call(path::KEEP_ALIVE, &pb::LeaseKeepAliveRequest { id })
            .await?;
        Ok(reply.ttl)
    }

    pub(crate) async fn members(&self) -> Result<Vec<pb::Member>> {
        let reply: pb::MemberListResponse = self.call(path::MEMBERS, &()).await?;
        Ok(reply.members)
    }

    /// The members that serve every call.
    pub(crate) async fn voters(&self) -> Result<Vec<pb::Member>> {
        let mut members = self.members().await?;
        members.retain(|member| !member.is_learner);
        Ok(members)
    }
}
