//! The findings and the text for given replies.

use quoin_client::proto::etcdserverpb::ResponseHeader;

use super::*;
use crate::output::Format;

/// Healthy voters on a line, at these distances in milliseconds of round trip. `m0` leads.
fn cluster(places: &[u64]) -> Vec<LinksResponse> {
    let all = || (0..).zip(places.iter().copied());
    let member = |(member_id, here): (u64, u64)| {
        let peer = |(id, there)| PeerLink {
            id,
            name: format!("m{id}"),
            round_trip_micros: Some(here.abs_diff(there) * 1000),
            ..PeerLink::default()
        };
        LinksResponse {
            header: Some(ResponseHeader {
                member_id,
                ..ResponseHeader::default()
            }),
            name: format!("m{member_id}"),
            is_leader: member_id == 0,
            is_learner: false,
            leader_priority: 1,
            heartbeat_interval_micros: 100_000,
            election_timeout_micros: 1_000_000,
            sync_micros: Some(2000),
            peers: all().filter(|it| it.0 != member_id).map(peer).collect(),
        }
    };
    all().map(member).collect()
}

fn kinds(members: &[LinksResponse]) -> String {
    let kinds: Vec<_> = findings(members).iter().map(|it| it.kind).collect();
    kinds.join(" ")
}

fn text(members: &[LinksResponse]) -> String {
    let printer = Printer {
        format: Format::Simple,
        hex: false,
        value_only: false,
    };
    to_text(printer, members)
}

#[test]
fn an_unmeasured_link_is_no_problem_and_an_unreachable_one_is_one() {
    let mut members = cluster(&[0, 1, 2]);
    members[0].peers[0].round_trip_micros = None;
    assert_eq!(kinds(&members), "");
    members[0].peers[0].dial_error = "no such host".into();
    members[0].peers[0].is_replication_failing = true;
    assert_eq!(kinds(&members), "one-way entries-lost");
    members[0].peers[0].error = "refused".into();
    assert_eq!(kinds(&members), "unreachable");
}

#[test]
fn a_round_trip_is_long_from_half_the_election_timeout() {
    assert_eq!(kinds(&cluster(&[0, 499])), "");
    for (trip, relation, advised) in [(500, "near", "=5000 "), (9000, "above", "=50000 ")] {
        let found = &findings(&cluster(&[0, 1, trip]))[0];
        assert!(found.problem.contains(relation), "{found:?}");
        assert!(found.next.contains(advised), "{found:?}");
    }
}

#[test]
fn a_disk_is_slow_and_then_stalled() {
    let mut members = cluster(&[0]);
    for (sync, kind) in [
        (10_000, ""),
        (10_001, "slow-disk"),
        (1_000_000, "stalled-disk"),
    ] {
        members[0].sync_micros = Some(sync);
        assert_eq!(kinds(&members), kind);
    }
}

#[test]
fn a_leader_is_far_if_an_eligible_voter_is_much_nearer_to_a_quorum() {
    for near in [&[0, 2, 60][..], &[0, 8, 9], &[0, 60, 100], &[0, 1, 60, 61]] {
        assert_eq!(kinds(&cluster(near)), "", "{near:?}");
    }
    let mut members = cluster(&[0, 1, 60, 61, 62]);
    assert!(findings(&members)[0].next.starts_with("give m3 "));
    members[3].leader_priority = 0;
    assert!(findings(&members)[0].next.starts_with("give m2 "));
    members[2].leader_priority = 2;
    assert_eq!(kinds(&members), "");
}

#[test]
fn zero_priorities_need_the_replies_of_all_voters_and_of_no_learner() {
    let mut members = cluster(&[0, 1, 2]);
    members[0].leader_priority = 0;
    members[1].leader_priority = 0;
    assert_eq!(kinds(&members), "");
    assert_eq!(kinds(&members[..2]), "");
    members[0].peers[1].is_learner = true;
    assert_eq!(kinds(&members[..2]), "zero-priorities");
}

#[test]
fn names_and_errors_are_escaped() {
    let (mut members, clear) = (cluster(&[0, 1, 2]), "\x1b[2J");
    members[0].name = clear.into();
    members[0].peers[0].name = clear.into();
    members[0].peers[0].dial_error = clear.into();
    members[0].peers[1].error = clear.into();
    members[0].peers[1].round_trip_micros = None;
    assert_eq!(kinds(&members), "one-way unreachable");
    assert!(!text(&members).contains('\x1b'));
}

#[test]
fn the_manual_shows_the_current_output() {
    let text = text(&cluster(&[0, 60, 62]));
    let manual = include_str!("../../../../../docs/cli.md");
    assert!(manual.contains(&text), "{text}");
}
