//! `etcdserverpb.KV`: ranges, puts, deletions, transactions, compaction.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use quoin_base::telemetry::metrics::{OutcomeDurations, RequestDurations};
use quoin_proto::{
    etcdserverpb::{
        CompactionRequest, CompactionResponse, DeleteRangeRequest, PutRequest, RangeRequest,
        RequestOp, TxnRequest,
    },
    quoinpb::command::Request as CommandRequest,
    raw::{self, response_op},
    server::etcdserverpb::kv_server::Kv,
};
use quoin_state::{
    apply::{self, Tally},
    cluster::Feature,
    proposal::{
        ApplyError, KeysReply, Outcome, PairsField, ReadList,
        nesting::{self, DeepTxn},
    },
};
use quoin_store::mvcc::ReadTransaction;
use tonic::{Request, Response, Status};

use super::{
    quota,
    range_stream::{self, RangeStream},
    stored_values, validate,
};
use crate::service::{
    Buffered, Call, Context, Meter,
    grpc::{
        keys_reply::{self, Sent},
        reply::ReplyBody,
        unary,
    },
    observers::slow::{self, ReadTimes},
    offload::beside::{self, Lane},
    status,
};

/// A transaction with more comparisons and operations is decoded and validated off the thread.
const INLINE_PARTS_MAX: usize = 1024;

/// A decoded transaction.
#[derive(Debug)]
pub(crate) struct Txn {
    pub(crate) request: TxnRequest,
    /// Reported after the caller is authorized.
    validity: Result<(), Status>,
    /// For the decoded form, if it has many parts.
    _charge: Option<Buffered>,
}

/// Reads locally, once linearizable; writes through the log.
#[derive(Debug)]
pub(crate) struct KvService {
    context: Context,
}

impl KvService {
    /// The service over `context`.
    pub(crate) fn new(context: Context) -> Self {
        Self { context }
    }

    /// Reads a validated range, and warns if that was slow.
    async fn read_range(
        &self,
        call: &Call,
        request: &RangeRequest,
        started: Instant,
    ) -> Result<Sent, Status> {
        self.context
            .begin_read(call, request, request.serializable)
            .await?;
        let reading = Instant::now();
        let point = self.try_point_read(call, request);
        let reply = point.ok_or_else(|| self.range_reply(request));
        // The revision is fixed now, so nothing written after this check can be returned.
        self.context.authorize_read(call, request)?;
        let result = match reply {
            Ok(sent) => Ok(sent),
            Err(Ok(reply)) => self.send(call, reply).await,
            Err(Err(status)) => Err(status),
        };
        let metrics = &self.context.metrics;
        metrics.mvcc.range_total.inc();
        metrics
            .server
            .range_duration
            .observe(result.is_ok(), reading.elapsed());
        let times = ReadTimes::ending_now(started, reading);
        times.note(call);
        self.context
            .slow
            .range(call, request, result.as_ref().ok(), times, metrics);
        result
    }

    fn try_point_read(&self, call: &Call, request: &RangeRequest) -> Option<Sent> {
        if !request.range_end.is_empty() {
            return None;
        }
        let view = self.context.store.read();
        let header = self.context.header.with_revision(view.revision());
        keys_reply::try_point_read(view, &self.meter(call), apply::range_query(request), header)
    }

    fn range_reply(&self, request: &RangeRequest) -> Result<KeysReply, Status> {
        let (view, mut reads) = (self.context.store.read(), ReadList::default());
        let scan = view.scan(apply::range_query(request));
        reads.push(
            PairsField::Second,
            Some(scan.map_err(|it| status::mvcc(&it))?),
        );
        let response = response_op::Response::ResponseRange(raw::RangeResponse {
            header: Some(self.context.header.with_revision(view.revision())),
            ..Default::default()
        });
        Ok(reads.finish(response, || view.pin()))
    }

    async fn send(&self, call: &Call, reply: KeysReply) -> Result<Sent, Status> {
        keys_reply::send(&self.context.store, &self.meter(call), reply).await
    }

