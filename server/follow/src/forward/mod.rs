//! Decides where a client's call goes, and sends it to etcd while that takes the writes.
//!
//! A member passes its own read barrier first, so one that has missed a cut never uses the old
//! etcd. It acknowledges a forwarded write only once its own log has the revision, and never
//! repeats a write whose outcome is unknown.

mod effect;
mod leases;
mod past_reads;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use prost::Message;
use quoin_base::blocking;
use quoin_failpoint::failpoint;
use quoin_proto::quoinpb::command::Request;
use quoin_proto::{etcdserverpb as pb, quoinapipb::MovePhase, raw::response_op::Response};
use quoin_state::auth::Identity;
use quoin_state::moving::{MoveMark, MoveStep};
use quoin_state::proposal::{Applied, KeysReply, Outcome, ReadError, ReadGate, ReadIndexFn};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::error::{Error, Refusal};
use crate::member::{Local, step};
use crate::source::{Connection, path};
use crate::{inbound::vet, likeness, vigil};

const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// A call that may be repeated goes to another member of etcd after this.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// The ends of etcd's errors that are transient, and after which a write has had no effect.
const NOT_APPLIED: [&str; 3] = [
    "etcdserver: corrupt cluster",
    "etcdserver: no leader",
    "raft proposal dropped",
];

type Result<T> = std::result::Result<T, Refusal>;

/// Serves clients in the phases in which this cluster takes no writes.
#[derive(Debug)]
pub struct Forwarder {
    local: Arc<Local>,
    /// Asks etcd for its revision once for all readers that wait.
    barrier: ReadGate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Read,
    Lease,
    Write,
}

impl Forwarder {
    pub(crate) fn new(local: Arc<Local>) -> Self {
        let reader = Arc::clone(&local);
        let round: ReadIndexFn = Arc::new(move |_| {
            let local = Arc::clone(&reader);
            Box::pin(async move {
                let passed = timeout(local.proposer.timeout(), reach_source(&local)).await;
                passed
                    .map(|()| Default::default())
                    .map_err(|_| ReadError::LeaderChanged)
            })
        });
        Self {
            local,
            barrier: ReadGate::new(round, Applied::new(u64::MAX, 0)),
        }
    }

    /// After this cluster's read barrier, waits until a local read is linearizable with the source.
    ///
    /// # Errors
    /// The phase allows no such read, or the source did not answer.
    pub async fn linearize(&self) -> Result<()> {
        let deadline = self.deadline();
        while self.route(Access::Read, deadline).await?.is_some() {
            match timeout_at(deadline, self.barrier.pass()).await {
                Ok(Ok(())) => break,
                Ok(Err(ReadError::LeaderChanged)) => {}
                _ => return Err(Refusal::Unreachable),
            }
        }
        Ok(())
    }

