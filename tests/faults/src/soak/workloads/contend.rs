//! Locks and elections over keys and leases, by the recipe of etcd's client library: a
//! contender puts a key on its lease, the lowest create revision holds, and the create
//! revision is the token that work is fenced with.
//!
//! Whoever holds reads two counters and raises both: one in a transaction that compares
//! the create revision of its own key, one without. Now and then it stalls in between
//! for longer than its lease lives, as a process that was paused does. The fenced
//! counter must come out right, the other one need not.

use std::time::Duration;

use quoin_proto::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
    compare::{CompareResult, CompareTarget, TargetUnion},
    range_request::{SortOrder, SortTarget},
    request_op::Request,
    response_op::Response,
};
use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::{
    super::{
        client::{Called, Caller, Shared, kv},
        recorder::How,
        wire,
    },
    Noted, lease,
};
use crate::checker::lock::{Fenced, Hold, Observed};

/// Seconds that a contender's lease lives.
const TTL: u64 = 2;

/// Between two renewals.
const RENEWAL: Duration = Duration::from_millis(600);

/// Longest wait for a lock.
const PATIENCE: Duration = Duration::from_secs(8);

/// How long a holder stalls: less than its lease lives to more.
const STALL: std::ops::Range<Duration> = Duration::from_millis(500)..Duration::from_millis(4500);

/// What came of raising a counter under a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Raised {
    /// With the token compared.
    pub is_fenced: bool,
    /// How the write ended.
    pub how: How,
}

/// A contender with its key in place.
struct Contender {
    lock: String,
    lease: i64,
    key: String,
    token: i64,
    renewed: Instant,
}

/// Contends until the round ends.
pub(super) async fn run(mut caller: Caller, is_election: bool, noted: Noted) {
    let mut lease = i64::from(caller.client + 1) << 32 | 1 << 31;
    while !caller.is_over() {
        lease += 1;
        let lock = match is_election {
            true => "election/one".to_owned(),
            false => format!("lock/{}", caller.random.random_range(0..2)),
        };
        if let Some(contender) = Contender::enter(&mut caller, lock, lease, TTL).await {
            contender.serve(&mut caller, is_election, &noted).await;
        }
        caller.pause().await;
    }
}

impl Contender {
    async fn enter(caller: &mut Caller, lock: String, lease: i64, ttl: u64) -> Option<Self> {
        lease::grant(caller, lease, ttl).await?;
        let renewed = Instant::now();
        let key = caller.shared.wire.other(&lock, &format!("{lease:x}"));
        let put = Request::RequestPut(PutRequest {
            key: key.clone().into(),
            value: lease.to_string().into(),
            lease,
            ..PutRequest::default()
        });
        let entered = transact(caller, "enter", created_at(&key, 0), vec![put]).await;
        let token = match entered.reply {
            Ok(reply) if reply.succeeded => reply.header?.revision,
            Ok(_) => return None,
            // Perhaps it is there all the same.
            Err(_) => {
                let found = range(caller, "enter", exactly(&key)).await?;
                found.first()?.create_revision
            }
        };
        Some(Self {
            lock,
            lease,
            key,
            token,
            renewed,
        })
    }

    /// Waits, works, and leaves.
    async fn serve(mut self, caller: &mut Caller, is_election: bool, noted: &Noted) {
        if let Some((acquired, told, revision)) = self.acquire(caller).await {
            // At that revision nobody with an older token is there any more.
            let fenced = Fenced {
                token: self.token,
                revision,
            };
            noted.fenced.lock().push((self.lock.clone(), fenced));
            match is_election {
                true => self.lead(caller, noted).await,
                false => self.work(caller, noted).await,
            }
            let hold = Hold {
                client: caller.client,
                token: self.token,
                acquired,
                told,
                released: caller.now(),
            };
            noted.holds.lock().push((self.lock.clone(), hold));
        }
        lease::revoke(caller, self.lease).await;
    }

