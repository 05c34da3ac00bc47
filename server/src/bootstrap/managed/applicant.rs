//! An empty member's decision to found a cluster, to join one, or to wait.
//!
//! Only the listed member with the lowest peer URL founds, and only after two consecutive surveys
//! in which every listed member is empty under the same id. An id lives and dies with one disk and
//! never becomes empty again, so all were empty at one instant between the surveys.
//! The list may lack members, so each listed member also listens for their calls (`callers`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use quoin_base::backoff::Backoff;
use quoin_base::config::{self, ClusterState, InitialMember, ServerConfig};
use quoin_raft::transport::{Transport, enrolment};
use quoin_raft::{Member, ask_roster};
use quoin_state::cluster::origin;
use tokio::time::Instant;

use super::callers::Callers;
use crate::service::enrolment_call::{ArchiveView, Archived, Reply, Request, encode};

const ROSTER_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two rounds doubles within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The cluster that an empty member has decided on.
#[derive(Clone, Debug)]
pub struct Enrolment {
    /// The cluster's id.
    pub cluster_id: u64,
    /// The fingerprint of the cluster's first state.
    pub origin: u64,
    /// The first membership if this member founds the cluster; empty if it joins.
    pub founders: Vec<Member>,
}

/// An empty member.
#[derive(Debug)]
pub struct Applicant {
    id: u64,
    name: String,
    token: String,
    /// `--initial-cluster`, with the founder first.
    listed: Vec<InitialMember>,
    settings: u64,
    veto: Option<String>,
    is_guarded: bool,
    /// The only cluster that it may join.
    own_cluster_id: Option<u64>,
    /// See [`Reply::Empty`].
    pub(super) view: Mutex<Option<ArchiveView>>,
    /// The same of the other founders of the last decision, with their names.
    pub(super) views_of_peers: Mutex<Vec<(String, ArchiveView)>>,
    /// One of the founders of the last decision has `--forbid-empty-cluster`.
    pub(super) is_any_guarded: Mutex<bool>,
    /// Locked during a listing of `--archive`, on a thread that may block.
    pub(super) seen: Arc<Mutex<quoin_offline::archive::Seen>>,
    promise: Mutex<Promise>,
    /// Locked after `promise`.
    callers: Mutex<Callers>,
}

/// Orders the replies to founders with this member's own decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Promise {
    /// The last founder that was told that this member is empty.
    founder_id: u64,
    has_decided: bool,
}

/// A listed member's reply, and the URL that gave it.
struct Surveyed<'a> {
    member: &'a InitialMember,
    url: &'a str,
    reply: Reply,
}

impl Applicant {
    /// `id` must be new, and be stored on the member's disk. `was_removed` says that the disk still
    /// has the data of a removed member.
    #[must_use]
    pub fn new(config: &ServerConfig, id: u64, was_removed: bool) -> Arc<Self> {
        let veto = match config.initial_cluster_state {
            ClusterState::Existing => {
                Some("--initial-cluster-state=existing forbids a new cluster")
            }
            ClusterState::New => was_removed.then_some(
                "member.removed has the data of an earlier cluster; to start a new one, move it \
                 away and restart that member",
            ),
        };
        Self::with(config, id, veto, None)
    }

    /// For a member with damaged files, which joins only its own cluster and lets none be founded.
    #[must_use]
    pub fn damaged(config: &ServerConfig, id: u64, cluster_id: u64) -> Arc<Self> {
        let veto = "it has damaged data of an earlier cluster; run `quoinctl recover --plan`";
        Self::with(config, id, Some(veto), Some(cluster_id))
    }

    fn with(
        config: &ServerConfig,
        id: u64,
        veto: Option<&str>,
        own_cluster_id: Option<u64>,
    ) -> Arc<Self> {
        let mut listed = config.initial_cluster.clone();
        listed.sort_by_cached_key(InitialMember::peer_url_texts);
        Arc::new(Self {
            own_cluster_id,
            // Also with `--follow`: a promoted cluster keeps that flag, and its source is older.
            is_guarded: config.extended().forbids_empty_cluster,
            id,
            name: config.name.clone(),
            token: config.initial_cluster_token.clone(),
            listed,
            settings: settings_fingerprint(config),
            veto: veto.map(str::to_owned),
            view: Mutex::default(),
            views_of_peers: Mutex::default(),
            is_any_guarded: Mutex::default(),
            seen: Arc::default(),
            promise: Mutex::default(),
            // After a silent crash, a peer probes within one election timeout, and dials again
            // only when its old connection has been silent for more than two.
            callers: Mutex::new(Callers::new(
                (config.election_timeout + config.heartbeat_interval) * 4,
            )),
        })
    }