    /// Makes a client's write in etcd. `None`: this cluster takes it itself.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub async fn write(
        &self,
        identity: Option<&Identity>,
        request: &Request,
    ) -> Result<Option<Outcome>> {
        let (local, deadline) = (&*self.local, self.deadline());
        let Some((path, message)) = encode(request) else {
            return Ok(None);
        };
        let known = local.revision();
        while let Some((mark, etcd)) = self.connect(Access::Write, deadline).await? {
            local
                .authorize(identity.into(), false, request)
                .map_err(Refusal::Auth)?;
            step(|| {
                failpoint!("move-before-forward");
            })
            .await;
            match etcd
                .call_encoded(path, message.clone(), deadline - Instant::now())
                .await
            {
                Ok(reply) => {
                    let applied = timeout_at(deadline, async {
                        let outcome = self.apply(&etcd, &mark, known, request, reply).await?;
                        self.copy_ttls(&etcd, request).await.map(|()| outcome)
                    });
                    return applied
                        .await
                        .ok()
                        .flatten()
                        .map(Some)
                        .ok_or(Refusal::Unknown);
                }
                Err(error) if NOT_APPLIED.iter().any(|text| error.says(text)) => {}
                Err(Error::NotSent { .. } | Error::Denied { .. }) => {}
                Err(Error::Call { status, .. }) if is_of_etcd(&status) => {
                    return Err(Refusal::Source(status));
                }
                Err(_) => return Err(Refusal::Unknown),
            }
            self.pause(&mark, deadline).await?;
        }
        Ok(None)
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.local.proposer.timeout()
    }

    /// A connection to etcd and the mark under which the call goes there; `None` if it stays here.
    async fn connect(
        &self,
        access: Access,
        deadline: Instant,
    ) -> Result<Option<(Arc<MoveMark>, Arc<Connection>)>> {
        let late = |_| Refusal::Unreachable;
        loop {
            let mut mark = self.local.mark();
            if timeout_at(deadline, self.local.gate.pass())
                .await
                .map_err(late)?
                .is_ok()
            {
                let Some(routed) = self.route(access, deadline).await? else {
                    return Ok(None);
                };
                mark = routed;
                let link = self.local.link.as_ref().ok_or(Refusal::Unreachable)?;
                if let Ok(etcd) = timeout_at(deadline, link.shared()).await.map_err(late)?
                    && timeout_at(deadline, is_vetted(&self.local, &etcd))
                        .await
                        .map_err(late)?
                    && self.local.mark().epoch == mark.epoch
                    && vigil::may_forward(&self.local)
                {
                    return Ok(Some((mark, etcd)));
                }
            }
            self.pause(&mark, deadline).await?;
        }
    }

    /// Waits while the phase holds this kind of call. `Some` if etcd decides it.
    async fn route(&self, access: Access, deadline: Instant) -> Result<Option<Arc<MoveMark>>> {
        use MovePhase::{Cutting, Deposed, Fenced, Following, Open, Returning, Seeding};
        loop {
            let mark = self.local.mark();
            match mark.phase() {
                MovePhase::None | Open => return Ok(None),
                Returning if access == Access::Read => return Ok(None),
                Seeding => return Err(Refusal::Seeding),
                Deposed => return Err(Refusal::Deposed),
                Following if !mark.is_of_etcd() => return Err(Refusal::Standby),
                _ if mark.is_halted => return Err(Refusal::Unreachable),
                Following => return Ok(Some(mark)),
                Cutting if mark.is_of_etcd() && access != Access::Write => return Ok(Some(mark)),
                Cutting | Returning | Fenced => timeout_at(deadline, self.changed(&mark))
                    .await
                    .map_err(|_| Refusal::Held)?,
            }
        }
    }

    async fn changed(&self, mark: &MoveMark) {
        self.local
            .moving
            .wait_for(|now| (now.epoch, now.phase) != (mark.epoch, mark.phase))
            .await;
    }

    /// Gives up while the outcome is still known, rather than begin an attempt that has no time.
    async fn pause(&self, mark: &MoveMark, deadline: Instant) -> Result<()> {
        let _ = timeout(RETRY_PAUSE, self.changed(mark)).await;
        (Instant::now() + 10 * RETRY_PAUSE < deadline)
            .then_some(())
            .ok_or(Refusal::Unreachable)
    }

    /// Waits until this cluster has the effect of etcd's `reply`. `None` if it may never have it.
    async fn apply(
        &self,
        etcd: &Connection,
        sent_under: &MoveMark,
        known: i64,
        request: &Request,
        reply: Bytes,
    ) -> Option<Outcome> {
        let local = &*self.local;
        // Every reply begins with its header, as this one does.
        let revision = pb::CompactionResponse::decode(reply.clone())
            .ok()?
            .header?
            .revision;
        if revision < known + i64::from(matches!(request, Request::Put(_))) {
            // etcd has lost history, which the leader is about to notice.
            return None;
        }
        reach(local, sent_under, revision).await;
        let mark = local.mark();
        match mark.cuts_count - sent_under.cuts_count {
            // A seed passes revisions that a promotion can still take back.
            _ if mark.breaks_count != sent_under.breaks_count => return None,
            0 if !mark.is_halted => {}
            1 if revision <= mark.cut_revision => {}
            _ => return None,
        }
        let keys = async |response| {
            let checked = check_effect(local, etcd, revision, request, response);
            let response = Box::pin(checked).await?;
            Some(Outcome::Keys(KeysReply {
                response,
                reads: None,
            }))
        };
        Some(match request {
            Request::Put(_) => keys(Response::ResponsePut(Message::decode(reply).ok()?)).await?,
            Request::DeleteRange(_) => {
                keys(Response::ResponseDeleteRange(Message::decode(reply).ok()?)).await?
            }
            Request::Txn(txn) => {
                let reply = past_reads::unnest(txn, Message::decode(reply).ok()?)?;
                keys(Response::ResponseTxn(reply)).await?
            }
            Request::Compaction(request) => {
                local
                    .commit(MoveStep::Compacted(request.revision))
                    .await
                    .ok()?;
                Outcome::Compaction { revision }
            }
            Request::LeaseGrant(_) => {
                let pb::LeaseGrantResponse { id, ttl, .. } = Message::decode(reply).ok()?;
                self.note_grant(id, ttl).await.ok()?;
                Outcome::LeaseGrant { id, ttl, revision }
            }
            Request::LeaseRevoke(revoke) => {
                self.note_revoke(revoke.id).await?;
                Outcome::LeaseRevoke { revision }
            }
            _ => return None,
        })
    }
}

