//! The queue behind a lock or an election: the keys `NAME/LEASE`, ordered by create revision.
//!
//! The oldest key holds the lock. Each waiter watches only its predecessor, so a release wakes
//! one waiter and not all of them.

use bytes::Bytes;
use futures_util::stream;
use quoin_base::task_set::TaskSet;
use quoin_proto::{
    etcdserverpb::{
        Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseGrantResponse, PutRequest,
        RangeRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse,
        WatchCreateRequest, WatchRequest, WatchResponse,
        compare::{CompareResult, CompareTarget, TargetUnion},
        range_request::{SortOrder, SortTarget},
        request_op::Request as Operation,
        response_op::Response as OperationResponse,
        watch_create_request::FilterType,
        watch_request::RequestUnion,
    },
    mvccpb::{Event, KeyValue},
};
use tokio::sync::oneshot;
use tonic::{Status, Streaming};

use crate::service::{Loopback, status};

/// Time to live of the lease that a request without one gets, seconds. Source: etcd 3.7.
const DEFAULT_LEASE_TTL: i64 = 60;

/// One named queue, as one caller sees it.
#[derive(Debug, Clone)]
pub(super) struct Queue {
    client: Loopback,
    /// `NAME/`.
    prefix: Bytes,
    /// `NAME0`, the first key after the prefix.
    prefix_end: Bytes,
}

/// A caller's key in a queue.
#[derive(Debug, Clone)]
pub(super) struct Ticket {
    pub(super) key: Bytes,
    /// Create revision of the key: its place in the queue.
    pub(super) revision: i64,
    pub(super) lease: i64,
}

/// A ticket that has reached the head of its queue.
#[derive(Debug)]
pub(super) struct Acquired {
    pub(super) ticket: Ticket,
    /// Header of the transaction that joined the queue.
    pub(super) joined: Option<ResponseHeader>,
    /// Header of the read that found the ticket at the head.
    pub(super) confirmed: Option<ResponseHeader>,
}

/// The result of [`Queue::join`].
struct Joined {
    ticket: Ticket,
    header: Option<ResponseHeader>,
    is_head: bool,
}

impl Queue {
    pub(super) fn new(client: Loopback, name: &[u8]) -> Self {
        Self {
            client,
            prefix: [name, b"/"].concat().into(),
            prefix_end: [name, b"0"].concat().into(),
        }
    }

    /// Joins the queue and waits for its head. Returns `None` if the key was deleted meanwhile,
    /// usually because its lease expired. A `value` also replaces that of an existing key.
    ///
    /// # Errors
    /// An inner call failed. The key is then removed, if that is still possible.
    ///
    /// # Cancel safety
    /// The work runs as a task of `tasks`. If the caller goes away, the task leaves the queue,
    /// even when the transaction that creates it was still in flight.
    pub(super) async fn acquire(
        self,
        tasks: &TaskSet,
        lease: i64,
        value: Option<Bytes>,
    ) -> Result<Option<Acquired>, Status> {
        let (reply, result) = oneshot::channel();
        tasks.spawn_until_stopped("lock waiter", self.wait_in_line(lease, value, reply));
        result.await.map_err(|_stopped| status::stopped())?
    }

    async fn wait_in_line(
        self,
        lease: i64,
        value: Option<Bytes>,
        mut reply: oneshot::Sender<Result<Option<Acquired>, Status>>,
    ) {
        let joined = match self.join(lease, value).await {
            Ok(joined) => joined,
            Err(error) => return drop(reply.send(Err(error))),
        };
        let result = tokio::select! {
            biased;
            result = self.reach_head(&joined) => result,
            () = reply.closed() => Err(status::client_gone()),
        };
        if result.is_err() {
            self.leave(&joined.ticket).await;
        }
        // The caller may have gone.
        let _ = reply.send(result);
    }

