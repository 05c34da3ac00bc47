//! The one way in: admits a call by its row in the method table, then runs its handler.
//!
//! Admission follows etcd's order: whether a learner serves the method, whether a leader is known
//! where the client insists on one, then the caller's identity and permission. The frequent calls
//! go straight to their handler, the others through tonic's generated services.

use std::{convert::Infallible, future::Future, pin::Pin, sync::Arc};

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt, future::Either};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body::Body as HttpBody;
use http_body_util::{BodyExt as _, Full};
use prost::Message;
use quoin_base::{
    budget::Client, config::ServerConfig, connection::ConnectionInfo, task_set::TaskSet,
    telemetry::metrics::MethodMetrics,
};
use quoin_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseLeasesRequest, LeaseTimeToLiveRequest, RangeRequest,
};
use quoin_proto::server::quoinapipb::move_server::MoveServer;
use quoin_proto::server::{
    etcdserverpb::{
        auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer,
        lease_server::LeaseServer, maintenance_server::MaintenanceServer,
    },
    health::health_server::HealthServer,
    quoinapipb::{
        ancestry_server::AncestryServer, quoin_server::QuoinServer,
        topology_server::TopologyServer, upgrade_server::UpgradeServer,
    },
    quoinrepairpb::repair_server::RepairServer,
    v3electionpb::election_server::ElectionServer,
    v3lockpb::lock_server::LockServer,
};
use quoin_state::{proposal::REVERT_MESSAGE_BYTES_MAX, watch::Hub};
use tonic::{Status, body::Body};
use tower_service::Service;

use super::handlers::moving::MoveService;
use super::{
    Call, Context, Meter,
    grpc::{
        accounting::CallGuard,
        compression,
        meter::Admission,
        reply::ReplyBody,
        request_body::{Messages, Timed},
        streaming, unary,
    },
    handlers::{
        ancestry::AncestryService,
        auth::AuthService,
        cluster::ClusterService,
        concurrency::ConcurrencyService,
        health::{DefragCalls, HealthService},
        kv::KvService,
        lease::LeaseService,
        lease_lists,
        maintenance::MaintenanceService,
        quoin::{QuoinService, Top},
        repair::RepairService,
        topology::TopologyService,
        upgrade::UpgradeService,
        watch::WatchService,
    },
    loopback::{Answer, Dispatch},
    methods::{Handler, METHODS, Method, ServiceName},
    observers::{audit, observation::Observation, subject::Subject},
    status,
};

/// Room on top of `--max-request-bytes` that a message may take on the wire.
/// Source: etcd 3.7.
const MESSAGE_OVERHEAD_BYTES: usize = 512 * 1024;

/// The reply of a generated service.
type Generated = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

/// All services behind one entry. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Router {
    services: Arc<Services>,
}

#[derive(Debug)]
struct Services {
    /// The method table with each row's counters.
    routes: Vec<(&'static Method, Arc<MethodMetrics>)>,
    kv: Arc<KvService>,
    watch: WatchService,
    lease: Arc<LeaseService>,
    cluster: Arc<ClusterService>,
    maintenance: Arc<MaintenanceService>,
    auth: Arc<AuthService>,
    health: Arc<HealthService>,
    defrag_calls: DefragCalls,
    repair: Arc<RepairService>,
    quoin: Arc<QuoinService>,
    topology: Arc<TopologyService>,
    context: Context,
    tasks: TaskSet,
    /// Largest message taken from a client, bytes.
    message_bytes_max: usize,
    /// `--client-cert-auth`: a certificate's common name is a user name.
    trusts_certificates: bool,
}

impl Router {
    /// Services over `context`; their background work runs in `tasks`.
    pub(crate) fn new(
        config: &ServerConfig,
        context: Context,
        hub: &Hub,
        top: Top,
        tasks: &TaskSet,
    ) -> Self {
        let route = |method: &'static Method| {
            let counters = context.metrics.grpc.method(method.path, method.call_type());
            (method, Arc::new(counters))
        };
        tasks.spawn_until_stopped("stalled clients", context.meter.clone().evict_stalled());
        let defrag_calls = DefragCalls::new(&config.feature_gates);
        let services = Services {
            routes: METHODS.iter().map(route).collect(),
            kv: Arc::new(KvService::new(context.clone())),
            watch: WatchService::spawn(config, context.clone(), hub.clone(), tasks),
            lease: Arc::new(LeaseService::new(context.clone())),
            cluster: Arc::new(ClusterService::new(context.clone())),
            maintenance: Arc::new(MaintenanceService::new(context.clone())),
            auth: Arc::new(AuthService::new(context.clone())),
            health: Arc::new(HealthService::new(
                context.closing.clone(),
                context.quarantine.clone(),
                defrag_calls.clone(),
                context.moving.clone(),
            )),
            defrag_calls,
            repair: Arc::new(RepairService::new(context.clone())),
            quoin: Arc::new(QuoinService {
                context: context.clone(),
                top,
            }),
            topology: Arc::new(TopologyService::new(config, context.clone())),
            tasks: tasks.clone(),
            message_bytes_max: context.limits.request_bytes_max + MESSAGE_OVERHEAD_BYTES,
            trusts_certificates: config.tls.client.settings.client_cert_auth,
            context,
        };
        Self {
            services: Arc::new(services),
        }
    }

