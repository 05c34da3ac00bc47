//! Checks which cluster answers at a URL from the member list, without credentials.
//!
//! A member may advertise an address that leads elsewhere from here, such as `localhost`. The
//! check keeps the password and the token from whatever listens there. It detects mistakes; only
//! TLS authenticates a server.
//!
//! With authentication on, a member refuses an anonymous `Status`. Quoin names its cluster in the
//! refusal. etcd does not, but it refuses a watch with a response that has the usual header.

use futures_util::{StreamExt as _, stream};
use tonic::{Request, Response, Status};

use quoin_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quoin_proto::etcdserverpb::watch_client::WatchClient;
use quoin_proto::etcdserverpb::watch_request::RequestUnion;
use quoin_proto::etcdserverpb::{StatusRequest, WatchCreateRequest, WatchRequest};

use crate::connection::Connection;
use crate::retry::{Core, Repeat};
use crate::token::TokenSource;
use crate::{Client, Config, EndpointError, Error};

impl Client {
    /// Like [`Client::with_endpoints`], for a client URL from the member list of the cluster
    /// `cluster_id`. If this client has a password or a token, and `url` is not among its
    /// endpoints, the member there is first asked for its cluster id without them.
    ///
    /// # Errors
    /// [`EndpointError::Advertised`] if another cluster answers, or if the member does not tell
    /// its cluster, as a learner of an etcd with authentication does not. Otherwise the reason why
    /// `url` cannot be asked.
    pub async fn with_advertised(&self, url: &str, cluster_id: u64) -> Result<Self, Error> {
        let config = &self.core.config;
        let has_secret = self.core.has_credentials() || config.token.is_some();
        if has_secret && !self.endpoints().any(|own| own == url) {
            let found = self.cluster_id_at(url).await?;
            if found != cluster_id {
                let reason = format!("cluster {found:x} answers there, not {cluster_id:x}");
                return Err(unusable(url, reason));
            }
        }
        Ok(self.with_endpoints([url])?)
    }

    /// The id of the cluster that answers at `url`. Sends neither password nor token.
    pub(super) async fn cluster_id_at(&self, url: &str) -> Result<u64, Error> {
        let config = Config {
            endpoints: vec![url.to_owned()],
            token: None,
            credentials: None,
            // A member without a leader knows its cluster too.
            require_leader: false,
            ..self.core.config.clone()
        };
        let mut options = self.core.options.clone();
        options.credentials = None;
        let core = Core::new(config, options, TokenSource::default())?;
        let mut found = core
            .unary(Repeat::Always, self.timeout, (), ask_status)
            .await;
        if matches!(found, Err(Error::Server(_))) {
            found = core
                .unary(Repeat::Always, self.timeout, (), ask_watch)
                .await;
        }
        match found {
            Ok(Some(cluster_id)) => Ok(cluster_id),
            Err(error) if !matches!(error, Error::Server(_)) => Err(error),
            _ => Err(unusable(url, UNTOLD.to_owned())),
        }
    }
}

async fn ask_status(channel: Connection, request: Request<()>) -> Result<Answer, Status> {
    let mut client = MaintenanceClient::new(channel);
    match client.status(request.map(|()| StatusRequest {})).await {
        Ok(response) => Ok(response.map(|reply| reply.header.map(|header| header.cluster_id))),
        Err(refusal) => {
            let named = refusal.metadata().get(CLUSTER_ID_KEY);
            let named = named.and_then(|id| u64::from_str_radix(id.to_str().ok()?, 16).ok());
            named.map(|id| Response::new(Some(id))).ok_or(refusal)
        }
    }
}

async fn ask_watch(channel: Connection, request: Request<()>) -> Result<Answer, Status> {
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: "health".into(),
            ..WatchCreateRequest::default()
        })),
    };
    let request = request.map(|()| stream::iter([create]).chain(stream::pending()));
    let mut responses = WatchClient::new(channel).watch(request).await?.into_inner();
    let header = responses.message().await?.and_then(|first| first.header);
    Ok(Response::new(header.map(|header| header.cluster_id)))
}

/// The cluster id in a reply's header.
type Answer = Response<Option<u64>>;

fn unusable(url: &str, reason: String) -> Error {
    let urls = vec![url.to_owned()];
    EndpointError::Advertised { urls, reason }.into()
}

/// Metadata of a call of the Maintenance service that Quoin refused: the id in hexadecimal.
const CLUSTER_ID_KEY: &str = "quoin-cluster-id";
const UNTOLD: &str = "the member there does not tell its cluster id without credentials; name \
                      the URL as an endpoint to send them";
