//! Asks the endpoints, and then the other members that they list. Only one call needs a quorum.

use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::future::join_all;
use quoin_client::proto::etcdserverpb::{self as pb, MemberListRequest, StatusResponse};
use quoin_client::proto::quoinapipb::{LinksRequest, LinksResponse};
use quoin_client::{Client, Error, ServerErrorKind};

use super::metrics::Metrics;
use crate::failure::describe;
use crate::output::plain;

#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The listed members by name, and then the endpoints that lead to none of them.
    pub(super) members: Vec<Member>,
    /// Seconds since 1970.
    pub(super) time: f64,
}

#[derive(Debug, Default)]
pub(super) struct Member {
    pub(super) endpoint: String,
    pub(super) listed: Option<pb::Member>,
    pub(super) answer: Option<Answer>,
    /// The reason for a missing answer, status or quorum.
    pub(super) error: String,
}

/// What a member has said of itself. A part is missing if it was refused.
#[derive(Debug, Default)]
pub(super) struct Answer {
    pub(super) status: Option<StatusResponse>,
    pub(super) quoin_version: Option<String>,
    pub(super) links: Option<LinksResponse>,
    pub(super) metrics: Metrics,
    pub(super) members: Vec<pb::Member>,
    /// It has served a linearizable read.
    pub(super) has_quorum: bool,
}

impl Survey {
    pub(super) async fn take(client: &Client) -> Self {
        let mut given = join_all(client.endpoints().map(|it| ask(client, it, None))).await;
        let answers = given.iter().filter_map(|it| it.answer.as_ref());
        let freshest = answers.max_by_key(|it| (!it.members.is_empty(), it.freshness()));
        let cluster_id = freshest.and_then(Answer::cluster_id);
        let mut list = freshest.map(|it| it.members.clone()).unwrap_or_default();
        list.sort_by(|one, other| one.name.cmp(&other.name));
        let asked = list.into_iter().map(|listed| {
            let is_its = |it: &mut Member| match &it.answer {
                Some(answer) => answer.is_of(cluster_id, listed.id),
                None => listed
                    .client_urls
                    .iter()
                    .any(|url| address(url) == address(&it.endpoint)),
            };
            let tried = Vec::from_iter(given.extract_if(.., is_its));
            find(client, cluster_id, listed, tried)
        });
        let mut members = join_all(asked).await;
        members.extend(given);
        let time = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs_f64();
        Self { members, time }
    }

    pub(super) fn answers(&self) -> impl Iterator<Item = &Answer> {
        self.members.iter().filter_map(|it| it.answer.as_ref())
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.answers().any(|it| it.has_quorum)
    }

    /// The member that knows best what concerns the whole cluster.
    pub(super) fn freshest(&self) -> Option<&Answer> {
        self.answers().max_by_key(|it| it.freshness())
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> {
        let is_voter = |it: &&Member| it.listed.as_ref().is_some_and(|it| !it.is_learner);
        self.members.iter().filter(is_voter)
    }

    /// The voters that may still fail. One that could not be asked counts as failed.
    pub(super) fn tolerance(&self) -> usize {
        let serving_count = self.voters().filter(|it| it.serves()).count();
        serving_count.saturating_sub(self.voters().count() / 2 + 1)
    }
}

impl Member {
    pub(super) fn id(&self) -> Option<u64> {
        let listed = self.listed.as_ref().map(|it| it.id);
        listed.or_else(|| self.answer.as_ref()?.id())
    }

    /// Escaped for a terminal.
    pub(super) fn name(&self) -> String {
        match &self.listed {
            Some(listed) if listed.name.is_empty() => format!("{:x}", listed.id),
            Some(listed) => plain(listed.name.as_bytes()),
            None => plain(self.endpoint.as_bytes()),
        }
    }

    pub(super) fn serves(&self) -> bool {
        self.answer
            .as_ref()
            .is_some_and(|it| it.has_quorum && !it.is_quarantined())
    }
}

impl Answer {
    pub(super) fn cluster_id(&self) -> Option<u64> {
        Some(self.status.as_ref()?.header?.cluster_id)
    }

    pub(super) fn has_leader(&self) -> bool {
        match &self.status {
            Some(status) => status.leader != 0,
            None => self.metrics.is_set("etcd_server_has_leader"),
        }
    }

    pub(super) fn is_leader(&self) -> bool {
        match &self.status {
            Some(status) => Some(status.leader) == self.id(),
            None => self.metrics.is_set("etcd_server_is_leader"),
        }
    }