    fn meter(&self, call: &Call) -> Meter {
        self.context.meter.of(call.client())
    }

    /// Replicates a write, and reads the pairs of its reply.
    async fn write(
        &self,
        call: &Call,
        request: CommandRequest,
        durations: &OutcomeDurations,
    ) -> Result<ReplyBody, Status> {
        let reply = match self.context.propose_timed(call, request, durations).await? {
            Outcome::Keys(reply) => reply,
            other => return Err(status::unexpected_outcome(&other)),
        };
        match self.send(call, reply).await {
            Ok(sent) => Ok(sent.body),
            // `too many requests` would tell the client that the write had no effect.
            Err(refusal) if status::is_too_many_requests(&refusal) => Err(status::timed_out()),
            Err(status) => Err(status),
        }
    }

    fn durations(&self) -> &RequestDurations {
        &self.context.metrics.server.request_durations
    }

    /// A transaction that only reads is not replicated.
    async fn read_only_txn(&self, call: &Call, request: TxnRequest) -> Result<Sent, Status> {
        let started = Instant::now();
        let is_serializable = validate::is_serializable(&request);
        self.context
            .begin_read(call, &request, is_serializable)
            .await?;
        let reading = Instant::now();
        let context = &self.context;
        let is_long = !request.compare.is_empty()
            && apply::is_long_txn(&request, &context.store, &context.lessor);
        let request = Arc::new(request);
        let asked = Arc::clone(&request);
        let work = move |view: &ReadTransaction| {
            let mut tally = Tally::default();
            match apply::read_only_txn(view, &asked, &mut tally) {
                Ok(reply) => Ok((reply, tally)),
                Err(error) => Err((error, tally)),
            }
        };
        let needs_disk = |(error, _tally): &(ApplyError, Tally)| *error == ApplyError::NotInMemory;
        let result = beside::read(&context.store, is_long, needs_disk, work).await?;
        context.authorize_read(call, &*request)?;
        let (result, branch, tally) = match result {
            Ok((mut reply, tally)) => {
                context.header.complete(reply.header());
                let branch = slow::branch_of(&reply);
                (self.send(call, reply).await, branch, tally)
            }
            Err((error, tally)) => (Err(status::apply(&error)), (true, 0), tally),
        };
        tally.add_to(&context.metrics.mvcc);
        let times = ReadTimes::ending_now(started, reading);
        let size = result.as_ref().map_or(0, |sent| sent.message_bytes);
        times.note(call);
        (context.slow).read_only_txn(call, &request, branch, size, times, &context.metrics);
        result
    }
}

/// The calls themselves; [`crate::service::Router`] brings the frequent ones here past
/// the generated service.
impl KvService {
    /// KV.Range.
    ///
    /// # Errors
    /// The request is malformed, its revision is not there, or no quorum is.
    pub(crate) async fn range(
        &self,
        call: &Call,
        request: RangeRequest,
    ) -> Result<ReplyBody, Status> {
        validate::range(&request)?;
        let started = Instant::now();
        let timer = self.durations().range.timer(started);
        let result = self.read_range(call, &request, started).await;
        timer.finish(result.is_ok());
        Ok(result?.body)
    }

    /// KV.Put.
    ///
    /// # Errors
    /// The request is malformed or refused, or no quorum took it in time.
    pub(crate) async fn put(
        &self,
        call: &mut Call,
        request: PutRequest,
    ) -> Result<ReplyBody, Status> {
        validate::put(&request)?;
        call.identity = self.context.require_user(call).await?;
        self.context.check_quota(quota::put_cost(&request)).await?;
        stored_values::check(&self.context, call, &request).await?;
        let request = CommandRequest::Put(request);
        self.write(call, request, &self.durations().put).await
    }

