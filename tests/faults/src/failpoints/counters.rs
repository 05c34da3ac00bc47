//! A load whose losses show in one read: each writer counts in a key of its own.
//!
//! The version of a key is the number of its puts that were carried out. It may not be
//! below the number that was acknowledged, and not above the number that was sent.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::Duration,
};

use quoin_proto::etcdserverpb::{PutRequest, RangeRequest, kv_client::KvClient};
use quoin_tests::{
    cluster::{self, Cluster},
    wait,
};
use tokio::{task::JoinSet, time::timeout};
use tonic::transport::Channel;

use crate::Result;

/// Keys of the load start with this.
const PREFIX: &str = "count/";

/// Behind the last key that starts with [`PREFIX`].
const PREFIX_END: &str = "count0";

/// Writers: enough for batches, few for two cores.
const WRITERS_COUNT: usize = 6;

/// How long a put may take before its writer goes to another member.
const CALL_DEADLINE: Duration = Duration::from_secs(2);

/// Between two puts of a writer: the faults are the point, not the load.
const PAUSE: Duration = Duration::from_millis(4);

/// Running writers.
#[derive(Debug)]
pub(super) struct Counters {
    counts: Arc<Vec<Count>>,
    stop: Arc<AtomicBool>,
    writers: JoinSet<()>,
}

#[derive(Debug, Default)]
struct Count {
    sent: AtomicI64,
    acknowledged: AtomicI64,
}

impl Counters {
    /// Starts writers on the members at `urls`, with values of this length.
    #[must_use]
    pub(super) fn start(urls: &[String], value_bytes: usize) -> Self {
        let counts: Vec<Count> = (0..WRITERS_COUNT).map(|_| Count::default()).collect();
        let (counts, stop) = (Arc::new(counts), Arc::new(AtomicBool::new(false)));
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS_COUNT {
            let (counts, stop) = (Arc::clone(&counts), Arc::clone(&stop));
            let (urls, value) = (urls.to_vec(), vec![b'v'; value_bytes]);
            writers.spawn(async move {
                let mut member = writer;
                while let (Some(count), false) = (counts.get(writer), stop.load(Ordering::Relaxed))
                {
                    let url = urls.get(member % urls.len().max(1));
                    if let Some(Ok(channel)) = url.map(|url| cluster::channel(url)) {
                        count_on(writer, count, KvClient::new(channel), &value, &stop).await;
                    }
                    member += 1;
                    tokio::time::sleep(PAUSE).await;
                }
            });
        }
        Self {
            counts,
            stop,
            writers,
        }
    }

    /// Waits until `more` puts of each of some writers were acknowledged.
    ///
    /// # Errors
    /// The deadline passes.
    pub(super) async fn wait_acknowledged(&self, more: i64) -> Result<()> {
        let goal = self.acknowledged() + more;
        let what = format!("{goal} acknowledged puts");
        let reached = wait::until(&what, wait::DEADLINE, async || {
            let now = self.acknowledged();
            if now >= goal { Ok(()) } else { Err(now) }
        });
        reached.await
    }

    fn acknowledged(&self) -> i64 {
        let counts = self.counts.iter();
        counts
            .map(|count| count.acknowledged.load(Ordering::Relaxed))
            .sum()
    }

    /// What a member holds and must not, or lacks and must not, by a linearizable read.
    ///
    /// # Errors
    /// It does not answer.
    pub(super) async fn broken_promises(
        &self,
        cluster: &Cluster,
        member: usize,
    ) -> Result<Vec<String>> {
        let promised: Vec<i64> = self
            .counts
            .iter()
            .map(|count| count.acknowledged.load(Ordering::Relaxed))
            .collect();
        let request = RangeRequest {
            key: PREFIX.into(),
            range_end: PREFIX_END.into(),
            keys_only: true,
            ..RangeRequest::default()
        };
        let kvs = wait::until("all counters", wait::DEADLINE, async || {
            let mut kv = cluster.kv(member).map_err(|error| error.to_string())?;
            let reply = kv.range(request.clone()).await;
            reply
                .map(|reply| reply.into_inner().kvs)
                .map_err(|status| status.to_string())
        })
        .await?;
        let mut broken = Vec::new();
        for (writer, (count, promised)) in self.counts.iter().zip(promised).enumerate() {
            let key = format!("{PREFIX}{writer}");
            let found = kvs.iter().find(|pair| pair.key == key.as_bytes());
            let version = found.map_or(0, |pair| pair.version);
            let sent = count.sent.load(Ordering::Relaxed);
            if version < promised {
                broken.push(format!(
                    "m{member}: {key} was put {promised} times, and {version} are left"
                ));
            }
            if version > sent {
                broken.push(format!(
                    "m{member}: {key} was put {version} times, of {sent} that were sent"
                ));
            }
        }
        Ok(broken)
    }

    /// Stops the writers and waits for their last answers.
    pub(super) async fn stop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        while self.writers.join_next().await.is_some() {}
    }
}

/// Puts for as long as the member answers.
async fn count_on(
    writer: usize,
    count: &Count,
    mut kv: KvClient<Channel>,
    value: &[u8],
    stop: &AtomicBool,
) {
    while !stop.load(Ordering::Relaxed) {
        let put = PutRequest {
            key: format!("{PREFIX}{writer}").into(),
            value: value.to_vec().into(),
            ..PutRequest::default()
        };
        count.sent.fetch_add(1, Ordering::Relaxed);
        let Ok(Ok(_)) = timeout(CALL_DEADLINE, kv.put(put)).await else {
            return;
        };
        count.acknowledged.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(PAUSE).await;
    }
}
