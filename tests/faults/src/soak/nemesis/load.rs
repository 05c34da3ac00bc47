//! Work that goes on beside everything else, until it is told to end.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use quoin_tests::cluster::channel;
use tokio::{task::JoinSet, time::timeout};
use tonic::transport::Channel;

use crate::soak::addresses::Addresses;

/// How long a task may take to notice that it is to end; it is dropped then.
const END_DEADLINE: Duration = Duration::from_secs(1);

/// Pause after a call that failed.
const PAUSE: Duration = Duration::from_millis(20);

/// Tasks that do the same.
pub(super) struct Load {
    /// What it counts, in words.
    what: &'static str,
    worker: Worker,
    tasks: JoinSet<()>,
}

/// What each task of a load has.
#[derive(Clone)]
pub(super) struct Worker {
    /// Which of the tasks it is, from 0.
    pub(super) number: usize,
    addresses: Addresses,
    is_over: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
}

impl Load {
    /// `count` tasks, each of which does `work` until it is over.
    pub(super) fn spawn<F: Future<Output = ()> + Send + 'static>(
        what: &'static str,
        count: usize,
        addresses: &Addresses,
        work: impl Fn(Worker) -> F,
    ) -> Self {
        let worker = Worker {
            number: 0,
            addresses: addresses.clone(),
            is_over: Arc::default(),
            done: Arc::default(),
        };
        let mut tasks = JoinSet::new();
        for number in 0..count {
            tasks.spawn(work(Worker {
                number,
                ..worker.clone()
            }));
        }
        Self {
            what,
            worker,
            tasks,
        }
    }

    /// Ends it; tells how much was done, if anything was.
    pub(super) async fn end(mut self) -> Option<String> {
        self.worker.is_over.store(true, Ordering::Relaxed);
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        // Whoever waits for an answer that does not come is dropped with the set.
        let _ = timeout(END_DEADLINE, ended).await;
        let done = self.worker.done.load(Ordering::Relaxed);
        (done > 0).then(|| format!("{done} {}", self.what))
    }
}

impl fmt::Debug for Load {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Load").field(&self.what).finish()
    }
}

impl Worker {
    /// Until the load ends.
    pub(super) fn goes_on(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    /// So much has been done.
    pub(super) fn did(&self, count: usize) {
        let count = u64::try_from(count).unwrap_or(u64::MAX);
        self.done.fetch_add(count, Ordering::Relaxed);
    }

    /// A connection to the member whose turn it is.
    pub(super) fn channel(&self, turn: usize) -> Option<Channel> {
        channel(&self.addresses.url(self.number + turn)).ok()
    }

    /// Repeats `call` with a connection that is kept while calls succeed; each success
    /// counts for what it returns.
    pub(super) async fn repeat(
        self,
        every: Duration,
        mut call: impl AsyncFnMut(usize, Channel) -> Option<usize>,
    ) {
        let mut turn = 0;
        let mut kept = None;
        while self.goes_on() {
            turn += 1;
            let Some(channel) = kept.take().or_else(|| self.channel(turn)) else {
                continue;
            };
            match call(turn, channel.clone()).await {
                Some(count) => {
                    self.did(count);
                    kept = Some(channel);
                    tokio::time::sleep(every).await;
                }
                None => tokio::time::sleep(every.max(PAUSE)).await,
            }
        }
    }
}