    /// Replies to peers until `work` is done.
    pub async fn answer_during<T>(
        self: &Arc<Self>,
        transport: &dyn Transport,
        work: impl Future<Output = T>,
    ) -> T {
        let own = Arc::clone(self);
        let answer = move |request: Bytes| encode(&own.reply(&request));
        let own = Arc::clone(self);
        let on_call = move |cluster_id| own.callers.lock().handle_call(cluster_id, Instant::now());
        self.callers.lock().listen(Instant::now());
        enrolment::answer_during(transport, answer, on_call, work).await
    }

    /// Asks the peers until they allow a decision, and reports each reason to wait.
    pub async fn decide(
        &self,
        transport: &dyn Transport,
        report: &(dyn Fn(String) + Sync),
    ) -> Enrolment {
        // A founder whose restore has failed decides again.
        self.promise.lock().has_decided = false;
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        loop {
            let before = *self.promise.lock();
            match self.round(transport).await {
                Ok(enrolment) if self.commit(before) => return enrolment,
                Ok(_stale) => {}
                Err(reason) => report(reason),
            }
            let left = self.callers.lock().listening_left(Instant::now());
            if !left.is_zero() && left <= backoff.upcoming() {
                // Members that started together can found the cluster then.
                tokio::time::sleep(left).await;
                backoff.reset();
            } else {
                tokio::time::sleep(backoff.next_pause()).await;
            }
        }
    }

    /// Fails if a new founder counts on this member, whose round may have seen a lost cluster.
    fn commit(&self, before: Promise) -> bool {
        let mut promise = self.promise.lock();
        promise.has_decided = *promise == before;
        promise.has_decided
    }

    fn reply(&self, request: &[u8]) -> Reply {
        let mut promise = self.promise.lock();
        match Request::decode(request) {
            _ if promise.has_decided => {
                Reply::Refused("it is starting, restoring, or cannot restore; see its log".into())
            }
            Ok(Request::Survey {
                member_id,
                is_founder,
            }) => {
                if is_founder {
                    promise.founder_id = member_id;
                }
                self.empty()
            }
            Ok(Request::Join { .. }) => Reply::Refused("it has no cluster".into()),
            Err(reason) => Reply::Refused(reason),
        }
    }

    fn empty(&self) -> Reply {
        let called = || self.callers.lock().veto(Instant::now());
        let view = self.view.lock().clone();
        Reply::Empty {
            member_id: self.id,
            settings: self.settings,
            veto: self.veto.clone().or_else(called),
            is_guarded: self.is_guarded,
            archived: view.as_ref().map(Archived::of),
            view,
        }
    }

    pub(super) fn founder_name(&self) -> &str {
        self.listed.first().map_or("", |founder| &founder.name)
    }

