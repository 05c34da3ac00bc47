//! The task behind a watcher: opens streams one after the other.
//!
//! It ends when the user drops the watcher, when the server ends the watch, or
//! on an error that no other member would answer differently. Everything else
//! leads to the next stream, without limit in number: pauses between streams
//! are those of the balancer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use quoin_proto::etcdserverpb::watch_client::WatchClient;
use quoin_proto::etcdserverpb::watch_request::RequestUnion;
use quoin_proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};

use super::resume::{Resume, Step};
use crate::error::{Error, ServerErrorKind};
use crate::retry::{Answer, Core, demand_leader, within};
use crate::token::Generation;

/// Owned by the spawned future.
#[derive(Debug)]
pub(crate) struct Task {
    core: Arc<Core>,
    resume: Resume,
    /// Members without a leader refuse or end its streams.
    needs_leader: bool,
    responses: mpsc::Sender<Result<WatchResponse, Error>>,
    progress: mpsc::Receiver<()>,
    /// Taken when the watch exists or cannot.
    created: Option<oneshot::Sender<Result<(), Error>>>,
    /// Tokens that were rejected since a stream was last confirmed.
    renewals_count: usize,
}

/// Why a stream is not read any more.
enum Ended {
    /// Another one may go on.
    Lost(Error),
    /// The watch is over.
    Failed(Error),
    /// Nobody listens.
    Dropped,
}

/// Both directions of one stream.
type Stream = (Streaming<WatchResponse>, mpsc::Sender<WatchRequest>);

impl Task {
    pub(crate) fn new(
        core: Arc<Core>,
        resume: Resume,
        needs_leader: bool,
        responses: mpsc::Sender<Result<WatchResponse, Error>>,
        progress: mpsc::Receiver<()>,
        created: oneshot::Sender<Result<(), Error>>,
    ) -> Self {
        Self {
            core,
            resume,
            needs_leader,
            responses,
            progress,
            created: Some(created),
            renewals_count: 0,
        }
    }

    pub(crate) async fn run(mut self) {
        loop {
            match self.follow_one_stream().await {
                Ended::Lost(error) => tracing::debug!(%error, "watch stream lost, resuming"),
                Ended::Failed(error) => return self.fail(error).await,
                Ended::Dropped => return,
            }
        }
    }

    async fn fail(&mut self, error: Error) {
        match self.created.take() {
            // A receiver that is gone has no use for the error.
            Some(created) => drop(created.send(Err(error))),
            None => drop(self.responses.send(Err(error)).await),
        }
    }

    async fn follow_one_stream(&mut self) -> Ended {
        let request = self.resume.open();
        // The user waits for the first stream: half of the time is kept for another
        // member. Later ones wait as long as the connection answers pings.
        let limit = self.created.as_ref().and(self.core.config.request_timeout);
        let limit = limit.map(|limit| limit / 2);
        let mut stream = match open(&self.core, request, self.needs_leader, limit).await {
            Ok(stream) => stream,
            Err(error) => return self.classify(error),
        };
        let status = loop {
            let (incoming, outgoing) = &mut stream.reply;
            tokio::select! {
                message = incoming.message() => match message {
                    Ok(Some(response)) => {
                        if let Some(ended) = self.handle(response, stream.generation).await {
                            return ended;
                        }
                    }
                    Ok(None) => break Status::unavailable("stream ended"),
                    Err(status) => break status,
                },
                Some(()) = self.progress.recv() => {
                    // A full queue already holds a progress request.
                    let _ = outgoing.try_send(message(RequestUnion::ProgressRequest(
                        WatchProgressRequest {},
                    )));
                }
                () = self.responses.closed() => return Ended::Dropped,
            }
        };
        let error = Error::from_status(&stream.endpoint, status);
        if error.is_of_token() {
            return self.renew(error, stream.generation).await;
        }
        self.core.balancer.failed(stream.index, Instant::now());
        self.classify(error)
    }

    async fn handle(&mut self, response: WatchResponse, token: Generation) -> Option<Ended> {
        if response.created && !response.canceled {
            self.renewals_count = 0;
        }
        match self.resume.handle(response) {
            Step::Skip => None,
            Step::End(error) if error.is_of_token() => Some(self.renew(error, token).await),
            Step::End(error) => Some(Ended::Failed(error)),
            Step::Created => {
                let created = self.created.take()?;
                created.send(Ok(())).is_err().then_some(Ended::Dropped)
            }
            Step::Deliver(response) => self
                .responses
                .send(Ok(response))
                .await
                .is_err()
                .then_some(Ended::Dropped),
        }
    }

    /// The server rejected the stream's token: the next stream gets a new one.
    async fn renew(&mut self, error: Error, token: Generation) -> Ended {
        match self.core.renew_token(token, &mut self.renewals_count).await {
            true => Ended::Lost(error),
            false => Ended::Failed(error),
        }
    }

    fn classify(&self, error: Error) -> Ended {
        let no_leader = error.server_kind() == Some(ServerErrorKind::NoLeader);
        if no_leader && self.core.config.require_leader {
            return Ended::Failed(error);
        }
        // A running watcher waits for the certificate to be fixed; a new one reports it.
        if self.created.is_some()
            && matches!(
                error,
                Error::Handshake {
                    is_rejected: true,
                    ..
                }
            )
        {
            return Ended::Failed(error);
        }
        let internal = matches!(&error, Error::Server(server) if server.code == Code::Internal);
        match error.is_transient() || internal || self.core.others_may_serve(&error) {
            true => Ended::Lost(error),
            false => Ended::Failed(error),
        }
    }
}

/// Opens a stream whose first message is `request`; returns once the server has
/// said something. A member may take up to `limit` for that.
async fn open(
    core: &Core,
    request: WatchCreateRequest,
    needs_leader: bool,
    limit: Option<Duration>,
) -> Result<Answer<Stream>, Error> {
    let receive_max = core.config.receive_bytes_max;
    core.open(request, move |channel, request| async move {
        let (outgoing, queue) = mpsc::channel(REQUESTS_COUNT_MAX);
        let (mut metadata, extensions, create) = request.into_parts();
        if needs_leader {
            demand_leader(&mut metadata);
        }
        outgoing
            .try_send(message(RequestUnion::CreateRequest(create)))
            .map_err(|_| Status::internal("a new queue has room"))?;
        let request = tonic::Request::from_parts(metadata, extensions, ReceiverStream::new(queue));
        let mut client = WatchClient::new(channel).max_decoding_message_size(receive_max);
        let response = within(limit, client.watch(request)).await?;
        Ok(response.map(|incoming| (incoming, outgoing)))
    })
    .await
}

fn message(union: RequestUnion) -> WatchRequest {
    WatchRequest {
        request_union: Some(union),
    }
}

/// The create request and one progress request.
const REQUESTS_COUNT_MAX: usize = 2;
