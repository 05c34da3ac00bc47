//! State and care of single members.
//!
//! These calls are about the member that answers: to ask a certain one, use
//! [`crate::Client::with_endpoints`].

use quoin_proto::etcdserverpb::alarm_request::AlarmAction;
use quoin_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quoin_proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, DefragmentRequest, DefragmentResponse, DowngradeRequest,
    DowngradeResponse, HashKvRequest, HashKvResponse, MoveLeaderRequest, MoveLeaderResponse,
    SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse,
};

use super::call::{Replies, calls, send};
use crate::retry::Repeat;
use crate::{Client, Error};

calls! { MaintenanceClient:
    /// State of the member.
    Always status = status(StatusRequest) -> StatusResponse;
    /// Gives free space of the member's files back to the file system.
    IfNotExecuted defragment = defragment(DefragmentRequest) -> DefragmentResponse;
    /// Hash of the member's history, to compare with other members'.
    Always hash_kv = hash_kv(HashKvRequest) -> HashKvResponse;
    /// Hands the leadership over. Only the leader obeys.
    IfNotExecuted move_leader = move_leader(MoveLeaderRequest) -> MoveLeaderResponse;
    /// Prepares or undoes going back to an earlier release.
    IfNotExecuted downgrade = downgrade(DowngradeRequest) -> DowngradeResponse;
}

impl Client {
    /// Lists, raises or lowers alarms.
    ///
    /// # Errors
    /// The member's refusal, or that none could be asked.
    pub async fn alarm(&self, request: AlarmRequest) -> Result<AlarmResponse, Error> {
        let repeat = match request.action() {
            AlarmAction::Get => Repeat::Always,
            AlarmAction::Activate | AlarmAction::Deactivate => Repeat::IfNotExecuted,
        };
        send!(@unary self, repeat, MaintenanceClient::alarm, request, None).await
    }

    /// The member's release of Quoin, such as `0.3.0`. `None` for an etcd, and for Quoin before
    /// 0.3.0.
    ///
    /// # Errors
    /// As [`Client::status`].
    pub async fn quoin_version(&self) -> Result<Option<String>, Error> {
        Ok(self.status_with(quoin_proto::VERSION_KEY).await?.1)
    }

    /// As [`Client::status`], and whether the member waits for an upgrade to be finalized.
    ///
    /// # Errors
    /// As [`Client::status`].
    pub async fn status_and_pending_upgrade(&self) -> Result<(StatusResponse, bool), Error> {
        let (status, pending) = self.status_with(quoin_proto::UPGRADE_PENDING_KEY).await?;
        Ok((status, pending.is_some()))
    }

    /// As [`Client::status`], and the value of [`quoin_proto::SPACE_KEY`]; `None` before 0.12.16.
    ///
    /// # Errors
    /// As [`Client::status`].
    #[doc(hidden)]
    pub async fn status_and_space(&self) -> Result<(StatusResponse, Option<String>), Error> {
        self.status_with(quoin_proto::SPACE_KEY).await
    }

    /// The status, and the value of `key` in its metadata.
    async fn status_with(
        &self,
        key: &'static str,
    ) -> Result<(StatusResponse, Option<String>), Error> {
        let config = &self.core.config;
        let ask = |channel, request| async move {
            let mut client = MaintenanceClient::new(channel)
                .max_decoding_message_size(config.receive_bytes_max)
                .max_encoding_message_size(config.send_bytes_max);
            let reply = client.status(request).await?;
            let value = reply.metadata().get(key);
            let value = value.and_then(|it| it.to_str().ok()).map(str::to_owned);
            Ok(reply.map(|status| (status, value)))
        };
        self.core
            .unary(Repeat::Always, self.timeout, StatusRequest {}, ask)
            .await
    }

    /// Starts a copy of the member's whole store. The limit of a call holds only until the client
    /// is connected, because a large store takes longer to prepare.
    ///
    /// # Errors
    /// The member's refusal, or that none could be asked.
    pub async fn snapshot(&self) -> Result<Snapshot, Error> {
        self.reach().await?;
        let receive_max = self.core.config.receive_bytes_max;
        let open = self.core.answer(
            Repeat::Always,
            None,
            SnapshotRequest {},
            move |channel, request| async move {
                let mut client =
                    MaintenanceClient::new(channel).max_decoding_message_size(receive_max);
                Replies::begin(client.snapshot(request).await?).await
            },
        );
        let answer = open.await?;
        Ok(Snapshot {
            stream: answer.reply,
            endpoint: answer.connection.endpoint().to_owned(),
        })
    }
}

/// A copy of a store on its way.
#[derive(Debug)]
pub struct Snapshot {
    stream: Replies<SnapshotResponse>,
    endpoint: String,
}

impl Snapshot {
    /// The next piece; `None` after the last one, which ends with a SHA-256 of
    /// all before it.
    ///
    /// # Errors
    /// The loss of the connection or the member's refusal.
    ///
    /// # Cancel safety
    /// A dropped call loses nothing.
    pub async fn next(&mut self) -> Result<Option<SnapshotResponse>, Error> {
        let message = self.stream.message().await;
        message.map_err(|status| Error::from_status(&self.endpoint, status))
    }
}
