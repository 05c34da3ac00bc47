//! Members in this process.
//!
//! A [`Cluster`] is the state that its members share; a [`Member`] is a listener
//! on loopback that serves it. Members lose connections or replies when told to.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use tower_service::Service;

use quoin_proto::etcdserverpb as pb;
use quoin_proto::etcdserverpb::compare::TargetUnion;
use quoin_proto::etcdserverpb::request_op::Request as Operation;
use quoin_proto::mvccpb::KeyValue;
use quoin_proto::raw;
use quoin_proto::raw::response_op::Response as Outcome;
use quoin_proto::server::etcdserverpb::kv_server::{Kv, KvServer};
use quoin_proto::server::etcdserverpb::lease_server::{Lease, LeaseServer};
use quoin_proto::server::etcdserverpb::watch_server::{Watch, WatchServer};

use super::fake_auth::Authenticate;
use super::fake_watch::feed;
use crate::{Client, Config};

/// State shared by members.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(super) state: Mutex<State>,
    /// Carries the revision; changes wake watchers.
    pub(super) revision: watch::Sender<i64>,
    pub(super) id: watch::Sender<u64>,
    pub(super) term: watch::Sender<u64>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// One put per revision, from revision 2 on.
    pub(super) history: Vec<KeyValue>,
    /// Watch starts and reads below it are refused.
    pub(super) compact_revision: i64,
    /// The next read finds this as the compact revision.
    pub(super) compaction_at_next_read: Option<i64>,
    /// The next calls execute, but their connection breaks before the reply.
    pub(super) replies_lost_count: usize,
    /// The next calls execute, but are never answered.
    pub(super) replies_withheld_count: usize,
    /// The next call is refused with this.
    pub(super) refusal: Option<Status>,
    /// Every call is refused for want of a leader.
    pub(super) is_electing: bool,
    /// Renewals that succeed before the lease is gone.
    pub(super) renewals_left_count: usize,
    /// Time to live of leases; 0 stands for 1.
    pub(super) ttl_seconds: i64,
    /// Every call is refused.
    pub(super) is_standby: bool,
    /// Probes are told so.
    pub(super) is_fenced: bool,
    /// No request for progress is answered, and the list of members has no header.
    pub(super) is_proxy: bool,
    /// Reads executed.
    pub(super) reads_count: usize,
    /// Transactions that were compared.
    pub(super) txns_count: usize,
    /// Deletions executed in transactions.
    pub(super) deletes_count: usize,
    /// Start revisions of the watchers created so far.
    pub(super) watch_starts: Vec<i64>,
    /// The next watch streams end at once and without a status.
    pub(super) watches_cut_count: usize,
    /// The next write ends a watch stream with this.
    pub(super) stream_failure: Option<Status>,
    /// The next watch is canceled instead of created, for this reason.
    pub(super) watch_refusal: Option<&'static str>,
    /// The next event cancels its watch instead of being sent, for this reason.
    pub(super) watch_cancellation: Option<&'static str>,
    /// Number of the only token that is accepted; `None` disables authentication.
    pub(super) valid_token: Option<usize>,
    /// A call with another token is never answered, as by a restored etcd.
    pub(super) awaits_other_tokens: bool,
    /// Attempts to sign in.
    pub(super) sign_ins_count: usize,
    /// Metadata `hasleader` of the last call.
    pub(super) leader_required: bool,
}

impl Cluster {
    pub(crate) fn new() -> Arc<Self> {
        let (revision, _) = watch::channel(1);
        Arc::new(Self {
            state: Mutex::default(),
            id: watch::Sender::new(1),
            term: watch::Sender::new(0),
            revision,
        })
    }

    pub(crate) fn become_standby(&self) {
        self.state.lock().unwrap().is_standby = true;
    }