    /// Creates the caller's key, or finds the one that its lease has already.
    async fn join(&self, lease: i64, value: Option<Bytes>) -> Result<Joined, Status> {
        let lease = self.lease_or_default(lease).await?;
        let sign = if lease < 0 { "-" } else { "" };
        let suffix = format!("{sign}{:x}", lease.unsigned_abs());
        let key = Bytes::from([&self.prefix, suffix.as_bytes()].concat());
        let create = put(key.clone(), value.clone().unwrap_or_default(), lease);
        let head = Operation::RequestRange(self.head_request());
        let request = TxnRequest {
            compare: vec![created_at(key.clone(), 0)],
            success: operations([create, head.clone()]),
            failure: operations([Operation::RequestRange(get(key.clone())), head]),
        };
        let response = self.txn(request).await?;
        let existing = first_pair(&response, 0);
        let revision = existing.map_or(revision_of(response.header), |own| own.create_revision);
        let ticket = Ticket {
            key,
            revision,
            lease,
        };
        if let (Some(own), Some(value)) = (existing, value)
            && own.value != value
        {
            self.update(&ticket, value).await?;
        }
        Ok(Joined {
            header: response.header,
            is_head: first_pair(&response, 1).is_some_and(|head| head.key == ticket.key),
            ticket,
        })
    }

    /// `lease`, or for 0 a new one that no one renews.
    ///
    /// # Errors
    /// The grant failed.
    pub(super) async fn lease_or_default(&self, lease: i64) -> Result<i64, Status> {
        if lease != 0 {
            return Ok(lease);
        }
        let request = LeaseGrantRequest {
            ttl: DEFAULT_LEASE_TTL,
            id: 0,
        };
        let path = "/etcdserverpb.Lease/LeaseGrant";
        let granted: LeaseGrantResponse = self.client.unary(path, request).await?;
        Ok(granted.id)
    }

    /// Waits until no older key is left, then checks that the ticket's own key still exists.
    async fn reach_head(&self, joined: &Joined) -> Result<Option<Acquired>, Status> {
        let ticket = &joined.ticket;
        let acquired = |confirmed| Acquired {
            ticket: ticket.clone(),
            joined: joined.header,
            confirmed,
        };
        if joined.is_head {
            return Ok(Some(acquired(joined.header)));
        }
        loop {
            let request = RangeRequest {
                max_create_revision: ticket.revision - 1,
                sort_order: SortOrder::Descend.into(),
                ..self.head_request()
            };
            let ahead = self.range(request).await?;
            let Some(predecessor) = ahead.kvs.first() else {
                let own = self.range(get(ticket.key.clone())).await?;
                let is_kept = |pair: &KeyValue| pair.create_revision == ticket.revision;
                return Ok(own.kvs.iter().any(is_kept).then(|| acquired(own.header)));
            };
            let deletion = WatchCreateRequest {
                key: predecessor.key.clone(),
                filters: vec![FilterType::Noput.into()],
                ..WatchCreateRequest::default()
            };
            self.watch(deletion, ahead.header).await?.next().await?;
        }
    }

    /// Removes the key of a caller that no longer waits, unless the key is at the head: the
    /// caller may have asked another member with the same lease, and hold the lock by now. A key
    /// that stays ends with its lease.
    async fn leave(&self, ticket: &Ticket) {
        let is_head = Compare {
            result: CompareResult::Greater.into(),
            range_end: self.prefix_end.clone(),
            ..created_at(self.prefix.clone(), ticket.revision - 1)
        };
        let unless_head = Operation::RequestTxn(TxnRequest {
            compare: vec![is_head],
            success: Vec::new(),
            failure: operations([delete(ticket.key.clone())]),
        });
        if let Err(error) = self.if_held(ticket, unless_head).await {
            let error = error.message();
            tracing::debug!(error, "failed to remove the key of a lock waiter");
        }
    }

    /// Stores a new value under the ticket's key, if the key is still the ticket's.
    ///
    /// # Errors
    /// The transaction failed.
    pub(super) async fn update(
        &self,
        ticket: &Ticket,
        value: Bytes,
    ) -> Result<TxnResponse, Status> {
        let put = put(ticket.key.clone(), value, ticket.lease);
        self.if_held(ticket, put).await
    }

