//! Authenticate for the members of [`super::fake`].

use std::sync::Arc;
use std::task::{Context, Poll};

use quoin_proto::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};
use tonic::{Request, Response, Status};
use tower_service::Service;

use super::fake::Cluster;

/// Accepts the password `secret`, and issues the token that the cluster takes as valid.
pub(super) struct Authenticate(pub(super) Arc<Cluster>);

impl Service<Request<AuthenticateRequest>> for Authenticate {
    type Response = Response<AuthenticateResponse>;
    type Error = Status;
    type Future = std::future::Ready<Result<Self::Response, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<AuthenticateRequest>) -> Self::Future {
        let mut state = self.0.state.lock().unwrap();
        state.sign_ins_count += 1;
        std::future::ready(match state.valid_token {
            None => Err(Status::failed_precondition(
                "etcdserver: authentication is not enabled",
            )),
            Some(_) if request.get_ref().password != "secret" => Err(Status::invalid_argument(
                "etcdserver: authentication failed, invalid user ID or password",
            )),
            Some(number) => Ok(Response::new(AuthenticateResponse {
                header: None,
                token: format!("issued-{number}"),
            })),
        })
    }
}