    /// When it asked and was told that it holds the lock, and as of which revision; `None`
    /// if it does not.
    async fn acquire(&mut self, caller: &mut Caller) -> Option<(u64, u64, i64)> {
        let began = Instant::now();
        let (first, end) = wire::below(&caller.shared.wire.other(&self.lock, ""));
        while began.elapsed() < PATIENCE && !caller.is_over() {
            self.renew(caller).await;
            let before = Request::RequestRange(RangeRequest {
                key: first.clone().into(),
                range_end: end.clone().into(),
                max_create_revision: self.token - 1,
                limit: 1,
                ..RangeRequest::default()
            });
            let asked = transact(caller, "acquire", self.is_mine(), vec![before]).await;
            if let Ok(reply) = &asked.reply {
                if !reply.succeeded {
                    return None;
                }
                let before = reply.responses.first()?.response.as_ref();
                if matches!(before, Some(Response::ResponseRange(none)) if none.kvs.is_empty()) {
                    let revision = reply.header.as_ref().map_or(0, |header| header.revision);
                    return Some((asked.called, asked.ended, revision));
                }
            }
            sleep(Duration::from_millis(30)).await;
        }
        None
    }

    async fn renew(&mut self, caller: &mut Caller) {
        if self.renewed.elapsed() > RENEWAL {
            self.renewed = Instant::now();
            // Whether it is still alive shows in the next transaction.
            let _ = lease::keep_alive(caller, self.lease).await;
        }
    }

    /// Raises both counters.
    async fn work(&mut self, caller: &mut Caller, noted: &Noted) {
        let Some(before) = counted(caller, &self.lock).await else {
            return;
        };
        if caller.random.random_bool(0.2) {
            let stall = caller.random.random_range(STALL);
            sleep(stall).await;
        }
        let raised = self.raise(caller, before, noted).await;
        let raised = [true, false].into_iter().zip(raised);
        let raised = raised.map(|(is_fenced, how)| Raised { is_fenced, how });
        noted
            .raised
            .lock()
            .extend(raised.map(|one| (self.lock.clone(), one)));
    }

    /// Writes what follows `before` to both counters: with the token compared, and
    /// without.
    async fn raise(&self, caller: &mut Caller, before: [u64; 2], noted: &Noted) -> [How; 2] {
        let [fenced, plain] = counters(caller, &self.lock);
        let [fenced_before, plain_before] = before;
        let raise = put(&fenced, fenced_before + 1);
        let with_token = self.fenced(caller, raise, noted).await;
        let plainly = transact(caller, "work", None, vec![put(&plain, plain_before + 1)]).await;
        [
            with_token,
            plainly.reply.map_or_else(|(how, _)| how, |_| How::Answered),
        ]
    }

    /// Proclaims a few times.
    async fn lead(&mut self, caller: &mut Caller, noted: &Noted) {
        for _ in 0..caller.random.random_range(1..6) {
            self.renew(caller).await;
            let value = Request::RequestPut(PutRequest {
                key: self.key.clone().into(),
                value: self.token.to_string().into(),
                lease: self.lease,
                ..PutRequest::default()
            });
            if self.fenced(caller, value, noted).await != How::Answered {
                return;
            }
            let stall = caller.random.random_bool(0.05);
            let most = if stall { 4000 } else { 100 };
            let pause = caller.random.random_range(10..most);
            sleep(Duration::from_millis(pause)).await;
        }
    }

    /// Does something if the token still counts.
    async fn fenced(&self, caller: &mut Caller, work: Request, noted: &Noted) -> How {
        let done = transact(caller, "work", self.is_mine(), vec![work]).await;
        match done.reply {
            Ok(reply) if reply.succeeded => {
                let fenced = Fenced {
                    token: self.token,
                    revision: reply.header.map_or(0, |header| header.revision),
                };
                noted.fenced.lock().push((self.lock.clone(), fenced));
                How::Answered
            }
            Ok(_) => How::Refused,
            Err((how, _)) => how,
        }
    }

    fn is_mine(&self) -> Option<Compare> {
        created_at(&self.key, self.token)
    }
}

