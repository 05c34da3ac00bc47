//! The calls of one client. Each may be dropped at any moment.

use std::time::Duration;

use parking_lot::Mutex;
use quoin_client::recipe::{Lock, PrefixCache, Session};
use quoin_client::{Client, Error, Get, Put, Txn};
use quoin_proto::etcdserverpb::response_op::Response;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{sleep, timeout};

use super::{CONTROL, Noted};
use crate::checker::lock::{Fenced, Hold};
use crate::checker::operation::Key;
use crate::soak::client::{Ended, Shared};
use crate::soak::recorder::{Asked, How};

/// A renewal is due each second.
const SESSION_TTL: Duration = Duration::from_secs(3);
const RECIPE_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Service<'a> {
    number: u32,
    client: Client,
    shared: &'a Shared,
    noted: &'a Noted,
    random: Mutex<StdRng>,
}

/// Records an operation when it is dropped, so that an abandoned write counts as open.
struct Pending<'a> {
    service: &'a Service<'a>,
    called: u64,
    asked: Asked,
    ended: Option<Ended>,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let (asked, ended) = (
            std::mem::take(&mut self.asked),
            self.ended.take().unwrap_or(Ended::Open),
        );
        self.service
            .shared
            .recorder
            .ended(self.service.number, self.called, asked, ended);
    }
}

impl<'a> Service<'a> {
    pub(super) fn new(
        number: u32,
        client: Client,
        shared: &'a Shared,
        noted: &'a Noted,
        seed: u64,
    ) -> Self {
        let random = Mutex::new(StdRng::seed_from_u64(seed ^ u64::from(number)));
        Self {
            number,
            client,
            shared,
            noted,
            random,
        }
    }

    /// Runs until dropped.
    pub(super) async fn run(self, keys_count: Key) {
        tokio::join!(
            self.transact(keys_count, false),
            self.transact(keys_count, true),
            self.again(|| self.follow()),
            self.again(|| self.compare_cache()),
            self.again(|| self.renew()),
            self.again(|| self.contend("lock")),
            self.again(|| self.contend("election")),
        );
    }

    async fn transact(&self, keys_count: Key, writes: bool) {
        let Shared { recorder, wire, .. } = self.shared;
        loop {
            sleep(self.draw(self.shared.pause_max * 4)).await;
            let key = self.random.lock().random_range(0..keys_count);
            let asked = Asked {
                reads: vec![key],
                changes: Vec::from_iter(writes.then(|| (key, Some(recorder.new_value())))),
                ..Asked::default()
            };
            let call = self.client.txn(Txn::from(wire.transaction(&asked)));
            let mut pending = Pending {
                service: self,
                called: recorder.now(),
                asked,
                ended: None,
            };
            pending.ended = match self.unless_dropped(call).await {
                Some(Ok(reply)) => wire.answer(&pending.asked, &reply).map(Ended::Answered),
                Some(Err(error)) => error.certainly_not_executed().then_some(Ended::Refused),
                None => None,
            };
        }
    }

    /// The control's key changes whenever a quorum serves, and its version counts the changes.
    async fn follow(&self) -> Result<(), Error> {
        let mut watcher = self
            .client
            .watch(self.shared.wire.other(CONTROL, ""))
            .await?;
        let mut last = None;
        loop {
            let Some(next) = self.unless_dropped(watcher.next()).await else {
                continue;
            };
            for pair in next
                .ok_or(Error::Closed)??
                .events
                .into_iter()
                .filter_map(|it| it.kv)
            {
                if let Some(last) = last
                    .replace(pair.version)
                    .filter(|it| it + 1 != pair.version)
                {
                    self.problem(format!(
                        "a watcher got version {} after {last}",
                        pair.version
                    ));
                }
                self.answered("event");
            }
        }
    }

