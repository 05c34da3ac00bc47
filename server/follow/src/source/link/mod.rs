//! Chooses a member of the source, and checks that it belongs to the expected cluster.

mod addresses;

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use quoin_base::{config::FollowLogin, error_chain::error_chain};
use quoin_proto::{etcdserverpb::StatusResponse, quoinapipb::SourceKind};
use quoin_state::moving::Moving;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::connection::{Account, Connection};
use super::{calls::path, outliers::Outliers, split, wire::Dial};
use crate::error::{Error, Result};

const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How much longer than the first member the others may take to answer.
const PREFERENCE_TIMEOUT: Duration = Duration::from_millis(100);
/// For this long after no member has answered, calls fail without dialling.
const REDIAL_PAUSE: Duration = Duration::from_millis(100);

/// An election holds up the reads that would prove a split.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between two reads that show a member of etcd to be serving.
const PROBE_PAUSE: Duration = Duration::from_millis(250);
/// After this, the other members are asked too.
const PROBE_PATIENCE: Duration = Duration::from_millis(500);

const REPLACED_SOURCE: &str = "; correct --follow. If the source was restored or recovered there, \
    this cluster may have its last writes: save its snapshot before you start it again from empty \
    data directories. A promotion would undo that restore, and lose all writes since";

/// The cluster that `--follow` names, and the limits of copying it.
#[derive(Debug)]
pub struct Source {
    /// For messages; `dial` knows them by position.
    pub endpoints: Vec<String>,
    /// The transport.
    pub dial: Arc<dyn Dial>,
    /// `None` if the transport's certificate names the user, or if none is needed.
    pub login: Option<FollowLogin>,
    /// A folder that holds nothing but a snapshot while it is downloaded.
    pub scratch: PathBuf,
    /// Seals that snapshot.
    pub key_file: Option<PathBuf>,
    /// What that snapshot must leave free on the volume, for the log.
    pub reserve_bytes: u64,
    /// Changes that are received and not committed. At the limit the source has to keep them.
    pub spool_bytes: u32,
    /// Changes in one command, unless one revision has more.
    pub batch_bytes: usize,
    /// A follower that is more revisions behind an etcd catches up from a snapshot.
    pub backlog_revisions_max: i64,
    /// This member's `--max-request-bytes`. etcd does not tell its own, which should be the same.
    pub request_bytes_max: usize,
    /// This member shows the source a certificate, but serves other hosts that have none.
    pub admits_more: bool,
    /// This member serves no keys while authentication is off.
    pub requires_auth: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prefer {
    /// Writes and calls on leases take one hop less there.
    Leader,
    /// A watch and a snapshot delay no commit there.
    Follower,
}

/// A member's way to the source.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) source: Source,
    own_cluster_id: u64,
    moving: Moving,
    account: Arc<Account>,
    /// Locked while it is dialled, so that waiting calls share the result.
    shared: tokio::sync::Mutex<Shared>,
    /// When the first of the dials began that have failed in a row.
    unreachable_since: parking_lot::Mutex<Option<Instant>>,
    /// The member of etcd that hashes, or is about to; else 0.
    avoided_id: AtomicU64,
    /// The highest revision with which any cluster has answered a greeting.
    greeted_revision: AtomicI64,
    /// The cluster that has answered the last greeting; else 0.
    greeted_cluster_id: AtomicU64,
    split: split::Proof,
    pub(crate) outliers: Outliers,
}

#[derive(Debug, Default)]
enum Shared {
    #[default]
    None,
    /// With the member that was avoided when it was chosen.
    Open(Arc<Connection>, u64),
    Failed(Instant, String),
}

impl Link {
    pub(crate) fn new(source: Source, own_cluster_id: u64, moving: Moving) -> Self {
        Self {
            account: Arc::new(Account::new(source.login.clone())),
            source,
            own_cluster_id,
            moving,
            shared: Shared::None.into(),
            unreachable_since: None.into(),
            avoided_id: 0.into(),
            greeted_revision: 0.into(),
            greeted_cluster_id: 0.into(),
            split: split::Proof::default(),
            outliers: Outliers::default(),
        }
    }

    /// Sends new calls and connections to other members than this one, if any answers. 0 ends that.
    pub(crate) fn avoid(&self, member_id: u64) {
        self.avoided_id.store(member_id, Ordering::Relaxed);
    }

