//! The concurrent workloads of each client: write, read, watch, keep one lock, and contend for
//! another. The pauses keep the load below the rate at which the way back feeds etcd.

use std::{
    str::FromStr,
    sync::Arc,
    time::{Duration, Instant},
};

use quoin_faults::checker::{
    lock::Hold,
    operation::{Answer, Change, Key, Operation, Pair},
    watch::{Event, Response},
};
use quoin_proto::{
    etcdserverpb::{
        Compare, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, RangeRequest,
        RangeResponse, ResponseHeader, TxnRequest, WatchCreateRequest, WatchRequest, WatchResponse,
        compare::{CompareTarget, TargetUnion},
        lease_client::LeaseClient,
        request_op::Request,
        watch_client::WatchClient,
        watch_request::RequestUnion,
    },
    mvccpb::{self, KeyValue},
    v3lockpb::{LockRequest, UnlockRequest, lock_client::LockClient},
};
use quoin_tests::cluster::refused;
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming, metadata::MetadataValue};

use super::{
    client::{Client, FENCE, Route},
    history::now,
};
use crate::{Error, Result, etcd_files::fill, programs::same};

/// The TTL of the locks that are held throughout.
pub(super) const LOCK_SECONDS: i64 = 15;

/// The TTL for one turn at the shared lock, which is not renewed.
const TURN_SECONDS: i64 = 300;

/// The range of the numbered keys.
const KEYS: (&str, &str) = ("load/k/", "load/k0");
const KEYS_COUNT: Key = 6;

/// A writer pauses for this many times its latency. Six of them then make a third of the commits
/// that one sequential client can, at any speed of the machine.
const WRITE_PAUSE_FACTOR: u32 = 18;
const WRITE_PAUSE_MAX: Duration = Duration::from_secs(3);
const READ_PAUSE: Duration = Duration::from_millis(50);
const LOCK_PAUSE: Duration = Duration::from_secs(1);
const HOLD_TIME: Duration = Duration::from_millis(200);

/// Puts, deletes, and changes two keys if the first is as the client last read it.
pub(super) async fn write(client: Arc<Client>) -> Result<()> {
    while client.runs() {
        let (key, value) = (rand::random_range(0..KEYS_COUNT - 1), Some(rand::random()));
        let mut operation = Operation {
            client: client.number,
            ..Operation::default()
        };
        operation.changes = match rand::random_range(0..5) {
            0 => vec![(key, None)],
            1 | 2 => vec![(key, value)],
            _ => {
                let seen = read_all(&client).await?.read.remove(&key).flatten();
                operation
                    .conditions
                    .insert(key, seen.map_or(0, |pair| pair.mod_revision));
                vec![(key, value), (key + 1, value.filter(|_| rand::random()))]
            }
        };
        let began = Instant::now();
        commit(&client, operation).await?;
        sleep((began.elapsed() * WRITE_PAUSE_FACTOR).clamp(READ_PAUSE, WRITE_PAUSE_MAX)).await;
    }
    Ok(())
}

/// Makes and records a write; returns its revision.
pub(super) async fn commit(client: &Client, mut operation: Operation) -> Result<i64> {
    let condition = |(key, revision): (&Key, &i64)| Compare {
        target: CompareTarget::Mod.into(),
        key: name(*key).into(),
        target_union: Some(TargetUnion::ModRevision(*revision)),
        ..Compare::default()
    };
    let txn = &TxnRequest {
        compare: operation.conditions.iter().map(condition).collect(),
        success: operation
            .changes
            .iter()
            .map(request)
            .map(fill::operation)
            .collect(),
        failure: Vec::new(),
    };
    let single = operation.changes.first().filter(|_| txn.compare.is_empty());
    let single = &single.map(request);
    operation.called = now();
    let reply = client.call("a write", |_, at| async move {
        let mut kv = at.kv();
        Ok(match single.clone() {
            Some(Request::RequestPut(put)) => {
                kv.put(at.request(put)).await?.map(|it| (it.header, true))
            }
            Some(Request::RequestDeleteRange(delete)) => kv
                .delete_range(at.request(delete))
                .await?
                .map(|it| (it.header, true)),
            _ => kv
                .txn(at.request(txn.clone()))
                .await?
                .map(|it| (it.header, it.succeeded)),
        })
    });
    let (header, succeeded) = reply.await?;
    let revision = revision(header);
    operation.answered = Some(now());
    operation.answer = Some(Answer {
        revision,
        succeeded,
        ..Answer::default()
    });
    client.history.lock().writes.push(operation);
    Ok(revision)
}

