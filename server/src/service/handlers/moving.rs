//! `quoinapipb.Move`: the operator's verbs, and the calls of a standby.

use futures_util::{StreamExt, stream::BoxStream};
use quoin_failpoint::failpoint;
use quoin_proto::quoinapipb::{
    AnnounceRequest, AnnounceResponse, FeedRequest, FeedResponse, MoveRequest, MoveResponse,
    MoveStatusRequest, MoveStatusResponse, move_request::Verb,
};
use quoin_proto::server::quoinapipb::move_server::Move;
use tonic::{Request, Response, Status};

use crate::service::{call::Call, member::context::Context, status};

type Answer<T> = Result<Response<T>, Status>;

#[derive(Debug)]
pub(crate) struct MoveService(pub(crate) Context);

#[tonic::async_trait]
impl Move for MoveService {
    async fn status(&self, _request: Request<MoveStatusRequest>) -> Answer<MoveStatusResponse> {
        failpoint!("move-service-status", |path| Err(status::unknown_method(
            &path
        )));
        let status = self.0.mover.status().await;
        Ok(Response::new(MoveStatusResponse {
            header: Some(self.0.current_header()),
            ..status
        }))
    }

    async fn act(&self, request: Request<MoveRequest>) -> Answer<MoveResponse> {
        let option = request.metadata().get(quoin_proto::REVERSE_REPLICATION_KEY);
        let replicates_back = option.is_some_and(|value| value == "true");
        let age = request.metadata().get(quoin_proto::COMMAND_AGE_KEY);
        let age_millis = age.and_then(|it| it.to_str().ok()?.parse().ok());
        let request = request.into_inner();
        Verb::try_from(request.verb)
            .map_err(|_| status::invalid("this release has no such command"))?;
        let mut response = self
            .0
            .mover
            .act(request, replicates_back, age_millis.unwrap_or(0))
            .await
            .map_err(status::moving)?;
        response.status.get_or_insert_default().header = Some(self.0.current_header());
        Ok(Response::new(response))
    }

    type FeedStream = BoxStream<'static, Result<FeedResponse, Status>>;

    async fn feed(&self, request: Request<FeedRequest>) -> Answer<Self::FeedStream> {
        let (context, mut call) = (self.0.clone(), Call::of(&request));
        call.pin(call.identity.clone());
        let after = Some(request.get_ref().after_revision).filter(|after| *after != 0);
        let messages = context
            .mover
            .feed(after)
            .await
            .map_err(|error| status::feed(&error))?;
        let messages = messages.take_until(context.closing.clone().cancelled_owned());
        // Checked after each read, so nothing leaves that was written after a revocation.
        Ok(Response::new(Box::pin(messages.map(move |message| {
            let mut message = message.map_err(|error| status::feed(&error))?;
            context.check_sound()?;
            context.authorize(&call, |user| context.auth.check_root(user))?;
            context.header.complete(&mut message.header);
            Ok(message)
        }))))
    }

    async fn announce(&self, request: Request<AnnounceRequest>) -> Answer<AnnounceResponse> {
        let promotion = request.metadata().get(quoin_follow::PROMOTION_KEY);
        let promotion = promotion.map(|it| it.to_str().ok().and_then(|it| it.parse().ok()));
        let invalid = || status::invalid("the id of the promotion is no decimal number");
        let promotion = promotion.map(|it| it.ok_or_else(invalid)).transpose()?;
        self.0
            .mover
            .announce(request.into_inner(), promotion)
            .await
            .map(Response::new)
            .map_err(status::moving)
    }
}
