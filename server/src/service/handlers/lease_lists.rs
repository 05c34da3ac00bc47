//! The lists of the lease service: all leases, and the keys of one.
//!
//! Either may have a million items. So it is charged to the reply budget first, and then built,
//! checked against the caller's permissions and encoded off the serving thread.

use bytes::Bytes;
use prost::Message;
use quoin_proto::etcdserverpb::{
    LeaseLeasesResponse, LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use quoin_state::auth::{Access, Identity, Mode};
use tonic::Status;

use crate::service::{
    Call, Context,
    leader::calls::LeaderCall,
    offload::beside::{self, Lane},
    status,
};

/// Items from which a list queues with the long reads.
const LONG_COUNT: usize = 4096;
/// Memory per lease: its deadline and id while the list is sorted, its id, and its encoding.
const LEASE_BYTES: usize = 24 + 8 + 13;
/// Memory per key beyond its two copies: its handle, the allocator's overhead, and its tag.
const KEY_OVERHEAD_BYTES: usize = size_of::<Bytes>() + 16 + 4;

/// Lease.LeaseLeases. `finish` encodes the reply.
///
/// # Errors
/// The caller may not read some key of some lease, or the reply budget had no room in time.
pub(crate) async fn leases<T: Send + 'static>(
    context: &Context,
    call: &Call,
    finish: fn(LeaseLeasesResponse) -> T,
) -> Result<T, Status> {
    let followed = context
        .mover
        .forwarder()
        .lease_ids()
        .await
        .map_err(status::moving)?;
    let count = followed
        .as_ref()
        .map_or_else(|| context.lessor.leases_count(), Vec::len);
    let list = move |context: &Context, call: &Call| {
        let ids = followed.unwrap_or_else(|| context.lessor.ids());
        context.authorize_leases(call, &ids, Mode::Read)?;
        Ok(finish(LeaseLeasesResponse {
            header: Some(context.current_header()),
            leases: ids.into_iter().map(|id| LeaseStatus { id }).collect(),
        }))
    };
    let first = build(context, call, count, count * LEASE_BYTES, list.clone()).await;
    if first.is_err() && context.auth.is_enforced() && context.catch_up_for_auth().await {
        return build(context, call, count, count * LEASE_BYTES, list).await;
    }
    first
}

/// Lease.LeaseTimeToLive. `finish` encodes the reply.
///
/// # Errors
/// No leader answered, the caller may not read one of the keys that it asks for, or the reply
/// budget had no room in time.
pub(crate) async fn time_to_live<T: Send + 'static>(
    context: &Context,
    call: &Call,
    LeaseTimeToLiveRequest { id, keys }: LeaseTimeToLiveRequest,
    finish: fn(LeaseTimeToLiveResponse) -> T,
) -> Result<T, Status> {
    let question = LeaderCall::TimeToLive(LeaseTimeToLiveRequest { id, keys: false });
    let reply = context.ask_leader(&question).await?;
    let mut response =
        LeaseTimeToLiveResponse::decode(reply).map_err(|error| status::internal(&error))?;
    if !keys {
        response.header = Some(context.current_header());
        return Ok(finish(response));
    }
    // The keys are known here too, and may be more than members take from each other at once.
    context.linearize_keys().await?;
    let (lessor, count) = (context.lessor.clone(), context.lessor.keys_count(id));
    let measure = move || {
        let mut bytes = 0;
        lessor.for_each_key(id, |key| bytes += 2 * key.len() + KEY_OVERHEAD_BYTES);
        bytes
    };
    let bytes = beside::run(lane(count), measure).await?;
    let list = move |context: &Context, call: &Call| {
        let mut keys = context.lessor.keys(id);
        // A revocation may have cut the list short. A follower may not know the lease yet.
        let exists = context.lessor.contains(id) || !context.moving.takes_writes();
        let (ttl, granted_ttl) = match exists {
            true => (response.ttl, response.granted_ttl),
            false => {
                keys.clear();
                (-1, 0)
            }
        };
        // Checks the very keys that are returned, not those that the lease has by now.
        let reads = || keys.iter().map(|key| Access::read(key, &[]));
        let check = |user: Option<&Identity>| context.auth.check(user, reads());
        context.authorize(call, check)?;
        Ok(finish(LeaseTimeToLiveResponse {
            header: Some(context.current_header()),
            keys,
            ttl,
            granted_ttl,
            ..response
        }))
    };
    build(context, call, count, bytes, list).await
}

/// Runs `list`, which makes `count` items in `bytes` of memory.
async fn build<T: Send + 'static>(
    context: &Context,
    call: &Call,
    count: usize,
    bytes: usize,
    list: impl FnOnce(&Context, &Call) -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let charge = context.meter.of(call.client()).reply(bytes).await?;
    let (context, call) = (context.clone(), call.clone());
    // The work keeps the charge, because it goes on when the call is cancelled.
    let work = move || (list(&context, &call), charge);
    beside::run(lane(count), work).await?.0
}

fn lane(count: usize) -> Lane {
    match count < LONG_COUNT {
        true => Lane::Short,
        false => Lane::Walk,
    }
}
