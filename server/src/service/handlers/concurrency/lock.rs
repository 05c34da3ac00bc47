//! `v3lockpb.Lock`: a mutex whose holder is the head of a queue.

use quoin_proto::{
    etcdserverpb::{DeleteRangeRequest, DeleteRangeResponse},
    server::v3lockpb::lock_server::Lock,
    v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse},
};
use tonic::{Request, Response, Status};

use super::{ConcurrencyService, queue::Queue, respond};
use crate::service::status;

#[tonic::async_trait]
impl Lock for ConcurrencyService {
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let locked = async {
            let (client, LockRequest { name, lease }) = self.open(request).await?;
            let acquired = Queue::new(client, &name).acquire(self.router.tasks(), lease, None);
            let acquired = acquired.await?.ok_or_else(status::session_expired)?;
            Ok(LockResponse {
                header: acquired.confirmed,
                key: acquired.ticket.key,
            })
        };
        respond(locked.await)
    }

    async fn unlock(
        &self,
        request: Request<UnlockRequest>,
    ) -> Result<Response<UnlockResponse>, Status> {
        let unlocked = async {
            let (client, UnlockRequest { key }) = self.open(request).await?;
            let request = DeleteRangeRequest {
                key,
                ..DeleteRangeRequest::default()
            };
            let deleted = client.unary("/etcdserverpb.KV/DeleteRange", request);
            let DeleteRangeResponse { header, .. } = deleted.await?;
            Ok(UnlockResponse { header })
        };
        respond(unlocked.await)
    }
}