    pub(crate) fn avoided_id(&self) -> u64 {
        self.avoided_id.load(Ordering::Relaxed)
    }

    pub(crate) fn greeted_revision(&self) -> i64 {
        self.greeted_revision.load(Ordering::Relaxed)
    }

    /// Whether the last cluster that has answered is a standby, which has taken etcd's place.
    pub(crate) fn has_replaced_etcd(&self) -> bool {
        self.replaces_etcd(self.greeted_cluster_id.load(Ordering::Relaxed))
    }

    /// A standby on etcd's hosts, and with its token, has etcd's id too.
    fn replaces_etcd(&self, cluster_id: u64) -> bool {
        let mark = self.moving.mark();
        mark.is_of_etcd() && mark.awaits_switchover() && mark.has_standby(cluster_id)
    }

    /// The connection for short calls.
    pub(crate) async fn shared(&self) -> Result<Arc<Connection>> {
        self.shared_after(REDIAL_PAUSE).await
    }

    /// The same for an operator's command, which may follow a member's stop or restart at once. It
    /// fails neither for a dial that began before it, nor for an idle connection that has ended.
    pub(crate) async fn shared_now(&self) -> Result<Arc<Connection>> {
        let open = self.shared_after(Duration::ZERO).await?;
        match open.call::<()>(path::STATUS, &()).await {
            Err(_) if open.is_broken() => self.shared_after(Duration::ZERO).await,
            // The command's own call reports a refusal.
            _ => Ok(open),
        }
    }

    /// Dials again only `pause` after a failed dial.
    async fn shared_after(&self, pause: Duration) -> Result<Arc<Connection>> {
        let mut shared = self.shared.lock().await;
        let avoided_id = self.avoided_id();
        match &*shared {
            Shared::Open(open, before)
                if *before != avoided_id && (open.member_id == avoided_id || !open.is_leader()) =>
            {
                open.give_up();
            }
            Shared::Open(open, _) if !open.is_broken() && self.is_source(open) => {
                return Ok(Arc::clone(open));
            }
            Shared::Failed(at, reason) if at.elapsed() < pause => {
                return Err(Error::Unreachable(reason.clone()));
            }
            _ => {}
        }
        let opened = self.connect(Prefer::Leader).await;
        *shared = match &opened {
            Ok(connection) => Shared::Open(Arc::clone(connection), avoided_id),
            Err(Error::Unreachable(reason)) => Shared::Failed(Instant::now(), reason.clone()),
            Err(split @ Error::SplitSource(_)) => Shared::Failed(Instant::now(), split.to_string()),
            Err(_) => Shared::None,
        };
        opened
    }

    /// Refuses a split source while this cluster follows, so that all its connections lead to one
    /// half. After a cut, either half is worth fencing.
    pub(crate) async fn connect(&self, prefer: Prefer) -> Result<Arc<Connection>> {
        let mark = self.moving.mark();
        if !mark.follows() && mark.source.cluster_id != 0 {
            return self.connect_to_any_half(prefer).await;
        }
        if self.split.is_held() {
            // A half that is only slow must not pass for one that was stopped.
            self.refuse_split()?;
            self.check_split(&self.connect_all().await).await?;
        }
        let mut members = self.gather(prefer, PREFERENCE_TIMEOUT).await?;
        let _ = timeout(SPLIT_TIMEOUT, self.split.update(members.iter().collect())).await;
        self.refuse_split()?;
        Ok(Arc::new(members.swap_remove(0)))
    }

    pub(crate) async fn connect_to_any_half(&self, prefer: Prefer) -> Result<Arc<Connection>> {
        let mut members = self.gather(prefer, Duration::ZERO).await?;
        Ok(Arc::new(members.swap_remove(0)))
    }

    /// Fails if `members` and their namesakes are two clusters, or if the source was a moment ago.
    /// Returns an address of their names at which a third cluster answers.
    pub(crate) async fn check_split(&self, members: &[Connection]) -> Result<Option<Error>> {
        let namesakes = join_all(members.iter().map(|it| self.namesakes(it))).await;
        let all = namesakes.iter().flatten().chain(members);
        self.split.update(all.collect()).await;
        self.refuse_split()?;
        let stranger = members.iter().zip(&namesakes).find_map(|(member, all)| {
            all.iter()
                .find(|it| it.source.cluster_id != member.source.cluster_id)
        });
        Ok(stranger.map(|it| Error::OtherCluster {
            endpoint: it.endpoint.clone(),
            found: it.source.cluster_id,
        }))
    }

