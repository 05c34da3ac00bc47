//! Asks the endpoints, and then the other members that they list.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::join_all;
use quoin_client::proto::etcdserverpb::{self as pb, MemberListRequest};
use quoin_client::proto::quoinapipb::{LinksRequest, MovePhase};
use quoin_client::{Client, Error, ServerErrorKind};

use super::problems::move_phase;
use super::survey::{Answer, Member, Survey};
use crate::metrics::Metrics;
use crate::output::plain;

/// Connections to a URL that leads to a random member. One of five is then missed once in 1,000.
const DIALS_MAX: usize = 32;
/// Connections to what may be a load balancer. One member of three is missed once in 100.
const BALANCER_DIALS: usize = 12;
/// A quarantined member refuses every read, which the client would repeat until its timeout.
const REFUSAL_WAIT: Duration = Duration::from_secs(1);

pub(super) async fn survey(client: &Client) -> Survey {
    let first = survey_once(client).await;
    // Members also disagree for a moment during an election or a change of the members.
    if first.is_split() || first.has_quorum() && first.answers().any(|it| !it.has_leader()) {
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
    let is_own = |it: &&Member| it.answer.iter().any(|it| it.cluster_id() == cluster_id);
    let own = found.iter().flatten().chain(&given).filter(is_own);
    let is_split = disagree(own.clone().flat_map(|it| &it.answer));
    let mut sides = Vec::from_iter(own.filter(|_| is_split).filter_map(side));
    sides.sort();
    sides.dedup();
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
        sides,
        time: SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs_f64(),
        ..Survey::default()
    }
}

/// What tells one side of a split from the other.
fn side(member: &Member) -> Option<String> {
    let answer = member.answer.as_ref().filter(|it| it.has_quorum)?;
    let (status, id) = (answer.status.as_ref()?, answer.id()?);
    let names = Vec::from_iter(answer.members.iter().map(|it| it.name.as_str())).join(", ");
    let (leader, term, revision) = (status.leader, status.raft_term, status.header?.revision);
    let own = answer.members.iter().find(|it| it.id == id)?;
    let urls = own.client_urls.join(",");
    let line = format!(
        "Leader {leader:x} of {names} in term {term}: {urls} on {} has revision {revision}.",
        own.peer_urls
            .iter()
            .map(|it| host(it))
            .collect::<Vec<_>>()
            .join(",")
    );
    Some(plain(line.as_bytes()))
}

/// A name or a load balancer may lead to members that do not list each other.
async fn ask_behind(client: &Client, endpoint: &str) -> Vec<Member> {
    let first = ask(client, endpoint, None).await;
    let is_lone_name =
        client.endpoints().count() == 1 && address(endpoint).parse::<SocketAddr>().is_err();
    // A member may advertise the balancer's address, but not as that of its peer port.
    let is_direct = first.answer.iter().all(|answer| {
        let own = answer.members.iter().find(|it| Some(it.id) == answer.id());
        own.is_some_and(|own| {
            own.client_urls
                .iter()
                .any(|it| address(it) == address(endpoint))
                && own.peer_urls.iter().any(|it| host(it) == host(endpoint))
        })
    });
    if is_direct && !is_lone_name {
        return vec![first];
    }
    let mut asked = join_all((1..BALANCER_DIALS).map(|_| ask(client, endpoint, None))).await;
    asked.push(first);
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
        let endpoints: HashSet<_> = given.iter().filter(is_its).map(|it| &it.endpoint).collect();
        endpoints.len()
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

fn host(url: &str) -> &str {
    address(url).rsplit_once(':').map_or(url, |(host, _)| host)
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
        client.status_and_space(),
        client.quoin_version(),
        client.links(LinksRequest {}),
        client.metrics(),
        list_members(client),
    );
    if metrics.is_err() && !matches!(status, Ok(_) | Err(Error::Server(_))) {
        return status.map(drop);
    }
    let (told, pairs) = status.as_ref().ok().cloned().unzip();
    let answer = answer.insert(Answer {
        status: told,
        status_metrics: Metrics::of_status(&pairs.flatten().unwrap_or_default()),
        quoin_version: version.ok().flatten(),
        links: links.ok(),
        metrics: Metrics(metrics.unwrap_or_default()),
        members: list,
        has_quorum: false,
        client: Some(client.clone()),
    });
    // etcd's grpc-proxy lists only itself.
    if answer.members.iter().all(|it| Some(it.id) != answer.id()) {
        answer.members.clear();
    }
    status?;
    if answer.has_leader() && !answer.is_learner() {
        match answer.is_quarantined() {
            true => read(&client.with_timeout(REFUSAL_WAIT), &answer.metrics).await?,
            false => read(client, &answer.metrics).await?,
        }
        answer.has_quorum = true;
    }
    Ok(())
}

/// Passes the read barrier.
async fn read(client: &Client, metrics: &Metrics) -> Result<(), Error> {
    // A move holds or refuses reads of keys, also with a quorum.
    if !matches!(
        move_phase(metrics),
        Some(MovePhase::Cutting | MovePhase::Fenced | MovePhase::Deposed)
    ) {
        match client
            .get("health")
            .await
            .map_err(|it| (it.server_kind(), it))
        {
            // Both refusals come after the read barrier.
            Ok(_)
            | Err((Some(ServerErrorKind::PermissionDenied | ServerErrorKind::Standby), _)) => {
                return Ok(());
            }
            // A follower of etcd is meant to serve etcd's clients.
            Err((Some(ServerErrorKind::Moving), _))
                if move_phase(metrics) != Some(MovePhase::Following) => {}
            Err((_, error)) => return Err(error),
        }
    }
    let request = MemberListRequest { linearizable: true };
    client.member_list(request).await.map(drop)
}

/// Seconds pass while a silent member is waited for, in which the others may lose their quorum.
pub(super) async fn confirm_quorum(survey: &mut Survey) {
    if survey.members.iter().all(|it| it.error.is_none()) {
        return;
    }
    let confirm = async |member: &mut Member| {
        let answer = member.answer.as_mut().filter(|it| it.has_quorum)?;
        member.error = Some(read(answer.client.as_ref()?, &answer.metrics).await.err()?);
        answer.has_quorum = false;
        Some(())
    };
    join_all(survey.members.iter_mut().map(confirm)).await;
}

async fn list_members(client: &Client) -> Vec<pb::Member> {
    let reply = client
        .member_list(MemberListRequest {
            linearizable: false,
        })
        .await;
    reply.map(|it| it.members).unwrap_or_default()
}
