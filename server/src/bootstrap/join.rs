//! Joining a running cluster: who its members are, and which of them is this one.
//!
//! The peers of `--initial-cluster` are asked in turn until the answer of one has
//! this member in it: a peer that is behind may not have heard of it yet. Members
//! are matched by the addresses of their peer URLs, names do not count; the ids are the
//! cluster's.
//! Rules and texts about them are etcd's. Source: etcd 3.7.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use quoin_base::{
    config::{InitialMember, ServerConfig, Url},
    hosts::Hosts,
};
use quoin_offline::identity_error::JoinError;
use quoin_raft::transport::Transport;
use quoin_raft::{Roster, RosterError};

use crate::peer::is_etcd;

/// How long one peer may take to answer. Source: etcd 3.7.
const ASK_MAX: Duration = Duration::from_secs(10);

/// What a new member learns from its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Joined {
    pub(super) cluster_id: u64,
    pub(super) member_id: u64,
    /// Fingerprint of the cluster's origin; 0 if the peer does not know it.
    pub(super) origin: u64,
}

/// Asks the peers of `config` for the cluster and this member's place in it.
///
/// # Errors
/// See [`JoinError`].
pub(super) async fn join(
    config: &ServerConfig,
    transport: &dyn Transport,
    hosts: &mut Hosts,
) -> Result<Joined, JoinError> {
    loop {
        match ask_peers(config, transport, hosts).await {
            Err(error @ JoinError::Mismatch { .. }) => {
                tokio::time::sleep(hosts.retry_after().ok_or(error)?).await;
            }
            decided => return decided,
        }
    }
}

async fn ask_peers(
    config: &ServerConfig,
    transport: &dyn Transport,
    hosts: &mut Hosts,
) -> Result<Joined, JoinError> {
    let own: BTreeSet<&str> = config
        .advertise_peer_urls
        .iter()
        .map(|url| url.as_str())
        .collect();
    let urls = config.other_peer_urls();
    let urls: Vec<&str> = urls
        .iter()
        .map(String::as_str)
        .filter(|url| !own.contains(url))
        .collect();
    let mut answers = Vec::new();
    for url in &urls {
        answers.push((*url, quoin_raft::ask_roster(transport, url, ASK_MAX).await));
        if let Some(decided) = decide(config, &answers, hosts) {
            return decided;
        }
    }
    if answers.iter().all(|(_, answer)| answer.is_err()) {
        let found = join_all(urls.iter().map(|url| is_etcd(transport, url))).await;
        if let Some((url, _)) = urls.iter().zip(found).find(|(_, is_etcd)| *is_etcd) {
            let url = (*url).to_owned();
            return Err(JoinError::Etcd { url });
        }
    }
    Err(refusal(config, &answers, hosts))
}

type Answer<'a> = (&'a str, Result<Roster, RosterError>);