/// A holder reads both counters and stalls until its lease is gone; another one takes
/// the lock and raises them; then the first one goes on. What became of its two raises,
/// and what the counters are in the end; `None` if somebody was not answered.
pub async fn stalled(shared: &Shared) -> Option<([How; 2], [u64; 2])> {
    let noted = Noted::default();
    let lock = "lock/stalled".to_owned();
    let (mut one, mut other) = (
        Caller::new(0, shared.clone(), 1),
        Caller::new(1, shared.clone(), 2),
    );
    let mut first = Contender::enter(&mut one, lock.clone(), 71, 60).await?;
    first.acquire(&mut one).await?;
    let before = counted(&mut one, &lock).await?;
    let mut second = Contender::enter(&mut other, lock.clone(), 72, 60).await?;
    // What expiry does, without the wait.
    lease::revoke(&mut other, first.lease).await.then_some(())?;
    second.acquire(&mut other).await?;
    let between = counted(&mut other, &lock).await?;
    second.raise(&mut other, between, &noted).await;
    let late = first.raise(&mut one, before, &noted).await;
    Some((late, counted(&mut one, &lock).await?))
}

/// Asks again and again who leads.
pub(super) async fn observe(mut caller: Caller, noted: Noted) {
    let (first, end) = wire::below(&caller.shared.wire.other("election/one", ""));
    while !caller.is_over() {
        let lowest = RangeRequest {
            key: first.clone().into(),
            range_end: end.clone().into(),
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
            limit: 1,
            ..RangeRequest::default()
        };
        let called = caller.now();
        let found = range(&mut caller, "observe", lowest).await;
        if let Some(leader) = found.as_ref().and_then(|found| found.first()) {
            noted.observed.lock().push(Observed {
                called,
                answered: caller.now(),
                token: leader.create_revision,
            });
        }
        sleep(Duration::from_millis(20)).await;
    }
}

/// What the counters of a lock are: fenced, and not. `None` if nobody says.
pub(crate) async fn counted(caller: &mut Caller, lock: &str) -> Option<[u64; 2]> {
    let [fenced, plain] = counters(caller, lock);
    Some([count(caller, &fenced).await?, count(caller, &plain).await?])
}

fn counters(caller: &Caller, lock: &str) -> [String; 2] {
    let name = |kind| {
        caller
            .shared
            .wire
            .other("counter", &format!("{lock}/{kind}"))
    };
    [name("fenced"), name("plain")]
}

async fn count(caller: &mut Caller, key: &str) -> Option<u64> {
    let found = range(caller, "work", exactly(key)).await?;
    let Some(stored) = found.first() else {
        return Some(0);
    };
    std::str::from_utf8(&stored.value).ok()?.parse().ok()
}

fn put(key: &str, count: u64) -> Request {
    Request::RequestPut(PutRequest {
        key: key.to_owned().into(),
        value: count.to_string().into(),
        ..PutRequest::default()
    })
}

fn exactly(key: &str) -> RangeRequest {
    RangeRequest {
        key: key.to_owned().into(),
        ..RangeRequest::default()
    }
}

fn created_at(key: &str, revision: i64) -> Option<Compare> {
    Some(Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.to_owned().into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Compare::default()
    })
}

async fn range(
    caller: &mut Caller,
    what: &'static str,
    request: RangeRequest,
) -> Option<Vec<quoin_proto::mvccpb::KeyValue>> {
    let called = caller
        .call(what, async move |channel| kv(channel).range(request).await)
        .await;
    called.reply.ok().map(|found| found.kvs)
}

async fn transact(
    caller: &mut Caller,
    what: &'static str,
    compare: Option<Compare>,
    success: Vec<Request>,
) -> Called<TxnResponse> {
    let request = TxnRequest {
        compare: compare.into_iter().collect(),
        success: success
            .into_iter()
            .map(|request| RequestOp {
                request: Some(request),
            })
            .collect(),
        failure: Vec::new(),
    };
    caller
        .call(what, async move |channel| kv(channel).txn(request).await)
        .await
}
