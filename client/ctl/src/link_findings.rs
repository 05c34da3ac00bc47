//! Derives problems and their remedies from the members' replies. Times are in microseconds.

use quoin_client::proto::quoinapipb::{LinksResponse, PeerLink};

use crate::output::plain;

/// A longer sync of the log is slow.
const SYNC_MAX: u64 = 10_000;
/// A smaller gain from moving the leader may be jitter.
const GAIN_MIN: u64 = 10_000;
/// The largest `--election-timeout` that a member accepts.
const ELECTION_TIMEOUT_MAX_MS: u64 = 50_000;

/// One problem. Its texts are escaped for a terminal.
#[derive(Debug)]
pub(crate) struct Finding {
    /// The stable name for scripts.
    pub(crate) kind: &'static str,
    pub(crate) problem: String,
    pub(crate) next: String,
}

/// The problems that `members` show, which may be only a part of their cluster.
pub(crate) fn findings(members: &[LinksResponse]) -> Vec<Finding> {
    let mut found = Vec::new();
    for member in members {
        found.extend(member.peers.iter().flat_map(|peer| link(member, peer)));
        found.extend(long_round_trip(member));
        found.extend(disk(member));
    }
    let leaders = members.iter().filter(|member| member.is_leader);
    found.extend(leaders.filter_map(|leader| far_leader(leader, members)));
    found.extend(zero_priorities(members));
    found
}

fn link(member: &LinksResponse, peer: &PeerLink) -> Vec<Finding> {
    let (from, to) = (name(member), label(peer));
    let check = format!("check the peer URL of {to} from {from}: DNS, firewall, certificates");
    if peer.round_trip_micros.is_none() && !peer.error.is_empty() {
        return vec![Finding {
            kind: "unreachable",
            problem: format!("{from} cannot reach {to}: {}", plain(peer.error.as_bytes())),
            next: format!("start {to} if it is down; otherwise {check}"),
        }];
    }
    let mut found = Vec::new();
    if !peer.error.is_empty() && peer.dial_error.is_empty() {
        let cause = plain(peer.error.as_bytes());
        found.push(Finding {
            kind: "no-reconnect",
            problem: format!("{from} could not connect to {to} again: {cause}"),
            next: format!("restart no member, and {check}"),
        });
    }
    if !peer.dial_error.is_empty() {
        let cause = plain(peer.dial_error.as_bytes());
        found.push(Finding {
            kind: "one-way",
            problem: format!("{from} cannot dial {to}, and relies on {to} dialling it: {cause}"),
            next: check,
        });
    }
    if peer.is_replication_failing {
        found.push(Finding {
            kind: "entries-lost",
            problem: format!("small messages pass between {from} and {to}, but large ones do not"),
            next: "check the MTU between them, for example with 'tracepath'".to_owned(),
        });
    }
    found
}

/// Reports only the member's longest link, which decides the timeout that it needs.
fn long_round_trip(member: &LinksResponse) -> Option<Finding> {
    let peer = member.peers.iter().max_by_key(|it| it.round_trip_micros)?;
    let (trip, timeout) = (peer.round_trip_micros?, member.election_timeout_micros);
    let relation = if trip > timeout { "above" } else { "near" };
    let advised_ms = (trip.div_ceil(1000) * 10).min(ELECTION_TIMEOUT_MAX_MS);
    (trip >= timeout / 2).then(|| Finding {
        kind: "long-round-trip",
        problem: format!(
            "the round trip from {} to {} takes {}, {relation} the election timeout of {}",
            name(member),
            label(peer),
            time(trip),
            time(timeout),
        ),
        next: format!("if that is usual, set --election-timeout={advised_ms} on all members"),
    })
}

fn disk(member: &LinksResponse) -> Option<Finding> {
    let sync = member.sync_micros.filter(|sync| *sync > SYNC_MAX)?;
    let (name, took) = (name(member), time(sync));
    Some(match sync >= member.election_timeout_micros {
        true => Finding {
            kind: "stalled-disk",
            problem: format!("the disk of {name} stalls: an access to the log has taken {took}"),
            next: "check the volume's I/O limits and the kernel's log".to_owned(),
        },
        false => Finding {
            kind: "slow-disk",
            problem: format!("the disk of {name} is slow: its latest sync took {took}"),
            next: "if that is usual, give the log a faster disk, or one of its own".to_owned(),
        },
    })
}

fn far_leader(leader: &LinksResponse, members: &[LinksResponse]) -> Option<Finding> {
    let current = quorum_round_trip(leader)?;
    let (shortest, best) = other_voters(leader)
        .filter_map(|peer| reply_of(peer, members))
        .filter(|it| it.leader_priority > 0)
        .filter_map(|it| Some((quorum_round_trip(it)?, it)))
        .min_by_key(|(trip, _)| *trip)?;
    let is_far = current / 2 >= shortest && current - shortest >= GAIN_MIN;
    // With a higher priority the hand-over needs no operator.
    let stays = best.leader_priority <= leader.leader_priority;
    let (leader, best) = (name(leader), name(best));
    (is_far && stays).then(|| Finding {
        kind: "far-leader",
        problem: format!(
            "the leader {leader} needs {} to reach a quorum; {best} would need {}",
            time(current),
            time(shortest),
        ),
        next: format!("give {best} the highest --leader-priority"),
    })
}

/// The round trip to the furthest voter of the member's nearest quorum.
fn quorum_round_trip(member: &LinksResponse) -> Option<u64> {
    let needed = other_voters(member).count().div_ceil(2);
    let trips = other_voters(member).filter_map(|peer| peer.round_trip_micros);
    let mut trips: Vec<_> = trips.collect();
    trips.sort_unstable();
    trips.get(needed.checked_sub(1)?).copied()
}

fn zero_priorities(members: &[LinksResponse]) -> Option<Finding> {
    let is_zero = |member: &LinksResponse| member.leader_priority == 0;
    let voter = members.iter().find(|it| !it.is_learner && is_zero(it))?;
    let are_zero = other_voters(voter).all(|peer| reply_of(peer, members).is_some_and(is_zero));
    are_zero.then(|| Finding {
        kind: "zero-priorities",
        problem: "every voter has priority 0, so a leader has none to hand over to".to_owned(),
        next: "raise --leader-priority on the members that should lead".to_owned(),
    })
}

fn other_voters(member: &LinksResponse) -> impl Iterator<Item = &PeerLink> {
    member.peers.iter().filter(|peer| !peer.is_learner)
}

fn reply_of<'a>(peer: &PeerLink, members: &'a [LinksResponse]) -> Option<&'a LinksResponse> {
    members.iter().find(|member| id(member) == peer.id)
}

pub(crate) fn id(member: &LinksResponse) -> u64 {
    member.header.unwrap_or_default().member_id
}

pub(crate) fn name(member: &LinksResponse) -> String {
    plain(member.name.as_bytes())
}

/// The peer's name, or its id if it has never started.
pub(crate) fn label(peer: &PeerLink) -> String {
    match peer.name.as_str() {
        "" => format!("{:x}", peer.id),
        name => plain(name.as_bytes()),
    }
}

pub(crate) fn time(micros: u64) -> String {
    match micros {
        ..100_000 => format!("{:.1} ms", micros as f64 / 1000.0),
        _ => format!("{} ms", micros / 1000),
    }
}