    pub(crate) fn repair(&self) -> Arc<RepairService> {
        Arc::clone(&self.services.repair)
    }

    /// Answers one request that arrived on `connection`.
    pub(crate) async fn answer<B>(
        self,
        request: Request<B>,
        connection: Arc<ConnectionInfo>,
    ) -> Response<ReplyBody>
    where
        B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>> + Send + 'static,
    {
        if let Err(status) = check_content_type(request.headers()) {
            let mut response = unary::refusal(status);
            *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
            return response;
        }
        let path = request.uri().path();
        let Some((method, counters)) = self.services.route(path) else {
            return unary::refusal(status::unknown_method(path));
        };
        let trusts_certificates = self.services.trusts_certificates;
        let call = Call::new(request.headers(), connection, trusts_certificates);
        let deadline = call.as_ref().ok().and_then(|call| call.deadline);
        let mut guard = CallGuard::new(counters, request.headers(), deadline);
        let call = call.and_then(|call| {
            let header_bytes = request.headers().values().map(HeaderValue::len).sum();
            let meter = self.services.context.meter.of(call.client());
            guard.charge = Some(meter.call(method.is_lasting(), header_bytes)?);
            Ok(call)
        });
        let is_unary = !matches!(method.handler, Handler::Watch | Handler::KeepAlive);
        let timeout = is_unary.then(|| self.services.context.meter.stall_timeout());
        let mut request = guard.metered(request.map(|body| Timed::new(body, timeout)));
        let result = match (call, compression::take_gzip(request.headers_mut())) {
            (Ok(call), Ok(is_gzip)) => {
                let served = std::pin::pin!(match is_gzip {
                    false => Either::Left(self.serve(method, call, request)),
                    true => Either::Right(Box::pin(self.serve_gzip(method, call, request))),
                });
                super::grpc::deadline::enforce(deadline, served).await
            }
            (Err(status), _) | (_, Err(status)) => Err(status),
        };
        let result = result.map_err(|mut refusal| {
            // A client checks where an advertised URL leads before it sends credentials there.
            if method.handler == Handler::Generated(ServiceName::Maintenance)
                && let Ok(id) = format!("{:x}", self.services.context.header.cluster_id).parse()
            {
                refusal.metadata_mut().insert("quoin-cluster-id", id);
            }
            refusal
        });
        guard.finish(result.unwrap_or_else(unary::refusal), method.is_streaming)
    }

