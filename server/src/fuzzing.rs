//! For fuzzing: what this crate reads below its public face.
//!
//! A state that committed frames are applied to, and the small files of a member. Not
//! for any other use.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};

use bytes::Bytes;
use quoin_base::{error_chain::error_chain, telemetry::metrics::Metrics};
use quoin_offline::identity::Ids;
use quoin_raft::{Committed, EntryPool, LogId, Payload, Stages, StateMachine as _};
use quoin_state::{
    agreement::{Quarantine, Ring},
    apply::{self, Applier, Parts},
    auth::{AuthStore, Jwt},
    cluster::Cluster,
    lease,
    proposal::{
        Registry,
        frame::{BatchId, FrameBuilder},
    },
};
use quoin_store::{
    backend::{Backend, Config, EngineKind, Identity, Table, Unlogged},
    etcd_file::{Description, EtcdWal, History},
    mvcc::Store,
};
use tempfile::TempDir;

use crate::service::{LeaderCall, enrolment_call, valid_peer_urls};

pub use crate::gateway::fuzzing as gateway;

/// A state in memory and what applies to it.
#[derive(Debug)]
pub struct State {
    backend: Backend,
    store: Store,
    applier: Applier,
    registry: Registry,
    cluster: Cluster,
    index: u64,
    _directory: TempDir,
}

impl State {
    /// An empty one.
    ///
    /// # Errors
    /// It cannot be made.
    pub fn new() -> Result<Self, String> {
        Self::of(|_| Ok(()))
    }

    /// One that received this snapshot stream.
    ///
    /// # Errors
    /// The stream is refused.
    pub fn received(stream: &[u8]) -> Result<Self, String> {
        Self::of(|backend| {
            let mut staging = backend.stage().map_err(|error| error.to_string())?;
            for chunk in stream.chunks(CHUNK_BYTES) {
                staging.write(chunk).map_err(|error| error.to_string())?;
            }
            let installed = backend.install(staging);
            installed.map(drop).map_err(|error| error.to_string())
        })
    }

    fn of(fill: impl FnOnce(&Backend) -> Result<(), String>) -> Result<Self, String> {
        let directory = TempDir::new().map_err(|error| error.to_string())?;
        let identity = Identity {
            cluster_id: 1,
            member_id: OWN,
        };
        let mut config = Config::new(directory.path(), EngineKind::Memory, identity);
        config.checkpoint_interval = Duration::from_secs(1 << 20);
        let backend = Backend::open(config, Arc::new(Unlogged));
        let backend = backend.map_err(|error| error.to_string())?;
        fill(&backend)?;
        let store = Store::open(backend.clone()).map_err(|error| error_chain(&error))?;
        let leases = lease::Config::new(Duration::from_secs(1));
        let state =
            apply::State::open(backend.clone(), store.clone(), leases, AuthStore::default());
        let state = state.map_err(|error| error_chain(&error))?;
        let metrics = Metrics::new(false).map_err(|error| error.to_string())?;
        let parts = Parts::new(&state, identity, Arc::new(metrics));
        let (registry, cluster) = (parts.registry.clone(), state.cluster.clone());
        let index = parts.applied.index();
        let applier = Applier::new(state, parts);
        Ok(Self {
            backend,
            store,
            applier,
            registry,
            cluster,
            index,
            _directory: directory,
        })
    }

    /// Applies the next entry, a frame of commands. With `is_awaited` as a member does
    /// whose clients wait for the outcomes, for frames of [`frame`].
    ///
    /// # Errors
    /// The frame cannot be read: a member stops then.
    pub fn apply(&mut self, frame: Bytes, term: u64, is_awaited: bool) -> Result<(), String> {
        if is_awaited {
            self.registry.register(BATCH, Vec::new(), Instant::now());
        }
        self.index += 1;
        let log_id = LogId {
            index: self.index,
            term,
        };
        let entry = Committed {
            log_id,
            payload: Payload::Normal(frame),
            stages: Stages::default(),
        };
        // As members do: it decides where an entry is applied.
        let _ = self.applier.is_long(&entry);
        let applied = self.applier.apply(&mut std::iter::once(entry));
        applied.map_err(|error| error_chain(&error))
    }

    /// The whole state as a snapshot stream.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn stream(&self) -> Result<Vec<u8>, String> {
        let mut snapshot = self.backend.snapshot();
        let mut stream = Vec::new();
        while let Some(chunk) = snapshot.next_chunk().map_err(|error| error.to_string())? {
            stream.extend_from_slice(&chunk);
        }
        Ok(stream)
    }

    /// Everything that must be the same on all members, as text.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn summary(&self) -> Result<String, String> {
        let view = self.store.read();
        let everything = view
            .hash_everything()
            .map_err(|error| error_chain(&error))?;
        let kv = view.hash_kv(0).map_err(|error| error_chain(&error))?;
        let read = self.backend.read();
        let kept = Table::ALL.into_iter().filter(|table| *table != Table::Dead);
        let rows: Vec<_> = kept.map(|table| (table, read.rows(table))).collect();
        Ok(format!(
            "{} {} {everything} {kv:?} {:?} {} {rows:?}",
            view.revision(),
            view.compact_revision(),
            read.digest(),
            self.cluster.members(Vec::new()).len(),
        ))
    }

    /// The store, to be read.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Ends it in order.
    ///
    /// # Errors
    /// The backend had failed.
    pub fn close(self) -> Result<(), String> {
        self.backend.close().map_err(|error| error.to_string())
    }
}