    pub(crate) fn refuse_split(&self) -> Result<()> {
        self.split.refuse_if_recent()
    }

    /// At least one member, the best first. Dials all at once, and waits `least` for a silent one.
    async fn gather(&self, prefer: Prefer, least: Duration) -> Result<Vec<Connection>> {
        let (mut dials, mut failures) = (self.dial_all(), BTreeMap::new());
        let (began, mut advice) = (Instant::now(), "");
        let first = loop {
            match timeout(PROBE_PATIENCE, dials.next()).await {
                Ok(Some((_, Ok(connection)))) => break connection,
                Ok(Some((position, Err(error)))) => {
                    if let Error::OtherCluster { .. } = error {
                        advice = match self.moving.mark().follows() {
                            true => REPLACED_SOURCE,
                            false => "; correct --follow",
                        };
                    }
                    failures.insert(position, error_chain(&error));
                }
                Ok(None) => {
                    self.unreachable_since.lock().get_or_insert(began);
                    let failures = Vec::from_iter(failures.into_values());
                    return Err(Error::Unreachable(failures.join("; ") + advice));
                }
                // The silent member may be a frozen leader, which the others are replacing.
                Err(_) if began.elapsed() < DIAL_TIMEOUT => {
                    let failed = std::mem::take(&mut failures).into_keys();
                    dials.extend(failed.map(|position| self.dial_at(position)));
                }
                Err(_) => {}
            }
        };
        *self.unreachable_since.lock() = None;
        let (answered, avoided_id) = (Instant::now(), self.avoided_id());
        // How long a better member is worth waiting for.
        let patience = |it: &Connection| match it.is_leader() == (prefer == Prefer::Leader) {
            _ if self.outliers.contains(it) => 2 * PROBE_PATIENCE,
            _ if it.member_id == avoided_id => PROBE_PATIENCE,
            false => PREFERENCE_TIMEOUT,
            true => Duration::ZERO,
        };
        let mut members = vec![first];
        while let Ok(Some((_, next))) =
            timeout_at(answered + patience(&members[0]).max(least), dials.next()).await
        {
            members.extend(next);
            members.sort_by_key(patience);
        }
        Ok(members)
    }