    async fn serve_gzip<B>(
        &self,
        method: &'static Method,
        call: Call,
        request: Request<B>,
    ) -> Result<Response<ReplyBody>, Status>
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let meter = self.services.meter(&call);
        let bytes_max = match method.handler {
            Handler::Revert => REVERT_MESSAGE_BYTES_MAX,
            _ => self.services.message_bytes_max,
        };
        let request = compression::decompress(request, bytes_max, &meter);
        let response = self.serve(method, call, request).await?;
        Ok(compression::compress(response, meter))
    }

    async fn serve<B>(
        &self,
        method: &'static Method,
        call: Call,
        request: Request<B>,
    ) -> Result<Response<ReplyBody>, Status>
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>> + Send + 'static,
    {
        let mut seen = Observation::begin(self.services.context.observed(), method, call);
        let result = self.dispatch(&mut seen, request).await;
        seen.end(&result);
        result
    }

    async fn dispatch<B>(
        &self,
        seen: &mut Observation<'_>,
        request: Request<B>,
    ) -> Result<Response<ReplyBody>, Status>
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>> + Send + 'static,
    {
        let services = &*self.services;
        let kv = &services.kv;
        match seen.method.handler {
            Handler::Range => {
                let (message, _charge): (RangeRequest, _) = services
                    .receive(seen, request, |it| Subject::Range(it))
                    .await?;
                if !message.serializable && services.context.node.is_learner() {
                    return Err(status::not_supported_for_learner());
                }
                kv.range(&seen.call, message).await.map(unary::succeeded)
            }
            Handler::Put => {
                let (message, _charge) = services
                    .receive(seen, request, |it| Subject::Put(it))
                    .await?;
                kv.put(&mut seen.call, message).await.map(unary::succeeded)
            }
            Handler::DeleteRange => {
                let (message, _charge) = services
                    .receive(seen, request, |it| Subject::Delete(it))
                    .await?;
                (kv.delete_range(&mut seen.call, message).await).map(unary::succeeded)
            }
            Handler::Txn => {
                let (framed, _charge) = services
                    .receive_framed(&seen.call, request.into_body())
                    .await?;
                let txn = kv.decode_txn(&seen.call, framed.clone()).await?;
                seen.txn(&txn.request, framed);
                services.context.admit(seen.method, &mut seen.call).await?;
                kv.txn(&mut seen.call, txn).await.map(unary::succeeded)
            }
            Handler::Grant => {
                let lease: fn(&LeaseGrantRequest) -> Subject<'_> = |it| Subject::Grant(it);
                let (message, _charge) = services.receive(seen, request, lease).await?;
                let reply = services.lease.grant(&seen.call, message).await?;
                Ok(services.whole(&seen.call, unary::framed(&reply)).await)
            }
            Handler::TimeToLive | Handler::Leases => {
                Box::pin(self.serve_lease_list(seen, request)).await
            }
            Handler::Watch => {
                services.context.admit(seen.method, &mut seen.call).await?;
                let requests = services.receive_stream(&seen.call, request, "watch");
                Ok(streaming::reply(
                    services.watch.open(seen.call.clone(), requests),
                ))
            }
            Handler::KeepAlive => {
                services.context.admit(seen.method, &mut seen.call).await?;
                let requests = services.receive_stream(&seen.call, request, "lease-keepalive");
                let replies = services.lease.keep_alive(seen.call.clone(), requests);
                Ok(match seen.call.requires_leader {
                    true => streaming::reply(services.watch.leader_loss.ending(replies)),
                    false => streaming::reply(replies),
                })
            }
            Handler::Revert => Box::pin(self.serve_revert(seen, request)).await,
            Handler::Generated(service) => {
                Box::pin(self.serve_generated(service, seen, request)).await
            }
        }
    }

    /// Answers Revert, whose message may be far larger than any other.
    async fn serve_revert<B>(
        &self,
        seen: &mut Observation<'_>,
        request: Request<B>,
    ) -> Result<Response<ReplyBody>, Status>
    where
        B: HttpBody<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>>,
    {
        let services = &*self.services;
        // Also before the message, so that only a user can make this member read that much.
        services.context.admit(seen.method, &mut seen.call).await?;
        let (body, meter) = (request.into_body(), || services.meter(&seen.call));
        let (framed, _charge) = unary::receive(body, REVERT_MESSAGE_BYTES_MAX, meter).await?;
        let bytes = framed.len();
        let message = QuoinService::decode_revert(framed).await?;
        seen.request(Subject::Revert(&message), bytes);
        services.context.admit(seen.method, &mut seen.call).await?;
        let reply = services.quoin.propose_revert(&seen.call, message).await?;
        Ok(services.whole(&seen.call, unary::framed(&reply)).await)
    }

    /// Answers LeaseTimeToLive or LeaseLeases, whose lists are encoded where they are built.
    async fn serve_lease_list<B>(
        &self,
        seen: &mut Observation<'_>,
        request: Request<B>,
    ) -> Result<Response<ReplyBody>, Status>
    where
        B: HttpBody<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>>,
    {
        let (services, context) = (&*self.services, &self.services.context);
        let reply = if seen.method.handler == Handler::Leases {
            let (LeaseLeasesRequest {}, _) = services
                .receive(seen, request, |_| Subject::Lease(0))
                .await?;
            lease_lists::leases(context, &seen.call, |reply| unary::framed(&reply)).await?
        } else {
            let lease: fn(&LeaseTimeToLiveRequest) -> Subject<'_> = |it| Subject::Lease(it.id);
            let (message, _) = services.receive(seen, request, lease).await?;
            lease_lists::time_to_live(context, &seen.call, message, |reply| unary::framed(&reply))
                .await?
        };
        Ok(services.whole(&seen.call, reply).await)
    }

    async fn serve_generated<B>(
        &self,
        service: ServiceName,
        seen: &mut Observation<'_>,
        request: Request<B>,
    ) -> Result<Response<ReplyBody>, Status>
    where
        B: HttpBody<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>>,
    {
        let services = &*self.services;
        let (mut head, body) = request.into_parts();
        let (message, mut charge) = services.receive_framed(&seen.call, body).await?;
        seen.request(
            Subject::Encoded(&message[unary::PREFIX_BYTES..]),
            message.len(),
        );
        let (method, call) = (seen.method, &mut seen.call);
        // A lock waits for as long as it is held, and its inner calls need `requests` too.
        let mut buffered = services.context.meter.of(call.client()).buffered();
        if method.is_lasting() {
            buffered.cover(message.len())?;
            drop(charge.take());
        }
        services.context.admit(method, call).await?;
        let (replies, client) = (
            services.context.meter.budgets.replies.clone(),
            call.client(),
        );
        let is_defrag = method.path == "/etcdserverpb.Maintenance/Defragment";
        let _out_of_service = is_defrag.then(|| services.defrag_calls.begin());
        head.extensions.insert(call.clone());
        if method.path == "/etcdserverpb.Auth/Authenticate" {
            // The handler returns the charge before it queues for bcrypt.
            head.extensions.insert(charge.take().map(Arc::new));
        }
        let request = Request::from_parts(head, Body::new(Full::new(message)));
        let Ok(response) = self.call_generated(service, request).await;
        // tonic has encoded each piece already; handlers of large replies wait before.
        let charge = move |data: Bytes| {
            let bytes = Meter::reply_bytes(data.len());
            replies.force(client, bytes).attach(data)
        };
        Ok(response.map(|body| match body.is_end_stream() {
            true => ReplyBody::Streamed(body),
            false => ReplyBody::Streamed(Body::new(
                body.map_frame(move |frame| frame.map_data(&charge)),
            )),
        }))
    }

    /// The budgets, for what a gateway buffers on `connection`.
    pub(crate) fn meter(&self, connection: &ConnectionInfo) -> Meter {
        self.services.context.meter.of(Client {
            user: 0,
            connection: connection.id,
        })
    }

    /// Checks the token of a request that the gateway answers itself.
    ///
    /// # Errors
    /// Authentication is enforced, and `metadata` names no user.
    pub(crate) async fn require_user(
        &self,
        metadata: &HeaderMap,
        connection: Arc<ConnectionInfo>,
    ) -> Result<(), Status> {
        let call = Call::new(metadata, connection, false)?;
        self.services.context.require_user(&call).await.map(drop)
    }

    /// Largest message taken from a client, bytes.
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.services.message_bytes_max
    }

    fn call_generated(&self, service: ServiceName, request: Request<Body>) -> Generated {
        let services = &*self.services;
        macro_rules! call {
            ($server:expr) => {
                $server
                    .max_decoding_message_size(services.message_bytes_max)
                    .max_encoding_message_size(usize::MAX)
                    .call(request)
            };
        }
        let concurrency = || ConcurrencyService {
            router: Arc::new(self.clone()),
        };
        match service {
            ServiceName::Kv => call!(KvServer::from_arc(services.kv.clone())),
            ServiceName::Lease => call!(LeaseServer::from_arc(services.lease.clone())),
            ServiceName::Cluster => call!(ClusterServer::from_arc(services.cluster.clone())),
            ServiceName::Maintenance => {
                call!(MaintenanceServer::from_arc(services.maintenance.clone()))
            }
            ServiceName::Auth => call!(AuthServer::from_arc(services.auth.clone())),
            ServiceName::Lock => call!(LockServer::new(concurrency())),
            ServiceName::Election => call!(ElectionServer::new(concurrency())),
            ServiceName::Health => call!(HealthServer::from_arc(services.health.clone())),
            ServiceName::Quoin => call!(QuoinServer::from_arc(services.quoin.clone())),
            ServiceName::Repair => call!(RepairServer::from_arc(services.repair.clone())),
            ServiceName::Move => call!(MoveServer::new(MoveService(services.context.clone()))),
            ServiceName::Upgrade => {
                call!(UpgradeServer::new(UpgradeService(services.context.clone())))
            }
            ServiceName::Ancestry => {
                call!(AncestryServer::new(AncestryService(
                    services.context.clone()
                )))
            }
            ServiceName::Topology => call!(TopologyServer::from_arc(services.topology.clone())),
        }
    }

    /// Writes the audit line of a call that the gateway refuses for its certificate.
    pub(crate) fn audit_refusal(&self, path: &str, connection: Arc<ConnectionInfo>, text: &str) {
        audit::write_certificate_refusal(self.context().observed(), path, connection, text);
    }
}

