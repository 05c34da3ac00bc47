//! Asks the endpoints, and then the other members that they list. Only one call needs a quorum.

use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::future::join_all;
use quoin_client::proto::etcdserverpb::{self as pb, MemberListRequest};
use quoin_client::proto::quoinapipb::LinksRequest;
use quoin_client::{Client, Error, ServerErrorKind};

use super::metrics::Metrics;
use super::survey::{Answer, Member, Survey};
use crate::diagnosis::http_get;

/// Connections to a URL that leads to a random member. One of five is then missed once in 1,000.
const DIALS_MAX: usize = 32;
/// Connections to a single endpoint that is a name. One member of three is missed once in 100.
const NAME_DIALS: usize = 12;
const ETCD_METRICS_BYTES_MAX: u64 = 4 << 20;

pub(super) async fn survey(client: &Client) -> Survey {
    let first = survey_once(client).await;
    // Members also disagree for a moment during an election or a change of the members.
    if first.is_split {
        survey_once(client).await
    } else {
        first
    }
}

async fn survey_once(client: &Client) -> Survey {
    let given = join_all(client.endpoints().map(|it| ask_behind(client, it))).await;
    let mut given = Vec::from_iter(given.into_iter().flatten());
    let reference = reference(&given);
    let cluster_id = reference.and_then(Answer::cluster_id);
    let mut list = reference.map(|it| it.members.clone()).unwrap_or_default();
    list.sort_by(|one, other| one.name.cmp(&other.name));
    let asked = list.iter().map(|listed| {
        let tried = given.extract_if(.., |it| leads_to(it, cluster_id, listed));
        find(client, cluster_id, listed, tried.collect())
    });
    let found = join_all(asked).await;
    let answers = found
        .iter()
        .flatten()
        .chain(&given)
        .flat_map(|it| &it.answer);
    let is_split = disagree(answers.filter(|it| it.cluster_id() == cluster_id));
    given.sort_by_key(|it| (it.endpoint.clone(), it.id()));
    given.dedup_by_key(|it| (it.endpoint.clone(), it.id()));
    let members = list.into_iter().zip(found).map(|(listed, tried)| Member {
        listed: Some(listed),
        ..tried
            .into_iter()
            .max_by_key(|it| it.answer.is_some())
            .unwrap_or_default()
    });
    Survey {
        members: members.chain(given).collect(),
        is_split,
        time: SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs_f64(),
    }
}

/// A name may lead to members that do not list each other.
async fn ask_behind(client: &Client, endpoint: &str) -> Vec<Member> {
    let is_name = address(endpoint).parse::<std::net::SocketAddr>().is_err();
    let count = if is_name && client.endpoints().count() == 1 {
        NAME_DIALS
    } else {
        1
    };
    let mut asked = join_all((0..count).map(|_| ask(client, endpoint, None))).await;
    if asked.iter().any(|it| it.answer.is_some()) {
        asked.retain(|it| it.answer.is_some());
    }
    asked
}

/// The freshest answer of the cluster to which most endpoints belong, or else the first one.
pub(super) fn reference(given: &[Member]) -> Option<&Answer> {
    let listing = given
        .iter()
        .flat_map(|it| &it.answer)
        .filter(|it| !it.members.is_empty());
    let endpoints_count = |answer: &&Answer| {
        let is_its = |it: &&Member| {
            answer
                .members
                .iter()
                .any(|listed| leads_to(it, answer.cluster_id(), listed))
        };
        given.iter().filter(is_its).count()
    };
    let cluster_id = listing
        .clone()
        .rev()
        .max_by_key(endpoints_count)?
        .cluster_id();
    listing
        .filter(|it| it.cluster_id() == cluster_id)
        .max_by_key(|it| it.freshness())
}

/// Whether those that have a quorum cannot all have the same one.
pub(super) fn disagree<'a>(answers: impl Iterator<Item = &'a Answer>) -> bool {
    let serving = Vec::from_iter(answers.filter(|it| it.has_quorum && !it.members.is_empty()));
    let have_two_leaders = |one: &Answer, other: &Answer| {
        let both = one.status.as_ref().zip(other.status.as_ref());
        let share_term = both.is_some_and(|it| it.0.raft_term == it.1.raft_term);
        share_term && both.is_some_and(|it| it.0.leader != it.1.leader)
    };
    let ids = |it: &Answer| Vec::from_iter(it.members.iter().map(|it| it.id));
    let are_twins = |one: &Answer, other: &Answer| {
        let [start, other_start] =
            [one, other].map(|it| it.metrics.value("process_start_time_seconds"));
        one.id() == other.id()
            && (one.members != other.members
                || start.zip(other_start).is_some_and(|it| it.0 != it.1))
    };
    serving.iter().any(|one| {
        serving.iter().any(|other| {
            have_two_leaders(one, other) || ids(one) != ids(other) || are_twins(one, other)
        })
    })
}

fn leads_to(asked: &Member, cluster_id: Option<u64>, listed: &pb::Member) -> bool {
    match asked.answer.as_ref().filter(|it| it.id().is_some()) {
        Some(answer) => answer.is_of(cluster_id, listed.id),
        None => listed
            .client_urls
            .iter()
            .any(|url| address(url) == address(&asked.endpoint)),
    }
}

/// An endpoint may lack the scheme of the URL that it stands for.
fn address(url: &str) -> &str {
    url.split_once("://")
        .map_or(url, |(_, rest)| rest)
        .trim_end_matches('/')
}

/// Adds the answers at a listed member's own URLs, unless an endpoint has led to it.
async fn find(
    client: &Client,
    cluster_id: Option<u64>,
    listed: &pb::Member,
    mut tried: Vec<Member>,
) -> Vec<Member> {
    let ask_for_it = async |url: &String| {
        let began = std::time::Instant::now();
        let is_in_time = |_: &usize| Some(began.elapsed()) < client.config().request_timeout;
        for _ in (0..DIALS_MAX).take_while(is_in_time) {
            let asked = ask(client, url, cluster_id).await;
            if leads_to(&asked, cluster_id, listed) {
                return asked;
            }
        }
        Member {
            endpoint: url.clone(),
            ..Member::default()
        }
    };
    if tried.iter().all(|it| it.answer.is_none()) {
        let is_new = |url: &&String| tried.iter().all(|it| address(&it.endpoint) != address(url));
        let asked = join_all(listed.client_urls.iter().filter(is_new).map(&ask_for_it)).await;
        tried.extend(asked);
    }
    tried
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
    member.error = asked.await.err();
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
    // etcd's grpc-proxy lists only itself.
    if answer.members.iter().all(|it| Some(it.id) != answer.id()) {
        answer.members.clear();
    }
    status?;
    add_quota_of_etcd(client, answer).await;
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

/// Before 3.6, etcd has its quota only in its metrics, which it serves in plain text by HTTP/1.
async fn add_quota_of_etcd(client: &Client, answer: &mut Answer) -> Option<()> {
    let status = answer.status.as_mut().filter(|it| it.db_size_quota == 0)?;
    if answer.metrics.0.is_empty() {
        let page = http_get(
            client.endpoints().next()?,
            "/metrics",
            ETCD_METRICS_BYTES_MAX,
        );
        let page = tokio::time::timeout(client.config().dial_timeout, page).await;
        answer.metrics = Metrics(page.ok()?.ok()?);
    }
    status.db_size_quota = answer.metrics.value("etcd_server_quota_backend_bytes")? as i64;
    Some(())
}