    async fn round(&self, transport: &dyn Transport) -> Result<Enrolment, String> {
        let call = self.callers.lock().last();
        let survey = self.survey(transport).await;
        if let Some(ids) = survey.iter().map(Surveyed::empty_id).collect() {
            self.callers
                .lock()
                .handle_all_empty(ids, call, Instant::now());
        }
        match (only_cluster(&survey)?, self.own_cluster_id) {
            (Some(found), Some(own)) if found != own => {
                return Err(format!(
                    "it belongs to cluster {own:x}, and the others to {found:x}; check the \
                     volumes, and if the others were recovered, move its data aside"
                ));
            }
            (Some(found), _) => return self.join(transport, found, &survey).await,
            (None, Some(_)) => {
                let text =
                    "the others have no leader; start them, or run `quoinctl recover --plan`";
                return Err(text.to_owned());
            }
            (None, None) => {}
        }
        let founders = self.founders(&survey)?;
        if self.founder_name() != self.name {
            let founder = self.founder_name();
            return Err(format!(
                "all members are empty, and {founder} is to bootstrap the cluster"
            ));
        }
        if self.founders(&self.survey(transport).await)? != founders {
            return Err("a member has changed its disk during the survey".into());
        }
        let is_guarded = |it: &Surveyed<'_>| {
            matches!(
                it.reply,
                Reply::Empty {
                    is_guarded: true,
                    ..
                }
            )
        };
        *self.is_any_guarded.lock() = survey.iter().any(is_guarded);
        let views = survey.into_iter().filter_map(|peer| match peer.reply {
            Reply::Empty { view, archived, .. } if peer.member.name != self.name => {
                let view = view.or_else(|| archived.map(Archived::into_view));
                Some((peer.member.name.clone(), view?))
            }
            _ => None,
        });
        *self.views_of_peers.lock() = views.collect();
        Ok(Enrolment {
            cluster_id: config::cluster_id(&Vec::from_iter(founders.iter().map(|it| it.id))),
            origin: origin::empty().fingerprint,
            founders,
        })
    }

    async fn survey(&self, transport: &dyn Transport) -> Vec<Surveyed<'_>> {
        join_all(self.listed.iter().map(|member| self.ask(transport, member))).await
    }

    async fn ask<'a>(&self, transport: &dyn Transport, member: &'a InitialMember) -> Surveyed<'a> {
        let request = Request::Survey {
            member_id: self.id,
            is_founder: self.founder_name() == self.name,
        };
        let (mut url, mut reply) = ("", Reply::Refused("it has no peer URL".into()));
        for next in &member.peer_urls {
            url = next.as_str();
            reply = match member.name == self.name {
                true => self.empty(),
                false => request.send(transport, url).await,
            };
            if !matches!(reply, Reply::Refused(_)) {
                break;
            }
        }
        Surveyed { member, url, reply }
    }

    async fn join(
        &self,
        transport: &dyn Transport,
        cluster_id: u64,
        survey: &[Surveyed<'_>],
    ) -> Result<Enrolment, String> {
        if let Some(enrolment) = survey.iter().find_map(|peer| admitted(&peer.reply)) {
            return Ok(enrolment);
        }
        let own = self.listed.iter().find(|member| member.name == self.name);
        let request = Request::Join {
            cluster_id,
            member_id: self.id,
            name: self.name.clone(),
            peer_urls: own.map(InitialMember::peer_url_texts).unwrap_or_default(),
            token: self.token.clone(),
        };
        let mut refusals = Vec::new();
        for peer in survey
            .iter()
            .filter(|it| matches!(it.reply, Reply::Member { .. }))
        {
            if let Err(reason) = peer.check_listed_url(transport).await {
                refusals.push(reason);
                continue;
            }
            match request.send(transport, peer.url).await {
                Reply::Refused(reason) => refusals.push(peer.says(&reason)),
                reply => return admitted(&reply).ok_or_else(|| peer.says("unexpected reply")),
            }
        }
        Err(format!(
            "cannot join cluster {cluster_id:x} yet: {}",
            refusals.join("; ")
        ))
    }

    /// The first membership, if every listed member is empty and agrees.
    fn founders(&self, survey: &[Surveyed<'_>]) -> Result<Vec<Member>, String> {
        let (mut founders, mut obstacles) = (Vec::<Member>::new(), Vec::new());
        for peer in survey {
            let obstacle = match &peer.reply {
                Reply::Refused(reason)
                | Reply::Empty {
                    veto: Some(reason), ..
                } => reason,
                Reply::Member { .. } => "it has a cluster",
                Reply::Empty { settings, .. } if *settings != self.settings => {
                    "its --initial-cluster, --initial-cluster-token, --archive or --restore-from \
                     differs"
                }
                Reply::Empty { member_id, .. } if founders.iter().any(|it| it.id == *member_id) => {
                    "the URL leads to another listed member, or to a copy of its volume"
                }
                Reply::Empty { member_id, .. } => {
                    founders.push(Member {
                        id: *member_id,
                        peer_urls: peer.member.peer_url_texts(),
                        ..Member::default()
                    });
                    continue;
                }
            };
            obstacles.push(peer.says(obstacle));
        }
        if obstacles.is_empty()
            || quoin_failpoint::planted!("enrol-founds-by-majority")
                && founders.len() > obstacles.len()
        {
            return Ok(founders);
        }
        Err(format!(
            "no cluster answers, and a new one needs every listed member to confirm that it is \
             empty: {}",
            obstacles.join("; ")
        ))
    }
}

impl Surveyed<'_> {
    fn empty_id(&self) -> Option<u64> {
        match self.reply {
            Reply::Empty { member_id, .. } => Some(member_id),
            _ => None,
        }
    }

    /// Whether this member has removed the leader of `other`, or found it forked. A removed member
    /// without a leader can admit nobody, and must not keep others from joining.
    fn refuses(&self, other: &Self) -> bool {
        match (&self.reply, &other.reply) {
            (Reply::Member { refused, .. }, Reply::Member { leader, .. }) => {
                leader.is_some_and(|id| refused.contains(&id))
            }
            _ => false,
        }
    }

    /// A lone member may be a copy that still advertises its original's URL. A joiner would dial
    /// that URL, and overwrite the original when it returns.
    async fn check_listed_url(&self, transport: &dyn Transport) -> Result<(), String> {
        let roster = ask_roster(transport, self.url, ROSTER_TIMEOUT).await;
        let roster =
            roster.map_err(|error| self.says(&format!("it does not list its members: {error}")))?;
        // A joiner that replays the first membership lists one member too, but not itself.
        let (Some(only), true) = (roster.members.first(), roster.is_alone()) else {
            return Ok(());
        };
        for url in &only.peer_urls {
            let asked = ask_roster(transport, url, ROSTER_TIMEOUT);
            if url == self.url || asked.await.is_ok_and(|it| it.member_id == only.id) {
                return Ok(());
            }
        }
        Err(self.says(&format!(
            "it does not answer at its listed peer URL {}; run `quoinctl member update {:x} \
             --peer-urls={}` against it",
            only.peer_urls.join(","),
            only.id,
            self.url
        )))
    }

    fn says(&self, reason: &str) -> String {
        format!("{} ({}): {reason}", self.member.name, self.url)
    }
}