impl Dispatch for Router {
    fn answer_internal(&self, request: Request<Body>, call: Call) -> Answer<'_> {
        Box::pin(async move {
            let path = request.uri().path();
            let route = self.services.route(path);
            let (method, _) = route.ok_or_else(|| status::unknown_method(path))?;
            self.serve(method, call, request).await
        })
    }

    fn context(&self) -> &Context {
        &self.services.context
    }

    fn tasks(&self) -> &TaskSet {
        &self.services.tasks
    }
}

impl Services {
    /// The frequent methods come first in the table, so a search costs less than a hash.
    fn route(&self, path: &str) -> Option<&(&'static Method, Arc<MethodMetrics>)> {
        self.routes.iter().find(|(method, _)| method.path == path)
    }

    /// The budgets for a call that may not be admitted yet. A token that is not valid counts as
    /// anonymous here, and is refused later.
    fn meter(&self, call: &Call) -> Meter {
        let identity = self.context.authorize(call, |_| Ok(())).unwrap_or_default();
        let call = Call {
            identity,
            ..call.clone()
        };
        self.context.meter.of(call.client())
    }

    /// Reads the one message of a call. The caller keeps the charge until it has the reply.
    async fn receive_framed<B>(
        &self,
        call: &Call,
        body: B,
    ) -> Result<(Bytes, Option<Admission>), Status>
    where
        B: HttpBody<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>>,
    {
        unary::receive(body, self.message_bytes_max, || self.meter(call)).await
    }