/// Commands, already encoded, as the frame of one entry.
pub fn frame(commands: &[Bytes]) -> Bytes {
    let pool = EntryPool::new(quoin_raft::Metrics::shared());
    let frame = FrameBuilder::new(&pool, BATCH, 0).finish();
    // Its count stands at the end of its head.
    let mut frame = frame.to_vec();
    let count_at = frame.len().saturating_sub(4);
    frame.truncate(count_at);
    frame.extend_from_slice(&(commands.len() as u32).to_le_bytes());
    for command in commands {
        frame.extend_from_slice(&(command.len() as u32).to_le_bytes());
        frame.extend_from_slice(command);
    }
    frame.into()
}

/// Reads `identity.json` of a member's directory and writes it again; false if it is
/// refused or not there.
///
/// # Errors
/// What was written is not what was read.
pub fn identity_again(directory: &Path) -> Result<bool, String> {
    let Ok(Some(ids)) = Ids::read(directory) else {
        return Ok(false);
    };
    let text = |ids: Option<Ids>| format!("{ids:?}");
    let written = Ids::read_origin(directory).and_then(|origin| ids.write(directory, &origin));
    written.map_err(|error| error.to_string())?;
    let again = Ids::read(directory).map_err(|error| error.to_string())?;
    match text(again) == text(Some(ids)) {
        true => Ok(true),
        false => Err("identity.json is read differently the second time".to_owned()),
    }
}

/// Reads `quarantine.json` of a member's directory; false if it is refused.
pub fn reads_quarantine(directory: &Path) -> bool {
    Quarantine::open(directory).is_ok()
}

/// Reads etcd's log and Raft snapshots in `directory`, for a database that ends at `index`.
/// Returns whether the membership could be derived.
///
/// # Errors
/// What was read contradicts itself.
pub fn etcd_history(directory: &Path, index: u64) -> Result<bool, String> {
    let wal = EtcdWal::list(directory).map_err(|error| error.to_string())?;
    let history = History::read(&wal, directory, &Description::made_up(index, 1));
    let log = &history.log;
    for (entry, expected) in log.tail.iter().zip(index + 1..) {
        if entry.index != expected {
            return Err(format!("entry {} stands for {expected}", entry.index));
        }
        log.request(entry).map_err(|error| error.to_string())?;
    }
    if let Some(index) = log.conflict_with(log) {
        return Err(format!("the log conflicts with itself at {index}"));
    }
    if history.v2_keys.to_string().len() > 16 << 10 {
        return Err("the list of v2 keys is long".to_owned());
    }
    let Ok(membership) = history.membership else {
        return Ok(false);
    };
    let voters = membership.members.iter().filter(|it| !it.is_learner);
    let voters: Vec<u64> = voters.map(|member| member.id).collect();
    match membership.voter_sets.contains(&voters) {
        true => Ok(true),
        false => Err("the last voters are not among those that count".to_owned()),
    }
}

/// Reads what a member answers about its recent digests; false if it is refused.
pub fn reads_digests(bytes: Bytes) -> bool {
    Ring::decode(bytes).is_ok()
}

/// A call to the leader, decoded and encoded again; `None` if it is refused.
pub fn leader_call_again(payload: Bytes) -> Option<Bytes> {
    LeaderCall::decode(payload).ok().map(|call| call.encode())
}

/// An enrolment's request or reply, decoded and encoded again, with the URLs at which the sender of
/// a request would be admitted; `None` if it is refused.
pub fn enrolment_again(payload: &[u8]) -> Option<(Bytes, Option<Vec<String>>)> {
    use enrolment_call::{Reply, Request, encode};
    let Ok(request) = Request::decode(payload) else {
        return Some((
            encode(&serde_json::from_slice::<Reply>(payload).ok()?),
            None,
        ));
    };
    let urls = match &request {
        Request::Join { peer_urls, .. } => valid_peer_urls(peer_urls).ok(),
        Request::Survey { .. } => None,
    };
    Some((encode(&request), urls))
}

/// Reads `token` as a simple token and as a JWT. Returns the user if it is accepted, which takes
/// a token of [`signed_token`].
pub fn token_user(token: &str) -> Option<String> {
    let simple = AuthStore::default();
    let _ = simple.token_index(token);
    let now = UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    let identity = simple.resolve(token).ok();
    let identity = identity.or_else(|| Some(jwt().identify(token, now)?.identity))?;
    Some(identity.user.to_string())
}

/// Reads `token` on a member whose only simple token is `secret` at `index`. Returns the log
/// index that the member would wait for, and whether it accepts the token.
pub fn simple_token(secret: &str, index: u64, token: &str) -> (Option<u64>, bool) {
    let store = AuthStore::with_token(secret, index);
    (store.token_index(token), store.resolve(token).is_ok())
}

/// A JWT of any header and claims with a good `HS256` signature, to reach the JSON readers.
pub fn signed_token(header: &[u8], claims: &[u8]) -> String {
    jwt().sign_parts(header, claims).unwrap_or_default()
}

fn jwt() -> Jwt {
    Jwt::of_secret(b"fuzzing", Duration::ZERO)
}

const OWN: u64 = 2;
const BATCH: BatchId = BatchId {
    origin: OWN,
    number: 1,
};
/// Odd, so that frames of a stream are cut anywhere.
const CHUNK_BYTES: usize = 997;

/// The check of a first boot, without DNS.
///
/// # Errors
/// The text of the refusal.
pub fn check_first_boot(config: &quoin_base::config::ServerConfig) -> Result<(), String> {
    config.check_initial_cluster(&mut quoin_base::hosts::Hosts::offline())
}
