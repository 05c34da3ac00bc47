//! The lists of the lease service: all leases, and the keys of one.
//!
//! Either may have a million items. So it is charged to the reply budget first, and then built and
//! checked against the caller's permissions off the serving thread.

use bytes::Bytes;
use quoin_proto::etcdserverpb::LeaseStatus;
use tonic::Status;

use super::{
    Call, Context,
    beside::{self, Lane},
};
use crate::auth::{Access, Identity, Mode};

/// Items from which a list queues with the long reads.
const LONG_COUNT: usize = 4096;
/// Memory per lease while the list is sorted: its deadline and id, and the id in the list.
const LEASE_BYTES: usize = 32;
/// Memory per key beyond its bytes: its handle, and the allocator's overhead.
const KEY_OVERHEAD_BYTES: usize = size_of::<Bytes>() + 16;

/// All leases.
///
/// # Errors
/// The caller may not read some key of some lease.
pub(super) async fn leases(context: &Context, call: &Call) -> Result<Vec<LeaseStatus>, Status> {
    let count = context.lessor.leases_count();
    let list = |context: &Context, call: &Call| {
        let ids = context.lessor.ids();
        context.authorize_leases(call, &ids, Mode::Read)?;
        Ok(ids.into_iter().map(|id| LeaseStatus { id }).collect())
    };
    match build(context, call, count, count * LEASE_BYTES, list).await {
        Err(_) if context.catch_up_for_auth().await => {
            build(context, call, count, count * LEASE_BYTES, list).await
        }
        decided => decided,
    }
}

/// The keys of a lease. The caller has passed the read barrier.
///
/// # Errors
/// The caller may not read one of them.
pub(super) async fn keys(context: &Context, call: &Call, id: i64) -> Result<Vec<Bytes>, Status> {
    let (lessor, count) = (context.lessor.clone(), context.lessor.keys_count(id));
    let measure = move || {
        let mut bytes = 0;
        lessor.for_each_key(id, |key| bytes += key.len() + KEY_OVERHEAD_BYTES);
        bytes
    };
    let bytes = beside::run(lane(count), measure).await?;
    let list = move |context: &Context, call: &Call| {
        let keys = context.lessor.keys(id);
        // Checks the very keys that are returned, not those that the lease has by now.
        let reads = || keys.iter().map(|key| Access::read(key, &[]));
        let check = |user: Option<&Identity>| context.auth.check(user, reads());
        context.authorize(call, check)?;
        Ok(keys)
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
    let charge = context.budgets.replies.acquire(call.client(), bytes).await;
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