fn admitted(reply: &Reply) -> Option<Enrolment> {
    match *reply {
        Reply::Member {
            cluster_id,
            origin,
            has_sender: true,
            ..
        } => Some(Enrolment {
            cluster_id,
            origin,
            founders: Vec::new(),
        }),
        _ => None,
    }
}

/// The cluster of the peers that have one. A fork keeps the cluster id, so that is no proof.
fn only_cluster(survey: &[Surveyed<'_>]) -> Result<Option<u64>, String> {
    let members = survey.iter().filter_map(|peer| match peer.reply {
        Reply::Member { cluster_id, .. } => {
            Some((cluster_id, peer.says(&format!("{cluster_id:x}"))))
        }
        _ => None,
    });
    let (ids, mut texts): (BTreeSet<_>, Vec<_>) = members.unzip();
    let split = survey.iter().find_map(|one| {
        let other = survey.iter().find(|other| one.refuses(other))?;
        let (one, other) = (&one.member.name, &other.member.name);
        Some(format!(
            "{one} has removed the leader of {other}, or has another history"
        ))
    });
    texts.extend(split.clone());
    match ids.len() {
        0 | 1 if split.is_none() => Ok(ids.first().copied()),
        _ => Err(format!(
            "the listed members belong to different clusters; stop those that do not belong: {}",
            texts.join("; ")
        )),
    }
}

/// A founder that lacked the others' archive would start them on an empty state.
fn settings_fingerprint(config: &ServerConfig) -> u64 {
    let members = config
        .initial_cluster
        .iter()
        .flat_map(InitialMember::peer_url_texts);
    let urls = Vec::from_iter(members.chain(super::sources::archive_urls(config)));
    config::member_id(&urls, &config.initial_cluster_token, None)
}

#[cfg(test)]
#[path = "applicant_tests.rs"]
mod tests;