    /// Writes one key; returns the revision.
    pub(super) fn put(&self, key: &str, value: impl Into<Bytes>) -> i64 {
        let mut state = self.state.lock().unwrap();
        let revision = state.history.len() as i64 + 2;
        state.history.push(KeyValue {
            key: key.to_owned().into(),
            value: value.into(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            lease: 0,
        });
        self.revision.send_replace(revision);
        revision
    }

    /// Forgets one key without an event.
    pub(super) fn forget(&self, key: &str) {
        let mut state = self.state.lock().unwrap();
        let pairs = state.history.iter_mut().filter(|pair| pair.key == key);
        pairs.for_each(|pair| pair.key.clear());
    }

    /// Whether a key was created at the revision that a condition names; 0 is never.
    fn holds(&self, condition: &pb::Compare) -> bool {
        let state = self.state.lock().unwrap();
        let pair = state.history.iter().find(|pair| pair.key == condition.key);
        let created = pair.map_or(0, |pair| pair.create_revision);
        condition.target_union == Some(TargetUnion::CreateRevision(created))
    }

    pub(super) fn writes_count(&self) -> usize {
        self.state.lock().unwrap().history.len()
    }

    pub(super) fn header(&self) -> Option<pb::ResponseHeader> {
        let revision = *self.revision.borrow();
        Some(pb::ResponseHeader {
            cluster_id: *self.id.borrow(),
            raft_term: *self.term.borrow(),
            revision,
            ..pb::ResponseHeader::default()
        })
    }

    /// What every call begins with.
    fn enter<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let mut state = self.state.lock().unwrap();
        state.leader_required = request.metadata().get("hasleader").is_some();
        match (state.valid_token, request.metadata().get("token")) {
            (Some(_), None) => {
                return Err(Status::invalid_argument("etcdserver: user name is empty"));
            }
            (Some(number), Some(token)) if *token != format!("issued-{number}") => {
                return Err(Status::unauthenticated("etcdserver: invalid auth token"));
            }
            _ => {}
        }
        if state.is_electing {
            return Err(Status::unavailable("etcdserver: no leader"));
        }
        if state.is_standby && state.refusal.is_none() {
            return Err(Status::failed_precondition(
                "quoin: this standby serves only watches",
            ));
        }
        state.refusal.take().map_or(Ok(()), Err)
    }
}

/// A listener that serves a cluster.
#[derive(Debug)]
pub(crate) struct Member {
    pub(super) address: SocketAddr,
    /// A change breaks every connection that is open.
    breaker: watch::Sender<()>,
    /// While set, the member accepts connections and answers no call.
    pub(super) hangs: watch::Sender<bool>,
    /// Aborted on drop.
    _tasks: JoinSet<()>,
}

impl Member {
    pub(crate) async fn start(cluster: &Arc<Cluster>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (breaker, _) = watch::channel(());
        let hangs = watch::Sender::new(false);
        let service = FakeService {
            hangs: hangs.clone(),
            cluster: cluster.clone(),
            breaker: breaker.clone(),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, service));
        Self {
            address,
            breaker,
            hangs,
            _tasks: tasks,
        }
    }

    pub(crate) fn endpoint(&self) -> String {
        self.address.to_string()
    }

    /// Loses every connection that is open.
    pub(super) fn break_connections(&self) {
        self.breaker.send_replace(());
    }
}

/// An address where nobody listens.
pub(super) async fn closed_endpoint() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    listener.local_addr().unwrap().to_string()
}

/// A client that asks the first endpoint first.
pub(super) fn client_of_first(config: &Config) -> Client {
    let client = Client::new(config.clone()).unwrap();
    let position = &client.core.balancer.next_position;
    position.store(0, std::sync::atomic::Ordering::Relaxed);
    client
}

/// A listener whose queue is full while both live: dials are neither accepted nor refused.
pub(super) async fn silent_listener() -> (TcpListener, Vec<TcpStream>) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    let mut queue = Vec::new();
    let dial = || tokio::time::timeout(Duration::from_millis(200), TcpStream::connect(address));
    while let Ok(connection) = dial().await {
        queue.push(connection.unwrap());
    }
    (listener, queue)
}

async fn accept(listener: TcpListener, service: FakeService) {
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        connections.spawn(serve(stream, service.clone()));
    }
}

async fn serve(stream: TcpStream, service: FakeService) {
    let mut broken = service.breaker.subscribe();
    let handler = hyper::service::service_fn(move |request| route(service.clone(), request));
    let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .serve_connection(TokioIo::new(stream), handler);
    tokio::select! {
        // How a connection ends is the client's business.
        _ = connection => {}
        _ = broken.changed() => {}
    }
}