    /// Reads the one message of a call, then admits the call.
    async fn receive<B, M>(
        &self,
        seen: &mut Observation<'_>,
        request: Request<B>,
        subject: fn(&M) -> Subject<'_>,
    ) -> Result<(M, Option<Admission>), Status>
    where
        B: HttpBody<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>>,
        M: Message + Default,
    {
        let (body, meter) = (request.into_body(), || self.meter(&seen.call));
        let (framed, charge) = unary::receive(body, self.message_bytes_max, meter).await?;
        let bytes = framed.len();
        let message = unary::decode(framed)?;
        seen.request(subject(&message), bytes);
        self.context.admit(seen.method, &mut seen.call).await?;
        Ok((message, charge))
    }

    /// The reply that consists of one framed message, charged to its caller.
    async fn whole(&self, call: &Call, message: Bytes) -> Response<ReplyBody> {
        let message = self.context.meter.of(call.client()).whole(message).await;
        unary::succeeded(ReplyBody::whole(message))
    }

    /// The messages of a call as they come. `api` labels its failures.
    fn receive_stream<B, M>(
        &self,
        call: &Call,
        request: Request<B>,
        api: &'static str,
    ) -> impl Stream<Item = Result<M, Status>> + Send + Unpin + use<B, M>
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>> + Send + 'static,
        M: Message + Default + 'static,
    {
        let buffered = self.context.meter.of(call.client()).buffered();
        let messages = Messages::new(request.into_body(), self.message_bytes_max, buffered);
        let metrics = Arc::clone(&self.context.metrics);
        messages.decoded().inspect_err(move |_| {
            let failures = &metrics.network.server_stream_failures_total;
            failures.with_label_values(&["receive", api]).inc();
        })
    }
}

/// gRPC has one content type, perhaps with a codec or parameters behind it.
fn check_content_type(headers: &HeaderMap) -> Result<(), Status> {
    let found = headers.get(header::CONTENT_TYPE);
    let found = found.map_or(&[][..], HeaderValue::as_bytes);
    match found.strip_prefix(b"application/grpc") {
        Some([] | [b'+' | b';', ..]) => Ok(()),
        _ => Err(status::content_type(found)),
    }
}