    /// For how long no member of the source has answered this one.
    pub(crate) fn unreachable_time(&self) -> Duration {
        (self.unreachable_since.lock()).map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Resolves when the member of etcd behind `used` stands still while another one serves. A
    /// slow link or an election delays all members alike, and so does not count.
    pub(crate) async fn stalls(&self, used: &Connection) {
        if !used.is_etcd() || self.source.endpoints.len() == 1 {
            return std::future::pending().await;
        }
        // On a connection of its own, a probe does not queue behind a snapshot or a large reply.
        let mut probed = None;
        loop {
            sleep(PROBE_PAUSE).await;
            let answers = async {
                while self.probe(&mut probed, used.position).await.is_err() {
                    sleep(PROBE_PAUSE).await;
                }
            };
            let another_answers = async {
                loop {
                    sleep(PROBE_PATIENCE).await;
                    let other = self.connect_to_any_half(Prefer::Leader).await;
                    if other.is_ok_and(|it| it.member_id != used.member_id) {
                        break;
                    }
                }
            };
            tokio::select! {
                biased;
                () = answers => {}
                () = another_answers => return,
            }
        }
    }

    async fn probe(&self, probed: &mut Option<Connection>, position: usize) -> Result<()> {
        *probed = Some(match probed.take() {
            Some(open) => open.revision().await.map(|_| open)?,
            None => self.dial_at(position).await.1?,
        });
        Ok(())
    }

    /// A second connection to the endpoint of `used`.
    pub(crate) async fn connect_beside(&self, used: &Connection) -> Result<Connection> {
        self.dial_at(used.position).await.1
    }

    /// The member of the source at an endpoint, even without a leader. `None` if the host refuses
    /// the connection or another cluster answers.
    pub(crate) async fn listening_member(&self, position: usize) -> Result<Option<Connection>> {
        match self.greet(position).await {
            Ok((member, _)) => Ok(Some(member).filter(|it| self.is_source(it))),
            Err(Error::NotSent { .. } | Error::OwnCluster(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Whether the member serves keys by etcd's v2 API.
    pub(crate) async fn has_v2_keys(&self, position: usize) -> bool {
        let body = self.reach(position, self.source.dial.v2_keys(position));
        (body.await).is_ok_and(|json| String::from_utf8_lossy(&json).contains("\"nodes\""))
    }

    /// A source that has restored itself has a new cluster id, and its old clients.
    pub(crate) async fn source_or_successor(&self) -> Result<Arc<Connection>> {
        match self.shared().await {
            Err(error) => Ok(self.connect_successor().await.ok_or(error)?.into()),
            source => source,
        }
    }

    /// A connection to each member that answers.
    pub(crate) async fn connect_all(&self) -> Vec<Connection> {
        self.survey().await.0
    }

    /// The same, and an endpoint at which a third cluster answers.
    pub(crate) async fn survey(&self) -> (Vec<Connection>, Option<String>) {
        let (mut dials, mut members, mut stranger) = (self.dial_all(), Vec::new(), None);
        while let Some((_, dialled)) = dials.next().await {
            match dialled {
                Ok(member) => members.push(member),
                Err(Error::OtherCluster { endpoint, .. }) => stranger = Some(endpoint),
                Err(_) => {}
            }
        }
        (members, stranger)
    }

    /// New connections to the members, and the failures if most fail or they are two clusters.
    /// Unless `needs_source`, any other cluster will do: a rebuilt standby has a new id.
    pub(crate) async fn redial(&self, needs_source: bool) -> (Vec<Connection>, Vec<Error>) {
        let redial = async |position| {
            let connection = match needs_source {
                true => self.dial_at(position).await.1?,
                false => self.greet(position).await?.0,
            };
            if connection.is_etcd() {
                return Ok(connection);
            }
            match connection.check_login().await {
                Err(error @ Error::Denied { .. }) => Err(error),
                _ => Ok(connection),
            }
        };
        let count = self.source.endpoints.len();
        let (mut members, mut errors) = (Vec::new(), Vec::new());
        for dialled in join_all((0..count).map(redial)).await {
            match dialled {
                Ok(member) => members.push(member),
                Err(error) => errors.push(error),
            }
        }
        let stranger = match self.check_split(&members).await {
            Ok(stranger) => stranger,
            Err(split) => return (members, vec![split]),
        };
        if errors.len() <= count / 2 {
            // A minority may just be down. But a member that was recovered has a new cluster id.
            errors.retain(|it| matches!(it, Error::OtherCluster { .. }));
        }
        errors.extend(stranger);
        (members, errors)
    }

    fn dial_all(&self) -> FuturesUnordered<BoxFuture<'_, (usize, Result<Connection>)>> {
        (0..self.source.endpoints.len())
            .map(|position| self.dial_at(position))
            .collect()
    }

    fn dial_at(&self, position: usize) -> BoxFuture<'_, (usize, Result<Connection>)> {
        let dialled = self.at_any_address(position, move |address| self.dial(position, address));
        dialled.map(move |it| (position, it)).boxed()
    }

    pub(crate) async fn metrics(&self, position: usize) -> Result<String> {
        let body = self
            .reach(position, self.source.dial.metrics(position))
            .await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// A connection to a third cluster that answers in the source's place.
    pub(crate) async fn connect_successor(&self) -> Option<Connection> {
        let greetings = (0..self.source.endpoints.len()).map(|position| self.greet(position));
        let mut greetings = FuturesUnordered::from_iter(greetings);
        loop {
            match greetings.next().await? {
                Ok((connection, _)) if !self.is_source(&connection) => return Some(connection),
                _ => {}
            }
        }
    }

    /// Whether any other cluster answers now, if only to refuse the login or a certificate.
    pub(crate) async fn is_answered(&self) -> bool {
        let answers = async |position| {
            matches!(
                self.greet(position).await,
                Ok(_) | Err(Error::Denied { .. } | Error::Handshake { .. } | Error::Call { .. })
            )
        };
        let answers = FuturesUnordered::from_iter((0..self.source.endpoints.len()).map(answers));
        answers.any(std::future::ready).await
    }

    /// Connects to any cluster but this one. The flag says that a voter with a leader answers.
    async fn greet(&self, position: usize) -> Result<(Connection, bool)> {
        self.at_any_address(position, |address| self.meet(position, address))
            .await
    }

    /// Greets, and remembers which cluster has answered.
    async fn meet(
        &self,
        position: usize,
        address: Option<SocketAddr>,
    ) -> Result<(Connection, bool)> {
        let greeted = self.greet_at(position, address).await?;
        (self.greeted_cluster_id).store(greeted.0.source.cluster_id, Ordering::Relaxed);
        Ok(greeted)
    }

    async fn greet_at(
        &self,
        position: usize,
        address: Option<SocketAddr>,
    ) -> Result<(Connection, bool)> {
        let wire = self
            .reach(position, self.source.dial.connect_at(position, address))
            .await?;
        let endpoint = self.source.endpoints[position].clone();
        let mut connection = Connection::new(endpoint, position, wire, Arc::clone(&self.account));
        let status: StatusResponse = connection.call(path::STATUS, &()).await.map_err(|error| {
            match connection.was_closed(&error) {
                true => Error::Closed(connection.endpoint.clone()),
                false => error,
            }
        })?;
        let header = status.header.unwrap_or_default();
        (self.greeted_revision).fetch_max(header.revision, Ordering::Relaxed);
        (connection.source.cluster_id, connection.member_id) =
            (header.cluster_id, header.member_id);
        connection.leader_id = status.leader;
        connection.version = status.version;
        if header.cluster_id == self.own_cluster_id {
            return Err(Error::OwnCluster(connection.endpoint));
        }
        Ok((connection, !status.is_learner && status.leader != 0))
    }

    async fn dial(&self, position: usize, address: Option<SocketAddr>) -> Result<Connection> {
        let (mut connection, serves) = self.meet(position, address).await?;
        if !self.is_source(&connection) {
            return Err(Error::OtherCluster {
                endpoint: connection.endpoint,
                found: connection.source.cluster_id,
            });
        }
        if !serves {
            return Err(connection.not_sent("it is a learner, or has no leader"));
        }
        let kind = match self.moving.mark().source.kind() {
            SourceKind::None => match connection.call::<()>(path::MOVE_STATUS, &()).await {
                Err(error) if error.code() == Some(tonic::Code::Unimplemented) => SourceKind::Etcd,
                answer => answer.map(|()| SourceKind::Quoin)?,
            },
            known => known,
        };
        connection.source.set_kind(kind);
        if connection.is_etcd() && connection.calls_max() < 2 {
            return Err(connection.not_sent("it needs a --max-concurrent-streams of at least 2"));
        }
        if connection.is_etcd() {
            // A member that defragments or hashes can report its status, and apply nothing.
            connection.revision().await?;
        }
        Ok(connection)
    }

    fn is_source(&self, connection: &Connection) -> bool {
        [0, connection.source.cluster_id].contains(&self.moving.mark().source.cluster_id)
            && !self.replaces_etcd(connection.source.cluster_id)
    }

    async fn reach<T>(
        &self,
        position: usize,
        dial: BoxFuture<'_, std::io::Result<T>>,
    ) -> Result<T> {
        use std::io::ErrorKind::{ConnectionRefused, InvalidData, NotFound};
        let endpoint = self.source.endpoints[position].clone();
        let Ok(reached) = timeout(DIAL_TIMEOUT, dial).await else {
            let reason = format!("no answer within {DIAL_TIMEOUT:?}");
            return Err(Error::Silent { endpoint, reason });
        };
        reached.map_err(|error| {
            let reason = error_chain(&error);
            match error.kind() {
                // The host itself says that nothing serves the port or the Unix socket.
                ConnectionRefused | NotFound => Error::NotSent { endpoint, reason },
                InvalidData => Error::Handshake { endpoint, reason },
                // A route, a proxy, the resolver or a limit of this process may be at fault.
                _ => Error::Silent { endpoint, reason },
            }
        })
    }
}

#[cfg(test)]
mod tests;
