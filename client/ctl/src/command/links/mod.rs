//! endpoint links: round trips, sync times and priorities, and what is wrong with them.

#[cfg(test)]
mod tests;

use std::collections::HashSet;

use quoin_client::proto::quoinapipb::{LinksRequest, LinksResponse, PeerLink};
use quoin_client::{Client, Error};
use serde_json::{Value, json};
use tonic::Code;

use crate::connect;
use crate::failure::Failure;
use crate::flags::Flags;
use crate::link_findings::{Finding, findings, id, label, name, time};
use crate::output::{self, Printer};
use crate::targets::report_status;

const MEMBER_HEADER: &[&str] = &[
    "MEMBER",
    "ROLE",
    "PRIORITY",
    "DISK SYNC",
    "HEARTBEAT",
    "ELECTION TIMEOUT",
];

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let printer = connect::printer(flags)?;
    let is_json = printer.is_json()?;
    // A linearizable member list would fail when broken links leave the cluster without a leader.
    let linearizable = false;
    report_status(flags, linearizable, ask, |list| {
        // A member answers once for each of its client URLs.
        let mut seen = HashSet::new();
        let mut members: Vec<_> = list.into_iter().map(|(_, reply)| reply).collect();
        members.retain(|member| seen.insert(id(member)));
        members.sort_by_key(name);
        for member in &mut members {
            member.peers.sort_by_key(label);
        }
        match is_json {
            true => output::write_json(&to_json(&members)),
            false if members.is_empty() => Ok(()),
            false => output::write(to_text(printer, &members).as_bytes()),
        }
    })
    .await
}

async fn ask(member: Client) -> Result<LinksResponse, Error> {
    let mut reply = member.links(LinksRequest {}).await;
    if let Err(Error::Server(refusal)) = &mut reply
        && refusal.code == Code::Unimplemented
    {
        refusal.message = "this is an etcd or an older Quoin, which does not report links".into();
    }
    reply
}

fn role(member: &LinksResponse) -> &'static str {
    match (member.is_leader, member.is_learner) {
        (true, _) => "leader",
        (_, true) => "learner",
        _ => "follower",
    }
}

fn to_text(printer: Printer, members: &[LinksResponse]) -> String {
    let measured = |micros: Option<u64>| micros.map_or("-".to_owned(), time);
    let (mut rows, mut links) = (Vec::new(), Vec::new());
    for member in members {
        rows.push(vec![
            name(member),
            role(member).to_owned(),
            member.leader_priority.to_string(),
            measured(member.sync_micros),
            time(member.heartbeat_interval_micros),
            time(member.election_timeout_micros),
        ]);
        for peer in &member.peers {
            links.push(vec![
                name(member),
                label(peer),
                measured(peer.round_trip_micros),
            ]);
        }
    }
    let mut parts = vec![printer.rows(MEMBER_HEADER, &rows)];
    if !links.is_empty() {
        parts.push(printer.rows(&["FROM", "TO", "ROUND TRIP"], &links));
    }
    let found = findings(members);
    if found.is_empty() {
        parts.push("These members report no problems.\n".to_owned());
    }
    for Finding { problem, next, .. } in found {
        parts.push(format!("Problem: {problem}\nNext: {next}\n"));
    }
    parts.join("\n")
}

fn to_json(members: &[LinksResponse]) -> Value {
    let peer = |peer: &PeerLink| {
        json!({
            "id": peer.id,
            "name": peer.name,
            "is_learner": peer.is_learner,
            "round_trip_micros": peer.round_trip_micros,
            "error": peer.error,
            "dial_error": peer.dial_error,
            "is_replication_failing": peer.is_replication_failing,
        })
    };
    let member = |member: &LinksResponse| {
        json!({
            "id": id(member),
            "name": member.name,
            "role": role(member),
            "leader_priority": member.leader_priority,
            "sync_micros": member.sync_micros,
            "heartbeat_interval_micros": member.heartbeat_interval_micros,
            "election_timeout_micros": member.election_timeout_micros,
            "peers": member.peers.iter().map(peer).collect::<Value>(),
        })
    };
    let finding = |it: Finding| json!({ "kind": it.kind, "problem": it.problem, "next": it.next });
    json!({
        "members": members.iter().map(member).collect::<Value>(),
        "findings": findings(members).into_iter().map(finding).collect::<Value>(),
    })
}