    /// Deletes the ticket's key, if the key is still the ticket's.
    ///
    /// # Errors
    /// The transaction failed.
    pub(super) async fn resign(&self, ticket: &Ticket) -> Result<TxnResponse, Status> {
        self.if_held(ticket, delete(ticket.key.clone())).await
    }

    async fn if_held(&self, ticket: &Ticket, operation: Operation) -> Result<TxnResponse, Status> {
        let request = TxnRequest {
            compare: vec![created_at(ticket.key.clone(), ticket.revision)],
            success: operations([operation]),
            failure: Vec::new(),
        };
        self.txn(request).await
    }

    /// Reads the oldest key.
    ///
    /// # Errors
    /// The read failed.
    pub(super) async fn head(&self) -> Result<RangeResponse, Status> {
        self.range(self.head_request()).await
    }

    /// Watches `key`, or the whole queue for `None`, from the revision after `read`.
    ///
    /// # Errors
    /// The router rejected the stream.
    pub(super) async fn changes(
        &self,
        key: Option<Bytes>,
        read: Option<ResponseHeader>,
    ) -> Result<Changes, Status> {
        let whole = || (self.prefix.clone(), self.prefix_end.clone());
        let (key, range_end) = key.map_or_else(whole, |key| (key, Bytes::new()));
        let request = WatchCreateRequest {
            key,
            range_end,
            ..WatchCreateRequest::default()
        };
        self.watch(request, read).await
    }

    async fn watch(
        &self,
        mut request: WatchCreateRequest,
        read: Option<ResponseHeader>,
    ) -> Result<Changes, Status> {
        request.start_revision = revision_of(read) + 1;
        let requests = stream::iter([WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(request)),
        }]);
        let path = "/etcdserverpb.Watch/Watch";
        Ok(Changes(self.client.stream(path, requests).await?))
    }

    fn head_request(&self) -> RangeRequest {
        RangeRequest {
            range_end: self.prefix_end.clone(),
            sort_target: SortTarget::Create.into(),
            sort_order: SortOrder::Ascend.into(),
            limit: 1,
            ..get(self.prefix.clone())
        }
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        self.client.unary("/etcdserverpb.KV/Range", request).await
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        self.client.unary("/etcdserverpb.KV/Txn", request).await
    }
}

/// A watch on keys of a queue.
#[derive(Debug)]
pub(super) struct Changes(Streaming<WatchResponse>);

impl Changes {
    /// The next events and their header; `None` if compaction overtook the watch, after which
    /// the caller reads the queue again.
    ///
    /// # Errors
    /// The member stops, or the caller may no longer read the keys.
    pub(super) async fn next(
        &mut self,
    ) -> Result<Option<(Option<ResponseHeader>, Vec<Event>)>, Status> {
        loop {
            let response = self.0.message().await?.ok_or_else(status::stopped)?;
            if response.compact_revision != 0 {
                return Ok(None);
            }
            if response.canceled {
                return Err(status::queue_watch_canceled(response.cancel_reason));
            }
            if !response.events.is_empty() {
                return Ok(Some((response.header, response.events)));
            }
        }
    }
}

fn get(key: Bytes) -> RangeRequest {
    RangeRequest {
        key,
        ..RangeRequest::default()
    }
}

fn put(key: Bytes, value: Bytes, lease: i64) -> Operation {
    Operation::RequestPut(PutRequest {
        key,
        value,
        lease,
        ..PutRequest::default()
    })
}

fn delete(key: Bytes) -> Operation {
    Operation::RequestDeleteRange(DeleteRangeRequest {
        key,
        ..DeleteRangeRequest::default()
    })
}

fn created_at(key: Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key,
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
    }
}

fn operations<const N: usize>(operations: [Operation; N]) -> Vec<RequestOp> {
    let wrap = |operation| RequestOp {
        request: Some(operation),
    };
    operations.map(wrap).into()
}

/// The first pair that the operation at `position` has read.
fn first_pair(response: &TxnResponse, position: usize) -> Option<&KeyValue> {
    match &response.responses.get(position)?.response {
        Some(OperationResponse::ResponseRange(range)) => range.kvs.first(),
        _ => None,
    }
}

fn revision_of(header: Option<ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