    pub(super) fn is_learner(&self) -> bool {
        match &self.status {
            Some(status) => status.is_learner,
            None => self.metrics.is_set("etcd_server_is_learner"),
        }
    }

    pub(super) fn is_quarantined(&self) -> bool {
        self.metrics.is_set("quoin_state_digest_quarantined")
    }

    fn id(&self) -> Option<u64> {
        let header = self.status.as_ref().and_then(|it| it.header);
        header
            .map(|it| it.member_id)
            .or_else(|| self.metrics.member_id())
    }

    fn is_of(&self, cluster_id: Option<u64>, id: u64) -> bool {
        self.id() == Some(id) && self.cluster_id().is_none_or(|it| Some(it) == cluster_id)
    }

    fn freshness(&self) -> impl Ord + use<> {
        let applied = self.status.as_ref().map(|it| it.raft_applied_index);
        (self.has_quorum, self.is_leader(), applied)
    }
}

/// An endpoint may lack the scheme of the URL that it stands for.
fn address(url: &str) -> &str {
    url.split_once("://")
        .map_or(url, |(_, rest)| rest)
        .trim_end_matches('/')
}

/// Asks a listed member at its own URLs, unless one of the endpoints has led to it.
async fn find(
    client: &Client,
    cluster_id: Option<u64>,
    listed: pb::Member,
    mut tried: Vec<Member>,
) -> Member {
    if tried.iter().all(|it| it.answer.is_none()) {
        let is_new = |url: &&String| tried.iter().all(|it| address(&it.endpoint) != address(url));
        let urls = listed.client_urls.iter().filter(is_new);
        let asked = join_all(urls.map(|url| ask(client, url, cluster_id))).await;
        tried.extend(asked);
    }
    for member in &mut tried {
        if member
            .answer
            .take_if(|it| !it.is_of(cluster_id, listed.id))
            .is_some()
        {
            member.error = "another member answers at its client URL".to_owned();
        }
    }
    let best = tried.into_iter().max_by_key(|it| it.answer.is_some());
    let unstarted = || Member {
        error: "it has published no client URL, so it has never served".to_owned(),
        ..Member::default()
    };
    Member {
        listed: Some(listed),
        ..best.unwrap_or_else(unstarted)
    }
}

/// `advertised_by` is the cluster from whose member list `endpoint` comes.
async fn ask(cluster: &Client, endpoint: &str, advertised_by: Option<u64>) -> Member {
    let mut member = Member {
        endpoint: endpoint.to_owned(),
        ..Member::default()
    };
    let asked = async {
        let client = match advertised_by {
            Some(cluster_id) => cluster.with_advertised(endpoint, cluster_id).await?,
            None => cluster.with_endpoints([endpoint])?,
        };
        question(&client, &mut member.answer).await
    };
    if let Err(error) = asked.await {
        member.error = match error {
            Error::Timeout { .. } => error.to_string(),
            _ => describe(&error),
        };
    }
    member
}

/// Leaves `answer` empty only if the member says nothing.
async fn question(client: &Client, answer: &mut Option<Answer>) -> Result<(), Error> {
    let (status, version, links, metrics, list) = tokio::join!(
        client.status(pb::StatusRequest {}),
        client.quoin_version(),
        client.links(LinksRequest {}),
        client.metrics(),
        list_members(client),
    );
    if metrics.is_err() && !matches!(status, Ok(_) | Err(Error::Server(_))) {
        return status.map(drop);
    }
    let answer = answer.insert(Answer {
        status: status.as_ref().ok().cloned(),
        quoin_version: version.ok().flatten(),
        links: links.ok(),
        metrics: Metrics(metrics.unwrap_or_default()),
        members: list,
        has_quorum: false,
    });
    status?;
    if answer.has_leader() && !answer.is_learner() {
        match client
            .get("health")
            .await
            .map_err(|it| (it.server_kind(), it))
        {
            // Both refusals come after the read barrier.
            Ok(_)
            | Err((Some(ServerErrorKind::PermissionDenied | ServerErrorKind::Standby), _)) => {}
            // A move refuses reads of keys, also with a quorum.
            Err((Some(ServerErrorKind::Moving), _)) => {
                client
                    .member_list(MemberListRequest { linearizable: true })
                    .await?;
            }
            Err((_, error)) => return Err(error),
        }
        answer.has_quorum = true;
    }
    Ok(())
}

async fn list_members(client: &Client) -> Vec<pb::Member> {
    let reply = client
        .member_list(MemberListRequest {
            linearizable: false,
        })
        .await;
    reply.map(|it| it.members).unwrap_or_default()
}