async fn route(
    service: FakeService,
    request: http::Request<hyper::body::Incoming>,
) -> Result<http::Response<tonic::body::Body>, Infallible> {
    let _ = service.hangs.subscribe().wait_for(|hangs| !hangs).await;
    let is_awaited = request.headers().get("token").is_some_and(|token| {
        let state = service.cluster.state.lock().unwrap();
        let is_own = state.is_proxy && request.uri().path().contains("MemberList");
        state.awaits_other_tokens
            && !is_own
            && *token != format!("issued-{}", state.valid_token.unwrap())
    });
    if is_awaited {
        std::future::pending::<()>().await;
    }
    match request.uri().path().split('/').nth(1) {
        Some("etcdserverpb.KV") => KvServer::new(service).call(request).await,
        Some("etcdserverpb.Lease") => LeaseServer::new(service).call(request).await,
        Some("etcdserverpb.Auth") => {
            let mut grpc = tonic::server::Grpc::new(tonic_prost::ProstCodec::default());
            Ok(grpc.unary(Authenticate(service.cluster), request).await)
        }
        Some("etcdserverpb.Cluster" | "grpc.health.v1.Health") => {
            let trailers = async { Some(Ok(Status::ok("").into_http::<()>().headers().clone())) };
            let has_header = request.uri().path().contains("MemberList")
                && !service.cluster.state.lock().unwrap().is_proxy;
            let message: &[u8] = if has_header {
                &[0, 0, 0, 0, 2, 10, 0]
            } else {
                &[0; 5]
            };
            let empty = Full::new(Bytes::from_static(message)).with_trailers(trailers);
            let mut reply = http::Response::builder();
            if service.cluster.state.lock().unwrap().is_standby {
                reply = reply.header("quoin-reason", "standby");
            } else if service.cluster.state.lock().unwrap().is_fenced {
                reply = reply.header("quoin-reason", "moving");
            }
            Ok(reply.body(tonic::body::Body::new(empty)).unwrap())
        }
        Some(other) if other != "etcdserverpb.Watch" => Ok(Status::unimplemented("").into_http()),
        _ => {
            let cut = take_one(&mut service.cluster.state.lock().unwrap().watches_cut_count);
            match cut {
                true => Ok(http::Response::new(tonic::body::Body::empty())),
                false => WatchServer::new(service).call(request).await,
            }
        }
    }
}

#[derive(Clone, Debug)]
struct FakeService {
    hangs: watch::Sender<bool>,
    cluster: Arc<Cluster>,
    breaker: watch::Sender<()>,
}

impl FakeService {
    /// Answers, unless the reply is to be lost with its connection or withheld.
    async fn reply<T>(&self, reply: T) -> Result<Response<T>, Status> {
        let (lost, withheld) = {
            let mut state = self.cluster.state.lock().unwrap();
            let lost = take_one(&mut state.replies_lost_count);
            (lost, take_one(&mut state.replies_withheld_count))
        };
        if lost {
            self.breaker.send_replace(());
        }
        if lost || withheld {
            std::future::pending::<()>().await;
        }
        Ok(Response::new(reply))
    }
}

/// Counts down to 0; returns whether there was one left.
fn take_one(count: &mut usize) -> bool {
    let any = *count > 0;
    *count -= usize::from(any);
    any
}

