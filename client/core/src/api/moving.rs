//! Online migration, and standbys. etcd and Quoin before 0.6.0 answer `Unimplemented`.
//!
//! `proto/definitions/quoin.proto` documents the messages.

use std::time::Instant;

use quoin_proto::quoinapipb::move_client::MoveClient;
use quoin_proto::quoinapipb::{MoveRequest, MoveResponse, MoveStatusRequest, MoveStatusResponse};
use quoin_proto::{COMMAND_AGE_KEY, REVERSE_REPLICATION_KEY};
use tonic::{Request, metadata::MetadataValue};

use super::call::{calls, send};
use crate::retry::Repeat;
use crate::{Client, Error};

calls! { MoveClient:
    /// The phase, the lag, any problem, and the operator's next step.
    Always move_status = status(MoveStatusRequest) -> MoveStatusResponse;
}

impl Client {
    /// Runs one verb to its end. `is_done` in the reply says whether it did its work.
    ///
    /// The request timeout covers only the search for a member that answers, because a rehearsal
    /// hashes all data. A verb that may have begun is never sent again.
    ///
    /// # Errors
    /// Unless [`Error::certainly_not_executed`], the verb may have run or may still be running;
    /// [`Self::move_status`] tells.
    ///
    /// # Cancel safety
    /// The verb goes on if the call is dropped. The verb `ABORT` ends it.
    pub async fn move_act(&self, request: MoveRequest) -> Result<MoveResponse, Error> {
        self.move_act_since(request, false, Instant::now()).await
    }

    /// Like [`Self::move_act`]. After a cut from etcd, the cluster lifts its fence and keeps etcd
    /// current. The caller must have made sure that no other client can write to etcd.
    ///
    /// # Errors
    /// As [`Self::move_act`].
    pub async fn move_act_with_reverse_replication(
        &self,
        request: MoveRequest,
    ) -> Result<MoveResponse, Error> {
        self.move_act_since(request, true, Instant::now()).await
    }

    /// Like the two calls above, for a command that `began` earlier, with checks or a preview. An
    /// `ABORT` since then ends it too.
    #[doc(hidden)]
    pub async fn move_act_since(
        &self,
        request: MoveRequest,
        replicates: bool,
        began: Instant,
    ) -> Result<MoveResponse, Error> {
        self.move_status(MoveStatusRequest {}).await?;
        let receive_max = self.core.config.receive_bytes_max;
        let act = move |channel, mut request: Request<MoveRequest>| async move {
            let age = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            request.metadata_mut().insert(COMMAND_AGE_KEY, age.into());
            if replicates {
                let value = MetadataValue::from_static("true");
                request
                    .metadata_mut()
                    .insert(REVERSE_REPLICATION_KEY, value);
            }
            let mut client = MoveClient::new(channel).max_decoding_message_size(receive_max);
            client.act(request).await
        };
        self.core
            .unary(Repeat::IfNotExecuted, None, request, act)
            .await
    }
}