pub(super) async fn read(client: Arc<Client>) -> Result<()> {
    while client.runs() {
        read_all(&client).await?;
        sleep(READ_PAUSE).await;
    }
    Ok(())
}

async fn read_all(client: &Client) -> Result<Answer> {
    let called = now();
    let (reply, route) = range(client, KEYS.0, KEYS.1).await?;
    let mut answer = Answer {
        revision: revision(reply.header),
        succeeded: true,
        read: (0..KEYS_COUNT).map(|key| (key, None)).collect(),
        is_serializable: false,
    };
    for stored in &reply.kvs {
        answer
            .read
            .insert(number(&stored.key)?, Some(pair(stored)?));
    }
    let operation = Operation {
        client: client.number,
        called,
        answered: Some(now()),
        answer: Some(answer.clone()),
        ..Operation::default()
    };
    client
        .history
        .lock()
        .reads
        .push((operation, route == Route::Etcd));
    Ok(answer)
}

/// Watches the changes after revision `after`, with one stream for each route, until dropped.
pub(super) async fn watch(client: Arc<Client>, after: i64) -> Result<()> {
    loop {
        let (route, at) = client.access()?;
        let what = client.describe("the watch", route);
        let create = WatchCreateRequest {
            key: KEYS.0.into(),
            range_end: KEYS.1.into(),
            start_revision: client.history.lock().watched_revision().unwrap_or(after) + 1,
            prev_kv: true,
            ..WatchCreateRequest::default()
        };
        let create = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        let (_open, requests) = requests(create);
        let opened = WatchClient::new(at.channel.clone())
            .watch(requiring_leader(at.request(requests)))
            .await;
        let mut replies = opened.map_err(refused(&what))?.into_inner();
        loop {
            let reply: WatchResponse = tokio::select! {
                () = client.has_left(route) => break,
                reply = next(&what, &mut replies) => reply?,
            };
            if reply.canceled {
                let error = Error::malformed(&what, format!("{reply:?}"));
                client.recover(route, error).await?;
                break;
            }
            if !reply.created {
                let events = reply.events.iter().map(event).collect::<Result<_>>()?;
                let response = Response {
                    revision: revision(reply.header),
                    events,
                    is_fragment: false,
                };
                client.history.lock().watched.push(response);
            }
        }
    }
}

/// Holds a lock of the client's own, with one keepalive stream for each route.
pub(super) async fn hold(client: Arc<Client>) -> Result<()> {
    let id = grant(&client, LOCK_SECONDS).await?;
    let key = lock(&client, &format!("load/own-{}", client.number), id).await?;
    let first_token = token(&client, &key).await?;
    while client.runs() {
        let (route, at) = client.access()?;
        let what = client.describe("the keepalive stream", route);
        let (requests_tx, requests) = requests(LeaseKeepAliveRequest { id });
        let opened = LeaseClient::new(at.channel.clone())
            .lease_keep_alive(requiring_leader(at.request(requests)))
            .await;
        let mut replies = opened.map_err(refused(&what))?.into_inner();
        while client.runs() && *client.route.borrow() == route {
            match next(&what, &mut replies).await {
                Ok(reply) => same(&what, LOCK_SECONDS, reply.ttl)?,
                Err(error) => {
                    client.recover(route, error).await?;
                    break;
                }
            }
            same(&key, first_token, token(&client, &key).await?)?;
            client.history.lock().renewals_count += 1;
            sleep(LOCK_PAUSE).await;
            // A broken stream shows in its replies.
            let _ = requests_tx.send(LeaseKeepAliveRequest { id }).await;
        }
    }
    revoke(&client, id).await
}

/// Takes turns at the shared lock, each with a new lease. A turn ends by Unlock or by revocation.
pub(super) async fn contend(client: Arc<Client>) -> Result<()> {
    while client.runs() {
        let id = grant(&client, TURN_SECONDS).await?;
        let acquired = now();
        let key = &lock(&client, "load/shared", id).await?;
        let told = now();
        sleep(HOLD_TIME).await;
        let hold = Hold {
            client: client.number,
            token: token(&client, key).await?,
            acquired,
            told,
            released: now(),
        };
        if rand::random() {
            let unlocked = client.call("Unlock", |_, at| async move {
                let request = at.request(UnlockRequest {
                    key: key.clone().into(),
                });
                LockClient::new(at.channel).unlock(request).await
            });
            unlocked.await?;
        }
        revoke(&client, id).await?;
        client.history.lock().holds.push(hold);
        sleep(LOCK_PAUSE).await;
    }
    Ok(())
}

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// Returns the key of the lock. A client that waits at a fenced etcd keeps its place in Quoin.
pub(super) async fn lock(client: &Client, name: &str, lease: i64) -> Result<String> {
    let locked = client.call("Lock", |route, at| async move {
        let name = || name.to_owned().into();
        let request = || {
            at.request(LockRequest {
                name: name(),
                lease,
            })
        };
        let mut locks = LockClient::new(at.channel.clone());
        let mut routes = client.route.subscribe();
        let fenced = routes.wait_for(|now| (route, *now) == (Route::Etcd, Route::Fenced));
        let locked = async {
            loop {
                match locks.lock(request()).await {
                    // etcd's Lock reads the queue and then watches from that revision. If a
                    // compaction comes between the two, it leaves the queue and fails.
                    Err(status) if route == Route::Etcd && status.message() == COMPACTED => {}
                    reply => return reply,
                }
            }
        };
        tokio::select! {
            reply = locked => reply,
            _ = fenced => Err(Status::data_loss(FENCE)),
        }
    });
    Ok(String::from_utf8_lossy(&locked.await?.key).into_owned())
}