/// What the answers so far decide, if they do.
fn decide(
    config: &ServerConfig,
    answers: &[Answer<'_>],
    hosts: &mut Hosts,
) -> Option<Result<Joined, JoinError>> {
    let mut told = answers
        .iter()
        .filter_map(|(url, answer)| Some((url, answer.as_ref().ok()?)));
    let (one, first) = told.next()?;
    let (last, roster) = answers
        .last()
        .and_then(|(url, answer)| Some((url, answer.as_ref().ok()?)))?;
    if roster.cluster_id != first.cluster_id {
        return Some(Err(JoinError::DifferentClusters {
            one: (*one).to_owned(),
            first: first.cluster_id,
            other: (*last).to_owned(),
            second: roster.cluster_id,
        }));
    }
    place(config, roster, hosts).ok().map(Ok)
}

/// Why none of the answers was of use.
fn refusal(config: &ServerConfig, answers: &[Answer<'_>], hosts: &mut Hosts) -> JoinError {
    let mut told = answers
        .iter()
        .filter_map(|(_, answer)| answer.as_ref().ok());
    // The longest list is the newest.
    let newest = told.clone().max_by_key(|roster| roster.members.len());
    if let Some(Err(error)) = newest.map(|roster| place(config, roster, hosts)) {
        return error;
    }
    debug_assert!(
        told.next().is_none(),
        "an answer that places this member decides"
    );
    match answers.last() {
        Some((url, Err(error))) => JoinError::NoPeer {
            reason: format!("{url}: {error}"),
        },
        _ => JoinError::Alone,
    }
}

/// Finds this member by its peer URLs; all others have to match too.
fn place(config: &ServerConfig, roster: &Roster, hosts: &mut Hosts) -> Result<Joined, JoinError> {
    let mismatch = |problem: String| JoinError::Mismatch {
        roster: describe(roster),
        problem,
        cluster: roster.cluster_id,
    };
    if roster.members.len() != config.initial_cluster.len() {
        return Err(mismatch(format!(
            "member count is unequal: {} in --initial-cluster, {} in the cluster",
            config.initial_cluster.len(),
            roster.members.len()
        )));
    }
    let mut own = None;
    let mut unmatched: Vec<&quoin_raft::Member> = roster.members.iter().collect();
    // Equal texts are paired first: they need no lookup, and leave fewer candidates.
    let (literal, others): (Vec<_>, Vec<_>) = config
        .initial_cluster
        .iter()
        .partition(|member| unmatched.iter().any(|known| is_literal(member, known)));
    for member in literal.into_iter().chain(others) {
        let known = take_match(member, &mut unmatched, hosts).map_err(|problem| {
            let urls = member.peer_url_texts().join(",");
            mismatch(format!("PeerURLs: {problem} for {}={urls}", member.name))
        })?;
        if member.name == config.name {
            own = Some(known);
        }
    }
    let own = own.ok_or_else(|| mismatch("this member is not in it".to_owned()))?;
    let member_id = own.id;
    if !own.name.is_empty() {
        return Err(JoinError::Bootstrapped { member_id });
    }
    Ok(Joined {
        cluster_id: roster.cluster_id,
        member_id,
        origin: roster.origin,
    })
}

/// Takes the one member with the peer URLs of `member` out of `unmatched`.
fn take_match<'a>(
    member: &InitialMember,
    unmatched: &mut Vec<&'a quoin_raft::Member>,
    hosts: &mut Hosts,
) -> Result<&'a quoin_raft::Member, &'static str> {
    if let Some(position) = unmatched.iter().position(|known| is_literal(member, known)) {
        return Ok(unmatched.remove(position));
    }
    let mut same = unmatched.extract_if(.., |known| {
        Url::same_lists(&member.peer_urls, &known.peer_urls, hosts)
    });
    match (same.next(), same.next()) {
        (Some(known), None) => Ok(known),
        // A guess could give this member the id of another one.
        (Some(_), Some(_)) => Err("more than one match found"),
        (None, _) => Err("no match found"),
    }
}

fn is_literal(member: &InitialMember, known: &quoin_raft::Member) -> bool {
    let mut urls = known.peer_urls.clone();
    urls.sort_unstable();
    urls == member.peer_url_texts()
}

/// The members in one line.
fn describe(roster: &Roster) -> String {
    let members = roster.members.iter().map(|member| {
        let name = if member.name.is_empty() {
            "unstarted"
        } else {
            &member.name
        };
        format!("{:x} ({name}) {}", member.id, member.peer_urls.join(","))
    });
    let members = members.collect::<Vec<_>>().join("; ");
    let removed = roster.removed.iter().map(|id| format!("{id:x}"));
    let removed = removed.collect::<Vec<_>>().join(" ");
    format!(
        "{{ClusterID:{:x} Members:[{members}] RemovedMemberIDs:[{removed}]}}",
        roster.cluster_id
    )
}

#[cfg(test)]
#[path = "join_tests.rs"]
mod tests;