    /// After `sync`, a cache has every earlier write, and is the store at its own revision.
    async fn compare_cache(&self) -> Result<(), Error> {
        let prefix = self.shared.wire.range().0;
        let cache = PrefixCache::new(&self.client, &prefix).await?;
        let compare = || async {
            let earlier = self.client.get(Get::prefix(prefix.clone())).await?.kvs;
            cache.sync().await?;
            let (revision, pairs) = cache.list()?;
            let stored = self
                .client
                .get(Get::prefix(prefix.clone()).revision(revision))
                .await?
                .kvs;
            if pairs != stored || earlier.iter().any(|it| it.mod_revision > revision) {
                self.problem(format!(
                    "a synced cache is stale or wrong at revision {revision}"
                ));
            }
            self.answered("cache");
            Ok::<_, Error>(())
        };
        loop {
            self.unless_dropped(compare()).await;
            cache.list()?;
            sleep(RECIPE_PAUSE).await;
        }
    }

    async fn renew(&self) -> Result<(), Error> {
        let mut keeper = self
            .client
            .keep_alive(self.client.grant(SESSION_TTL).await?)
            .await?;
        while keeper.renewed().await.is_some() {
            self.answered("renewal");
        }
        Ok(())
    }

    async fn contend(&self, kind: &'static str) -> Result<(), Error> {
        let name = self.shared.wire.other(kind, "service");
        let session = Session::new(&self.client, SESSION_TTL).await?;
        let turn = || async {
            let asked_at = self.shared.recorder.now();
            let lock = match kind {
                "lock" => session.lock(&name).await?,
                _ => session.campaign(&name, self.number.to_string()).await?,
            };
            self.answered(kind);
            self.work(&name, &lock, asked_at).await?;
            lock.unlock().await
        };
        while session.is_alive() {
            self.unless_dropped(turn()).await;
            sleep(self.draw(RECIPE_PAUSE)).await;
        }
        Ok(())
    }

    /// Writes under the lock, in a transaction that also reads the lock's queue.
    async fn work(&self, name: &str, lock: &Lock, acquired: u64) -> Result<(), Error> {
        let (token, told) = (lock.create_revision(), self.shared.recorder.now());
        let hold = Hold {
            client: self.number,
            token,
            acquired,
            told,
            released: told,
        };
        self.noted.holds.lock().push((name.to_owned(), hold));
        let queue = Get::prefix(format!("{name}/"));
        let work = Put::new(self.shared.wire.other("work", ""), "");
        let reply = self
            .client
            .txn(Txn::new().when(lock.is_held()).then(queue).then(work))
            .await?;
        if let Some(Response::ResponseRange(queue)) =
            reply.responses.first().and_then(|it| it.response.as_ref())
        {
            if queue.kvs.iter().any(|it| it.create_revision < token) {
                self.problem(format!("{name} was given to token {token} before its turn"));
            }
            let revision = reply.header.unwrap_or_default().revision;
            self.noted
                .fenced
                .lock()
                .push((name.to_owned(), Fenced { token, revision }));
        }
        Ok(())
    }

    /// Starts a part of the service anew whenever a fault has ended it.
    async fn again<F: Future<Output = Result<(), Error>>>(&self, part: impl Fn() -> F) {
        loop {
            // No fault of the soak restores the cluster.
            if let Err(
                error @ (Error::HistoryChanged { .. } | Error::Malformed { .. } | Error::Closed),
            ) = part().await
            {
                self.problem(error.to_string());
            }
            sleep(RECIPE_PAUSE).await;
        }
    }

    /// Drops one call in five, mostly while a healthy member still works on it.
    async fn unless_dropped<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let choice = self.random.lock().random_range(0..15);
        let limit = [2, 20, 500]
            .get(choice)
            .map(|it| self.draw(Duration::from_millis(*it)));
        timeout(limit.unwrap_or(Duration::MAX), call).await.ok()
    }

    fn draw(&self, max: Duration) -> Duration {
        self.random.lock().random_range(Duration::ZERO..=max)
    }

    fn answered(&self, what: &'static str) {
        let recorder = &self.shared.recorder;
        recorder.call(self.number, what, recorder.now(), How::Answered);
    }

    fn problem(&self, text: String) {
        self.shared
            .recorder
            .problem(|| format!("quoin-client {}: {text}", self.number));
    }
}