/// `None` if this cluster's `revision` is not the one that `etcd` has made, or cannot be read.
async fn check_effect(
    local: &Local,
    etcd: &Connection,
    revision: i64,
    request: &Request,
    reply: Response,
) -> Option<Response> {
    let view = local.store.read();
    let check = move |it: &Request| (effect::is_missing(&view, revision, it, &reply), reply);
    let checked = match effect::is_long(local, request).then(|| request.clone()) {
        None => check(request),
        Some(request) => blocking::spawn(move || check(&request)).await.ok()?,
    };
    match checked {
        (Ok(false), reply) => return Some(reply),
        (Ok(true), _) => {
            local.link().ok()?.outliers.insert_for_good(etcd, revision);
            likeness::note_hidden_difference(local, etcd, revision).await;
        }
        (Err(error), _) => tracing::error!(%error, revision, "cannot check a forwarded write"),
    }
    None
}

async fn is_vetted(local: &Local, etcd: &Connection) -> bool {
    let vetted = timeout(ATTEMPT_TIMEOUT, vet(local, etcd)).await;
    vetted
        .inspect_err(|_| etcd.give_up())
        .is_ok_and(|it| it.is_ok())
}

/// Waits until this member has the revision that etcd has now.
async fn reach_source(local: &Local) {
    let (known, mark) = (local.revision(), local.mark());
    let asked = async {
        while mark.follows() && !quoin_failpoint::planted!("move-read-without-source") {
            if let Ok(link) = local.link()
                && let Ok(etcd) = link.shared().await
                && is_vetted(local, &etcd).await
            {
                match timeout(ATTEMPT_TIMEOUT, etcd.revision()).await {
                    Ok(Ok(revision)) if revision >= known => return local.reached(revision).await,
                    Ok(_) => {}
                    Err(_) => etcd.give_up(),
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        () = reach(local, &mark, i64::MAX) => {}
        () = asked => {}
    }
}

/// Waits for etcd's `revision`, or for the last one that it made before a later cut.
async fn reach(local: &Local, since: &MoveMark, revision: i64) {
    let is_cut = |mark: &MoveMark| {
        mark.cuts_count != since.cuts_count && local.revision() >= mark.cut_revision
    };
    local
        .applied
        .wait_until(|| local.revision() >= revision || is_cut(&local.mark()))
        .await;
}

fn encode(request: &Request) -> Option<(&'static str, Bytes)> {
    let (path, message) = match request {
        Request::Put(put) => (path::PUT, put.encode_to_vec()),
        Request::DeleteRange(delete) => (path::DELETE, delete.encode_to_vec()),
        Request::Txn(txn) => (path::TXN, past_reads::nest(txn).encode_to_vec()),
        // The caller waits for the removal in this cluster.
        Request::Compaction(it) => (
            path::COMPACT,
            pb::CompactionRequest {
                physical: false,
                ..*it
            }
            .encode_to_vec(),
        ),
        Request::LeaseGrant(grant) => (path::GRANT, grant.encode_to_vec()),
        Request::LeaseRevoke(revoke) => (path::REVOKE, revoke.encode_to_vec()),
        _ => return None,
    };
    Some((path, message.into()))
}

/// Whether etcd made the status, and not the transport.
fn is_of_etcd(status: &tonic::Status) -> bool {
    ["etcdserver: ", "grpc: received message"]
        .iter()
        .any(|it| status.message().starts_with(it))
}