type Stream<T> = Pin<Box<dyn tokio_stream::Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Kv for FakeService {
    async fn range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<raw::RangeResponse>, Status> {
        self.cluster.enter(&request)?;
        let pb::RangeRequest { key, revision, .. } = request.into_inner();
        let found = {
            let mut state = self.cluster.state.lock().unwrap();
            state.reads_count += 1;
            if let Some(revision) = state.compaction_at_next_read.take() {
                state.compact_revision = revision;
            }
            if (1..state.compact_revision).contains(&revision) {
                let text = "etcdserver: mvcc: required revision has been compacted";
                return Err(Status::out_of_range(text));
            }
            state
                .history
                .iter()
                .rev()
                .find(|pair| pair.key == key)
                .cloned()
        };
        let kvs: Vec<Bytes> = found
            .iter()
            .map(|pair| pair.encode_to_vec().into())
            .collect();
        let count = kvs.len() as i64;
        let header = self.cluster.header();
        self.reply(raw::RangeResponse {
            header,
            kvs,
            more: false,
            count,
        })
        .await
    }

    async fn put(
        &self,
        request: Request<pb::PutRequest>,
    ) -> Result<Response<raw::PutResponse>, Status> {
        self.cluster.enter(&request)?;
        let request = request.into_inner();
        let key = String::from_utf8_lossy(&request.key).into_owned();
        self.cluster.put(&key, request.value);
        let header = self.cluster.header();
        self.reply(raw::PutResponse {
            header,
            prev_kv: None,
        })
        .await
    }

    type RangeStreamStream = Stream<raw::RangeStreamResponse>;

    async fn range_stream(
        &self,
        _: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let stream: Self::RangeStreamStream = Box::pin(tokio_stream::empty());
        self.reply(stream).await
    }

    async fn delete_range(
        &self,
        _: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<raw::DeleteRangeResponse>, Status> {
        Err(Status::unimplemented("not in the fake"))
    }

    /// Conditions are on revisions of creation. Ranges find the oldest pair, deletions
    /// nothing.
    async fn txn(
        &self,
        request: Request<pb::TxnRequest>,
    ) -> Result<Response<raw::TxnResponse>, Status> {
        self.cluster.enter(&request)?;
        let request = request.into_inner();
        self.cluster.state.lock().unwrap().txns_count += 1;
        let succeeded = request.compare.iter().all(|it| self.cluster.holds(it));
        let operations = match succeeded {
            true => request.success,
            false => request.failure,
        };
        let mut responses = Vec::new();
        for operation in operations {
            let outcome = match operation.request {
                Some(Operation::RequestPut(put)) => {
                    let key = String::from_utf8_lossy(&put.key).into_owned();
                    self.cluster.put(&key, put.value);
                    Outcome::ResponsePut(raw::PutResponse::default())
                }
                Some(Operation::RequestRange(_)) => {
                    let state = self.cluster.state.lock().unwrap();
                    let oldest = state.history.first().map(KeyValue::encode_to_vec);
                    Outcome::ResponseRange(raw::RangeResponse {
                        kvs: oldest.into_iter().map(Bytes::from).collect(),
                        ..raw::RangeResponse::default()
                    })
                }
                _ => {
                    self.cluster.state.lock().unwrap().deletes_count += 1;
                    Outcome::ResponseDeleteRange(raw::DeleteRangeResponse::default())
                }
            };
            responses.push(raw::ResponseOp {
                response: Some(outcome),
            });
        }
        let header = self.cluster.header();
        self.reply(raw::TxnResponse {
            header,
            succeeded,
            responses,
        })
        .await
    }

    async fn compact(
        &self,
        _: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        Err(Status::unimplemented("not in the fake"))
    }
}

#[tonic::async_trait]
impl Watch for FakeService {
    type WatchStream = Stream<raw::WatchResponse>;

    async fn watch(
        &self,
        request: Request<tonic::Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.cluster.enter(&request)?;
        let (tx, rx) = mpsc::channel(1);
        tokio::spawn(feed(self.cluster.clone(), request.into_inner(), tx));
        let stream: Self::WatchStream = Box::pin(ReceiverStream::new(rx));
        self.reply(stream).await
    }
}

#[tonic::async_trait]
impl Lease for FakeService {
    type LeaseKeepAliveStream = Stream<pb::LeaseKeepAliveResponse>;

    async fn lease_keep_alive(
        &self,
        request: Request<tonic::Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        self.cluster.enter(&request)?;
        let first = request.into_inner().message().await?.unwrap_or_default();
        let ttl = {
            let mut state = self.cluster.state.lock().unwrap();
            i64::from(take_one(&mut state.renewals_left_count)) * state.ttl_seconds.max(1)
        };
        let reply = pb::LeaseKeepAliveResponse {
            header: None,
            id: first.id,
            ttl,
        };
        let stream: Self::LeaseKeepAliveStream = Box::pin(tokio_stream::once(Ok(reply)));
        self.reply(stream).await
    }

    async fn lease_grant(
        &self,
        _: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        Ok(Response::new(pb::LeaseGrantResponse {
            id: 7,
            ttl: 1,
            ..pb::LeaseGrantResponse::default()
        }))
    }

    async fn lease_revoke(
        &self,
        _: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        Err(Status::unimplemented("not in the fake"))
    }

    async fn lease_time_to_live(
        &self,
        _: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        Err(Status::unimplemented("not in the fake"))
    }

    async fn lease_leases(
        &self,
        _: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        Err(Status::unimplemented("not in the fake"))
    }
}