async fn token(client: &Client, key: &str) -> Result<i64> {
    let (reply, route) = range(client, key, "").await?;
    let token = reply.kvs.first().map(|stored| stored.create_revision);
    token.ok_or_else(|| Error::malformed(client.describe(key, route), "the lock is lost"))
}

pub(super) async fn grant(client: &Client, ttl: i64) -> Result<i64> {
    let granted = client.call("LeaseGrant", |_, at| async move {
        let request = at.request(LeaseGrantRequest { ttl, id: 0 });
        LeaseClient::new(at.channel).lease_grant(request).await
    });
    Ok(granted.await?.id)
}

async fn revoke(client: &Client, id: i64) -> Result<()> {
    let revoked = client.call("LeaseRevoke", |_, at| async move {
        let request = at.request(LeaseRevokeRequest { id });
        LeaseClient::new(at.channel).lease_revoke(request).await
    });
    revoked.await.map(drop)
}

/// A linearizable read, and the route on which it was answered.
pub(super) async fn range(client: &Client, key: &str, end: &str) -> Result<(RangeResponse, Route)> {
    let reply = client.call("Range", |route, at| async move {
        let request = RangeRequest {
            key: key.to_owned().into(),
            range_end: end.to_owned().into(),
            ..RangeRequest::default()
        };
        Ok(at
            .kv()
            .range(at.request(request))
            .await?
            .map(|reply| (reply, route)))
    });
    reply.await
}

/// A stream of requests that begins with `first`, and ends when the sender is dropped.
fn requests<T>(first: T) -> (mpsc::Sender<T>, ReceiverStream<T>) {
    let (tx, rx) = mpsc::channel(1);
    let _ = tx.try_send(first);
    (tx, ReceiverStream::new(rx))
}

/// Lets a member end the stream when it has no leader, as kube-apiserver does.
fn requiring_leader<T>(mut request: tonic::Request<T>) -> tonic::Request<T> {
    request
        .metadata_mut()
        .insert("hasleader", MetadataValue::from_static("true"));
    request
}

async fn next<T>(what: &str, replies: &mut Streaming<T>) -> Result<T> {
    let reply = replies.message().await.map_err(refused(what))?;
    reply.ok_or_else(|| Error::malformed(what, "the stream has ended"))
}

fn name(key: Key) -> String {
    format!("{}{key}", KEYS.0)
}

fn request((key, value): &Change) -> Request {
    match value {
        Some(value) => Request::RequestPut(fill::put(name(*key), value.to_string().into(), 0)),
        None => Request::RequestDeleteRange(fill::delete(name(*key), String::new())),
    }
}

fn revision(header: Option<ResponseHeader>) -> i64 {
    header.unwrap_or_default().revision
}

fn event(event: &mvccpb::Event) -> Result<Event> {
    let stored = event.kv.clone().unwrap_or_default();
    let is_put = event.r#type() == mvccpb::event::EventType::Put;
    Ok(Event {
        revision: stored.mod_revision,
        key: number(&stored.key)?,
        pair: is_put.then(|| pair(&stored)).transpose()?,
        previous: Some(event.prev_kv.as_ref().map(pair).transpose()?),
    })
}

fn pair(stored: &KeyValue) -> Result<Pair> {
    Ok(Pair {
        value: number(&stored.value)?,
        mod_revision: stored.mod_revision,
        create_revision: stored.create_revision,
        version: stored.version,
    })
}

/// The number in a key or a value.
fn number<T: FromStr>(bytes: &[u8]) -> Result<T> {
    let text = String::from_utf8_lossy(bytes);
    let parsed = text.trim_start_matches(KEYS.0).parse();
    parsed.map_err(|_| Error::malformed(&*text, "no client has written this"))
}