    /// KV.DeleteRange.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub(crate) async fn delete_range(
        &self,
        call: &mut Call,
        request: DeleteRangeRequest,
    ) -> Result<ReplyBody, Status> {
        validate::delete_range(&request)?;
        call.identity = self.context.require_user(call).await?;
        let request = CommandRequest::DeleteRange(request);
        self.write(call, request, &self.durations().delete_range)
            .await
    }

    /// Decodes and validates the message of KV.Txn.
    ///
    /// # Errors
    /// It is malformed, or there is no room for its decoded form.
    pub(crate) async fn decode_txn(&self, call: &Call, framed: Bytes) -> Result<Txn, Status> {
        let operations_max = self.context.limits.txn_operations_max;
        // A part takes two bytes or more.
        let parts_count = match framed.len() > 2 * INLINE_PARTS_MAX {
            true => nesting::parts_count(&framed[unary::PREFIX_BYTES..]),
            false => 0,
        };
        let decode = move |charge| {
            let DeepTxn(request) = unary::decode(framed)?;
            Ok(Txn {
                validity: validate::txn(&request, operations_max),
                request,
                _charge: charge,
            })
        };
        if parts_count <= INLINE_PARTS_MAX {
            return decode(None);
        }
        let mut buffered = self.meter(call).buffered();
        buffered.cover(parts_count * size_of::<RequestOp>())?;
        Box::pin(beside::run(Lane::Short, move || decode(Some(buffered)))).await?
    }

    /// KV.Txn.
    ///
    /// # Errors
    /// As [`Self::put`]; one that only reads, as [`Self::range`].
    pub(crate) async fn txn(&self, call: &mut Call, txn: Txn) -> Result<ReplyBody, Status> {
        let Txn {
            request,
            validity,
            _charge,
        } = txn;
        validity?;
        if validate::is_read_only(&request) {
            let timer = self.durations().read_only_txn.timer(Instant::now());
            let result = Box::pin(self.read_only_txn(call, request)).await;
            timer.finish(result.is_ok());
            return Ok(result?.body);
        }
        call.identity = self.context.require_user(call).await?;
        if nesting::depth(&request) > nesting::PORTABLE_DEPTH_MAX {
            self.context.require_feature(Feature::DeepTxn).await?;
        }
        self.context.check_quota(quota::txn_cost(&request)).await?;
        stored_values::check(&self.context, call, &request).await?;
        let request = CommandRequest::Txn(request);
        self.write(call, request, &self.durations().txn).await
    }
}

/// The method table sends only RangeStream and Compact here.
#[tonic::async_trait]
impl Kv for KvService {
    async fn range(
        &self,
        _request: Request<RangeRequest>,
    ) -> Result<Response<raw::RangeResponse>, Status> {
        Err(status::not_generated())
    }

    type RangeStreamStream = RangeStream;

    async fn range_stream(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let (call, request) = (Call::of(&request), request.into_inner());
        validate::range_stream(&request)?;
        self.context
            .begin_read(&call, &request, request.serializable)
            .await?;
        Ok(Response::new(range_stream::open(
            self.context.clone(),
            call,
            request,
        )))
    }

    async fn put(
        &self,
        _request: Request<PutRequest>,
    ) -> Result<Response<raw::PutResponse>, Status> {
        Err(status::not_generated())
    }

    async fn delete_range(
        &self,
        _request: Request<DeleteRangeRequest>,
    ) -> Result<Response<raw::DeleteRangeResponse>, Status> {
        Err(status::not_generated())
    }

    async fn txn(
        &self,
        _request: Request<TxnRequest>,
    ) -> Result<Response<raw::TxnResponse>, Status> {
        Err(status::not_generated())
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let (call, request) = (Call::of(&request), request.into_inner());
        let (physical, until) = (request.physical, request.revision);
        match self
            .context
            .propose_timed(
                &call,
                CommandRequest::Compaction(request),
                &self.durations().compaction,
            )
            .await?
        {
            Outcome::Compaction { revision } => {
                if physical {
                    self.context.compacted_physically(until).await?;
                }
                let header = Some(self.context.header.with_revision(revision));
                Ok(Response::new(CompactionResponse { header }))
            }
            other => Err(status::unexpected_outcome(&other)),
        }
    }
}
