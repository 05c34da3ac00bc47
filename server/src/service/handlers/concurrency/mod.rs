//! The Lock and Election services: queues of leased keys, built from KV, Lease and Watch calls.
//!
//! The key layout is that of etcd's client-side recipes, so a holder through these services and
//! one through `etcdctl lock` exclude each other. Every inner call goes through the router with
//! the caller's identity. Source: etcd 3.7, whose errors here all have the code `Unknown`.

mod election;
mod lock;
mod queue;

use std::sync::Arc;

use quoin_state::auth::{self, Identity};
use tonic::{Request, Response, Status};

use crate::service::loopback::Dispatch;
use crate::service::{Call, Loopback, status};

/// Implements both services.
#[derive(Debug)]
pub(crate) struct ConcurrencyService {
    pub(crate) router: Arc<dyn Dispatch>,
}

impl ConcurrencyService {
    /// A client for the inner calls of `request`, and the request's message. A waiter can
    /// outlive its token, so the client acts as the user that the token names now.
    async fn open<M>(&self, request: Request<M>) -> Result<(Loopback, M), Status> {
        let mut call = Call::of(&request);
        let context = self.router.context();
        // Pinning must not revive a JWT that a change of the auth state has outdated.
        let is_current = |identity: Option<&Identity>| match identity {
            Some(user) if user.revision < context.auth.revision() => Err(auth::Error::OldRevision),
            _ => Ok(()),
        };
        let identity = context.authorize_settled(&call, is_current).await?;
        call.pin(identity);
        let client = Loopback::new(self.router.clone(), call);
        Ok((client, request.into_inner()))
    }
}

/// Shapes the result of a handler as etcd does.
fn respond<R>(result: Result<R, Status>) -> Result<Response<R>, Status> {
    result
        .map(Response::new)
        .map_err(|error| status::unknown(&error))
}
