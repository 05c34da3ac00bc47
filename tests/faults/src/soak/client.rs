//! One client: asks one thing after the other, of one member after the other.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quoin_proto::etcdserverpb::{RangeRequest, kv_client::KvClient};
use quoin_tests::cluster;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::timeout;
use tonic::{Code, Response, Status, transport::Channel};

use super::{
    addresses::Addresses,
    recorder::{Asked, How, Recorder},
    told::Told,
    wire::Wire,
};
use crate::checker::operation::{Answer, Key, Pair};

/// How long an answer may take: longer than an election, so that most outcomes
/// become known.
pub const CALL_DEADLINE: Duration = Duration::from_secs(4);

/// Longest pause between two calls of a client, unless a round is told another one.
pub const PAUSE_MAX: Duration = Duration::from_millis(8);

/// What everybody in a round shares.
#[derive(Clone, Debug)]
pub struct Shared {
    /// The history.
    pub recorder: Arc<Recorder>,
    /// Where the members serve clients.
    pub addresses: Addresses,
    /// How keys and values are written.
    pub wire: Wire,
    /// How far watches are: compactions go no further.
    pub told: Told,
    /// Longest pause between two calls of a client.
    pub pause_max: Duration,
    /// Set at the end of the round.
    pub stop: Arc<AtomicBool>,
}

/// A client.
#[derive(Debug)]
pub struct Caller {
    /// Its number.
    pub client: u32,
    /// What it shares with the others.
    pub shared: Shared,
    /// Its dice.
    pub random: StdRng,
    /// What it knows of keys, for conditions that may hold.
    pub known: BTreeMap<Key, Option<Pair>>,
    /// Connections made so far, by URL.
    channels: HashMap<String, Channel>,
    /// Position of the member that is asked next.
    member: usize,
}

/// A call that is over.
#[derive(Debug)]
pub struct Called<T> {
    /// When it began.
    pub called: u64,
    /// When it was over.
    pub ended: u64,
    /// What came: an answer, or how it ended without one.
    pub reply: Result<T, (How, Option<Status>)>,
}

impl<T> Called<T> {
    /// The code of the refusal, if it is one.
    #[must_use]
    pub fn code(&self) -> Option<Code> {
        match &self.reply {
            Err((_, Some(status))) => Some(status.code()),
            _ => None,
        }
    }
}

impl Caller {
    /// The client of this number.
    #[must_use]
    pub fn new(client: u32, shared: Shared, seed: u64) -> Self {
        Self {
            client,
            random: StdRng::seed_from_u64(seed ^ u64::from(client).rotate_left(32)),
            known: BTreeMap::new(),
            channels: HashMap::new(),
            member: client as usize,
            shared,
        }
    }

    /// The round has ended.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.shared.stop.load(Ordering::Relaxed)
    }

    /// Now, in nanoseconds of the round's clock.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.shared.recorder.now()
    }

    /// A short while between two calls.
    pub async fn pause(&mut self) {
        let pause = self
            .random
            .random_range(Duration::ZERO..=self.shared.pause_max);
        tokio::time::sleep(pause).await;
    }

    /// Makes a call and notes it, unless it is one of those that judges want to know
    /// more of. Whoever does not answer is not asked again at once.
    pub async fn call<T, F>(
        &mut self,
        what: &'static str,
        ask: impl FnOnce(Channel) -> F,
    ) -> Called<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let called = self.ask(ask).await;
        let how = match &called.reply {
            Ok(_) => How::Answered,
            Err((how, _)) => *how,
        };
        let recorder = &self.shared.recorder;
        recorder.call(self.client, what, called.called, how);
        called
    }

    async fn ask<T, F>(&mut self, ask: impl FnOnce(Channel) -> F) -> Called<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let called = self.now();
        let reply = match self.channel() {
            Some(channel) => match timeout(CALL_DEADLINE, ask(channel)).await {
                Ok(Ok(response)) => Ok(response.into_inner()),
                Ok(Err(status)) => Err((how_failed(&status), Some(status))),
                Err(_elapsed) => Err((How::Open, None)),
            },
            None => Err((How::Refused, None)),
        };
        if reply.is_err() {
            self.member += 1;
        }
        Called {
            called,
            ended: self.now(),
            reply,
        }
    }

    fn channel(&mut self) -> Option<Channel> {
        let url = self.shared.addresses.url(self.member);
        if !self.channels.contains_key(&url) {
            let channel = cluster::channel(&url).ok()?;
            self.channels.insert(url.clone(), channel);
        }
        self.channels.get(&url).cloned()
    }

    /// Carries out what is asked; the answer, if there is one.
    pub async fn transact(&mut self, asked: Asked) -> Option<Answer> {
        let transaction = self.shared.wire.transaction(&asked);
        let ask = async move |channel| kv(channel).txn(transaction).await;
        let called = self.ask(ask).await;
        let ended = match called.reply {
            Ok(response) => {
                let answer = self.shared.wire.answer(&asked, &response);
                answer.map_or(Ended::Open, Ended::Answered)
            }
            Err((How::Refused, _)) => Ended::Refused,
            Err(_) => Ended::Open,
        };
        self.note(called.called, asked, ended)
    }

    /// Reads keys 0 to `keys_count`, less one, at one revision.
    pub async fn read_all(&mut self, keys_count: Key, is_serializable: bool) -> Option<Answer> {
        let (key, range_end) = self.shared.wire.range();
        let range = RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            serializable: is_serializable,
            ..RangeRequest::default()
        };
        let called = self
            .ask(async move |channel| kv(channel).range(range).await)
            .await;
        let answer = called.reply.ok().and_then(|response| {
            let mut read: BTreeMap<_, _> = (0..keys_count).map(|key| (key, None)).collect();
            for stored in &response.kvs {
                let wire = &self.shared.wire;
                read.insert(wire.key(&stored.key)?, Some(wire.pair(stored)?));
            }
            Some(Answer {
                revision: response.header?.revision,
                succeeded: true,
                read,
                is_serializable,
            })
        });
        let ended = answer.map_or(Ended::Open, Ended::Answered);
        self.note(called.called, Asked::default(), ended)
    }

    /// Notes an operation that has just ended.
    pub fn note(&mut self, called: u64, asked: Asked, ended: Ended) -> Option<Answer> {
        let answer = match &ended {
            Ended::Answered(answer) => Some(answer.clone()),
            Ended::Refused | Ended::Open => None,
        };
        if let Some(answer) = &answer {
            self.known.extend(answer.read.iter());
        }
        let recorder = &self.shared.recorder;
        recorder.ended(self.client, called, asked, ended);
        answer
    }
}

/// KV calls, answers of any size.
#[must_use]
pub fn kv(channel: Channel) -> KvClient<Channel> {
    KvClient::new(channel).max_decoding_message_size(usize::MAX)
}

/// How an operation ended.
#[derive(Clone, Debug)]
pub enum Ended {
    /// With an answer.
    Answered(Answer),
    /// So that it certainly had no effect.
    Refused,
    /// So that it may have had one, or may have one yet.
    Open,
}

impl Ended {
    /// The same without the answer.
    #[must_use]
    pub fn how(&self) -> How {
        match self {
            Self::Answered(_) => How::Answered,
            Self::Refused => How::Refused,
            Self::Open => How::Open,
        }
    }
}

fn how_failed(status: &Status) -> How {
    let is_refused = match status.code() {
        Code::FailedPrecondition | Code::InvalidArgument => true,
        // Nobody was there to hear it.
        Code::Unavailable => status.message().contains("connect error"),
        _ => false,
    };
    if is_refused { How::Refused } else { How::Open }
}
