//! Leases with a key each: renewed for a while, then revoked, left to expire, or
//! left by their key.

use std::time::Duration;

use quoin_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
    PutRequest, RangeRequest, lease_client::LeaseClient,
};
use rand::RngExt;
use tokio_stream::StreamExt;
use tonic::{Code, Response, Status, transport::Channel};

use super::{
    super::{
        client::{Called, Caller, kv},
        recorder::How,
    },
    Noted,
};
use crate::checker::lease::{LeaseHistory, Renewal};

/// Until a lease that nobody renews must be gone, after the end of a round: several
/// elections more than any bound that is judged.
const PATIENCE: Duration = Duration::from_secs(40);

/// Between two looks at a key.
const LOOK: Duration = Duration::from_millis(80);

/// Grants and watches over leases until the round ends and the last one is gone.
pub(super) async fn run(mut caller: Caller, noted: Noted) {
    let mut id = i64::from(caller.client + 1) << 32;
    while !caller.is_over() {
        id += 1;
        if let Some(history) = live(&mut caller, id).await {
            noted.leases.lock().push(history);
        }
        caller.pause().await;
    }
}

/// One lease from grant to end; `None` if nothing can be said about it.
async fn live(caller: &mut Caller, id: i64) -> Option<LeaseHistory> {
    let ttl = caller.random.random_range(2..5);
    let (granted, ttl) = grant(caller, id, ttl).await?;
    let key = caller.shared.wire.other("lease", &format!("{id:x}"));
    let mut history = LeaseHistory {
        id,
        ttl: nanoseconds(Duration::from_secs(ttl)),
        renewals: vec![granted],
        ..LeaseHistory::default()
    };
    let attached = put(caller, &key, id).await;
    if attached.code() == Some(Code::NotFound) {
        // It has to have had its time.
        history.gone = Some(attached.ended);
        return Some(history);
    }
    if attached.reply.is_err() {
        // Whether there is a key is not known: nothing can be told from it.
        revoke(caller, id).await;
        return None;
    }
    let renewals = caller.random.random_range(0..6);
    for _ in 0..renewals {
        let third = Duration::from_secs(ttl) / 3;
        tokio::time::sleep(third).await;
        look(caller, &key, &mut history).await;
        if caller.is_over() || history.gone.is_some() || !renew(caller, id, &mut history).await {
            break;
        }
    }
    match caller.random.random_range(0..10) {
        0..4 => end_by_revocation(caller, &key, &mut history).await,
        4..6 => leave(caller, &key, id).await?,
        _ => {}
    }
    until_gone(caller, &key, &mut history).await;
    Some(history)
}

/// A lease of at least `ttl` seconds; the grant, and what the store makes of it.
pub(super) async fn grant(caller: &mut Caller, id: i64, ttl: u64) -> Option<(Renewal, u64)> {
    let request = LeaseGrantRequest {
        id,
        ttl: ttl.try_into().unwrap_or_default(),
    };
    let ask = async move |channel| LeaseClient::new(channel).lease_grant(request).await;
    let called = caller.call("grant", ask).await;
    let granted = called.reply.ok()?;
    let renewal = Renewal {
        called: called.called,
        confirmed: Some(called.ended),
        ended: called.ended,
    };
    Some((renewal, granted.ttl.try_into().unwrap_or_default()))
}

async fn put(
    caller: &mut Caller,
    key: &str,
    lease: i64,
) -> Called<quoin_proto::etcdserverpb::PutResponse> {
    let request = PutRequest {
        key: key.to_owned().into(),
        value: lease.to_string().into(),
        lease,
        ..PutRequest::default()
    };
    caller
        .call("put", async move |channel| kv(channel).put(request).await)
        .await
}

/// Revokes; true if the store says that it did, or that there is nothing to revoke.
pub(super) async fn revoke(caller: &mut Caller, id: i64) -> bool {
    let ask = async move |channel| {
        let request = LeaseRevokeRequest { id };
        LeaseClient::new(channel).lease_revoke(request).await
    };
    let called = caller.call("revoke", ask).await;
    called.reply.is_ok() || called.code() == Some(Code::NotFound)
}

/// Renews a lease; the seconds that it has from now on, 0 if it is gone.
pub(super) async fn keep_alive(caller: &mut Caller, id: i64) -> Called<LeaseKeepAliveResponse> {
    caller
        .call("renew", async move |channel| kept(channel, id).await)
        .await
}

async fn kept(channel: Channel, id: i64) -> Result<Response<LeaseKeepAliveResponse>, Status> {
    let request = tokio_stream::once(LeaseKeepAliveRequest { id });
    // Open until the answer is there.
    let requests = request.chain(tokio_stream::pending());
    let mut client = LeaseClient::new(channel);
    let mut replies = client.lease_keep_alive(requests).await?.into_inner();
    match replies.next().await {
        Some(reply) => reply.map(Response::new),
        None => Err(Status::unavailable("the stream ended")),
    }
}

/// Notes a renewal; false if the lease is gone.
async fn renew(caller: &mut Caller, id: i64, history: &mut LeaseHistory) -> bool {
    let called = keep_alive(caller, id).await;
    let is_alive = called.reply.as_ref().map(|reply| reply.ttl > 0);
    match is_alive {
        Ok(false) => {
            history.gone.get_or_insert(called.ended);
            return false;
        }
        Err((How::Refused, _)) => return true,
        Ok(true) | Err(_) => {}
    }
    history.renewals.push(Renewal {
        called: called.called,
        confirmed: is_alive.is_ok().then_some(called.ended),
        ended: called.ended,
    });
    true
}

/// Looks whether the key is there; true if that became known.
async fn look(caller: &mut Caller, key: &str, history: &mut LeaseHistory) -> bool {
    let request = RangeRequest {
        key: key.to_owned().into(),
        ..RangeRequest::default()
    };
    let called = caller
        .call("look", async move |channel| {
            kv(channel).range(request).await
        })
        .await;
    let Ok(found) = called.reply else {
        return false;
    };
    if found.kvs.is_empty() {
        history.gone.get_or_insert(called.ended);
    } else {
        history.seen.push(called.called);
    }
    true
}

async fn end_by_revocation(caller: &mut Caller, key: &str, history: &mut LeaseHistory) {
    history.revoked = Some(caller.now());
    if revoke(caller, history.id).await {
        history.revocation_confirmed = Some(caller.now());
        look(caller, key, history).await;
    }
}

/// Takes the key from the lease and revokes this: the key stays. `None` if the lease
/// has to be forgotten, which is always.
async fn leave(caller: &mut Caller, key: &str, id: i64) -> Option<()> {
    put(caller, key, 0).await.reply.ok()?;
    if !revoke(caller, id).await {
        return None;
    }
    let mut history = LeaseHistory::default();
    if look(caller, key, &mut history).await && history.gone.is_some() {
        let recorder = &caller.shared.recorder;
        recorder.problem(|| format!("lease {id:x}: revoked, and took a key that had left it"));
    }
    None
}

async fn until_gone(caller: &mut Caller, key: &str, history: &mut LeaseHistory) {
    let mut over_since = None;
    while history.gone.is_none() {
        tokio::time::sleep(LOOK).await;
        look(caller, key, history).await;
        if caller.is_over() {
            let since = *over_since.get_or_insert_with(tokio::time::Instant::now);
            if since.elapsed() > PATIENCE {
                return;
            }
        }
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
