//! The data of the recovery case, in which no key is written twice.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs::File, io::Read};

use parking_lot::Mutex;
use quoin_proto::etcdserverpb::{PutRequest, RangeRequest, kv_client::KvClient};
use quoin_tests::cluster::{Cluster, refused};
use quoin_tests::wait;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use crate::programs::{STEP_DEADLINE, same};
use crate::{Error, Result};

const LOAD_PAUSE: Duration = Duration::from_millis(10);
const LOAD_VALUE_BYTES: usize = 256;
const BULK_VALUE_BYTES: usize = 100_000;

/// A page of bulk values stays below gRPC's limit of 4 MiB.
const PAGE_KEYS: i64 = 40;

/// Every put that was sent, by the hash of its pair. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Writes(Arc<Mutex<BTreeMap<u64, Option<Acknowledged>>>>);

#[derive(Clone, Copy)]
struct Acknowledged {
    revision: i64,
    at: Instant,
}

/// What a restored member has, and lacks.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Survived {
    pub(super) keys_count: usize,
    pub(super) lost_count: usize,
    pub(super) first_lost_at: Option<Instant>,
}

impl Writes {
    /// One client for each member, until the result is dropped.
    pub(super) fn start_load(&self, cluster: &Cluster) -> Result<JoinSet<()>> {
        let mut clients = JoinSet::new();
        for member in 0..cluster.members_count() {
            let (writes, mut kv) = (self.clone(), cluster.kv(member)?);
            clients.spawn(async move {
                loop {
                    let _may_be_either_way = writes.put(&mut kv, LOAD_VALUE_BYTES).await;
                    tokio::time::sleep(LOAD_PAUSE).await;
                }
            });
        }
        Ok(clients)
    }

    /// Puts at least `bytes` that do not compress, and returns the last revision.
    pub(super) async fn fill(&self, cluster: &Cluster, bytes: u64) -> Result<i64> {
        let (mut kv, mut revision) = (cluster.kv(0)?, 0);
        for _ in 0..bytes.div_ceil(BULK_VALUE_BYTES as u64) {
            let put = async || self.put(&mut kv, BULK_VALUE_BYTES).await;
            revision = wait::until("a put", STEP_DEADLINE, put).await?;
        }
        Ok(revision)
    }

    /// Checks that a member has only pairs that were sent, and every acknowledged one up to its
    /// newest, at the same revision.
    pub(super) async fn compare(&self, mut kv: KvClient<Channel>) -> Result<Survived> {
        let (mut missing, mut keys_count, mut newest) = (self.0.lock().clone(), 0, 0);
        let mut request = RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            limit: PAGE_KEYS,
            ..RangeRequest::default()
        };
        loop {
            let page = kv
                .range(request.clone())
                .await
                .map_err(refused("a page"))?
                .into_inner();
            for pair in &page.kvs {
                let sent = missing.remove(&hash(&pair.key, &pair.value));
                let revision = sent.map(|put| put.map_or(pair.mod_revision, |it| it.revision));
                same(
                    &format!("the revision of {:?}", pair.key),
                    revision,
                    Some(pair.mod_revision),
                )?;
                (keys_count, newest) = (keys_count + 1, pair.mod_revision.max(newest));
                request.key = [&pair.key[..], b"\0"].concat().into();
            }
            if !page.more {
                break;
            }
        }
        let lost = Vec::from_iter(missing.into_values().flatten());
        let hole = lost.iter().map(|it| it.revision).find(|it| *it <= newest);
        same("a lost revision before the newest", None, hole)?;
        Ok(Survived {
            keys_count,
            lost_count: lost.len(),
            first_lost_at: lost.iter().map(|it| it.at).min(),
        })
    }

    async fn put(&self, kv: &mut KvClient<Channel>, bytes: usize) -> Result<i64> {
        let (key, mut value) = (
            format!("{:032x}", rand::random::<u128>()),
            vec![0_u8; bytes],
        );
        // Without optimisation, `rand` takes minutes for a gigabyte.
        File::open("/dev/urandom")
            .and_then(|mut it| it.read_exact(&mut value))
            .map_err(Error::io("/dev/urandom"))?;
        let hash = hash(key.as_bytes(), &value);
        self.0.lock().insert(hash, None);
        let request = PutRequest {
            key: key.into(),
            value: value.into(),
            ..PutRequest::default()
        };
        let reply = kv.put(request).await.map_err(refused("put"))?.into_inner();
        let (revision, at) = (reply.header.unwrap_or_default().revision, Instant::now());
        self.0
            .lock()
            .insert(hash, Some(Acknowledged { revision, at }));
        Ok(revision)
    }
}

fn hash(key: &[u8], value: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    (key, value).hash(&mut hasher);
    hasher.finish()
}
