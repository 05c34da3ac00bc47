//! The gRPC calls of v3 discovery: one connection to one endpoint, with TLS and a login.
//!
//! A move's client does not serve here: it needs a member's state, which discovery precedes.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use quoin_base::{
    config::{RegistryConfig, RegistryLogin, Url},
    error_chain::error_chain,
};
use quoin_offline::identity_error::RegistryError;
use quoin_proto::etcdserverpb::{
    AuthenticateRequest, PutRequest, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest,
    auth_client::AuthClient, kv_client::KvClient, watch_client::WatchClient,
    watch_request::RequestUnion,
};
use quoin_proto::mvccpb::KeyValue;
use quoin_tls::{Connector, Credentials, Identity, Settings};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};

use super::Failure;
use crate::peer::GrpcConnector;

/// Opens sessions with the settings of the `--discovery-*` flags.
pub(super) struct Dialer<'a> {
    config: &'a RegistryConfig,
    tls: Connector,
}

impl<'a> Dialer<'a> {
    pub(super) fn new(config: &'a RegistryConfig) -> Result<Self, RegistryError> {
        let identity = config.identity.clone();
        let settings = Settings {
            identity: identity.map(|(certificate, key)| Identity::new(certificate, key)),
            trusted_ca: config.trusted_ca.clone().map(Into::into),
            server_name: config.server_name.clone(),
            skip_verify: config.skip_verify,
            ..Settings::default()
        };
        let credentials = Credentials::load(settings);
        let credentials = credentials.map_err(|error| RegistryError::Access(error.to_string()))?;
        let tls = credentials.connector(&["h2"]);
        Ok(Self { config, tls })
    }

    /// Connects to `url` and logs in.
    pub(super) async fn open(&self, url: &Url) -> Result<Session, Failure> {
        let config = self.config;
        let failed = |error: tonic::transport::Error| Failure::Retry(error_chain(&error));
        // The URI only names the authority; the connector chooses socket and TLS.
        let authority = url.socket_path().map_or(url.address(), |_| "localhost");
        let mut endpoint = Endpoint::from_shared(format!("http://{authority}")).map_err(failed)?;
        if !config.dial_timeout.is_zero() {
            endpoint = endpoint.connect_timeout(config.dial_timeout);
        }
        if !config.keepalive_time.is_zero() {
            endpoint = endpoint
                .http2_keep_alive_interval(config.keepalive_time.max(KEEPALIVE_MIN))
                .keep_alive_timeout(config.keepalive_timeout);
        }
        let connect = GrpcConnector {
            url: url.clone(),
            tls: self.tls.clone(),
        };
        let mut session = Session {
            channel: endpoint
                .connect_with_connector(connect)
                .await
                .map_err(failed)?,
            token: None,
            timeout: Some(config.request_timeout).filter(|limit| !limit.is_zero()),
        };
        let token = match &config.login {
            Some(RegistryLogin::User(name, password)) => session.log_in(name, password).await?,
            Some(RegistryLogin::Token(token)) => Some(token.clone()),
            None => None,
        };
        let invalid = |_| RegistryError::Access("the auth token is not ASCII text".to_owned());
        session.token = token
            .map(|token| token.parse())
            .transpose()
            .map_err(invalid)?;
        Ok(session)
    }
}

/// A connection to the registry. Replies are limited to tonic's default of 4 MiB.
pub(super) struct Session {
    channel: Channel,
    token: Option<AsciiMetadataValue>,
    timeout: Option<Duration>,
}

impl Session {
    /// The value of one key.
    pub(super) async fn get(&self, key: &str) -> Result<Option<Bytes>, Status> {
        let reply = self.range(key, Bytes::new()).await?;
        Ok(reply.kvs.into_iter().next().map(|pair| pair.value))
    }

    /// The keys below `prefix`, and the revision at which they were read.
    pub(super) async fn list(&self, prefix: &str) -> Result<(Vec<KeyValue>, i64), Status> {
        let reply = self.range(prefix, prefix_end(prefix)).await?;
        Ok((reply.kvs, reply.header.map_or(0, |header| header.revision)))
    }

    pub(super) async fn put(&self, key: &str, value: &str) -> Result<(), Status> {
        let request = self.request(PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..PutRequest::default()
        });
        self.limited(KvClient::new(self.channel.clone()).put(request))
            .await?;
        Ok(())
    }

    /// Waits for a change below `prefix` at `revision` or later.
    pub(super) async fn changed(&self, prefix: &str, revision: i64) -> Result<(), Status> {
        let create = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
                key: prefix.to_owned().into(),
                range_end: prefix_end(prefix),
                start_revision: revision,
                ..WatchCreateRequest::default()
            })),
        };
        let mut request = self.request(stream::iter([create]).chain(stream::pending()));
        // A registry member without a leader ends the watch, and the next endpoint is tried.
        request
            .metadata_mut()
            .insert("hasleader", AsciiMetadataValue::from_static("true"));
        let mut client = WatchClient::new(self.channel.clone());
        let mut replies = self.limited(client.watch(request)).await?;
        while let Some(reply) = replies.message().await? {
            if reply.canceled {
                let reason = reply.cancel_reason;
                return Err(Status::aborted(format!(
                    "the watch was cancelled: {reason}"
                )));
            }
            if !reply.events.is_empty() {
                return Ok(());
            }
        }
        Err(Status::aborted("the watch has ended"))
    }

    /// A token; `None` if the registry has authentication switched off.
    async fn log_in(&self, name: &str, password: &str) -> Result<Option<String>, Failure> {
        let request = AuthenticateRequest {
            name: name.to_owned(),
            password: password.to_owned(),
        };
        let mut client = AuthClient::new(self.channel.clone());
        match self.limited(client.authenticate(request)).await {
            Ok(reply) => Ok(Some(reply.token)),
            Err(status) if status.message().ends_with("authentication is not enabled") => Ok(None),
            Err(status) if status.code() == Code::InvalidArgument => {
                Err(RegistryError::Access(status.message().to_owned()).into())
            }
            Err(status) => Err(status.into()),
        }
    }

    async fn range(&self, key: &str, range_end: Bytes) -> Result<RangeResponse, Status> {
        let request = self.request(RangeRequest {
            key: key.to_owned().into(),
            range_end,
            ..RangeRequest::default()
        });
        self.limited(KvClient::new(self.channel.clone()).range(request))
            .await
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    async fn limited<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Status> {
        let limit = self.timeout.unwrap_or(Duration::MAX);
        let late = |_| Status::deadline_exceeded(format!("no answer within {limit:?}"));
        let reply = tokio::time::timeout(limit, call).await.map_err(late)?;
        reply.map(Response::into_inner)
    }
}

/// The end of the range below a prefix that ends in `/`: `0` is the next character.
fn prefix_end(prefix: &str) -> Bytes {
    format!("{}0", prefix.trim_end_matches('/')).into()
}

/// gRPC clients never ping more often; servers close connections that do.
const KEEPALIVE_MIN: Duration = Duration::from_secs(10);
