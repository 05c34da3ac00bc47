//! A live move from etcd, and standbys. etcd and Quoin before 0.6.0 answer `Unimplemented`.
//!
//! `proto/definitions/quoin.proto` documents the messages.

use quoin_proto::quoinapipb::move_client::MoveClient;
use quoin_proto::quoinapipb::{MoveRequest, MoveResponse, MoveStatusRequest, MoveStatusResponse};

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
        self.move_status(MoveStatusRequest {}).await?;
        let receive_max = self.core.config.receive_bytes_max;
        let act = move |channel, request| async move {
            let mut client = MoveClient::new(channel).max_decoding_message_size(receive_max);
            client.act(request).await
        };
        self.core
            .unary(Repeat::IfNotExecuted, None, request, act)
            .await
    }
}
