//! The findings for made-up answers. tests/cluster/status_cli.rs has real ones.

use quoin_client::proto::etcdserverpb::{self as pb, StatusResponse};
use quoin_client::proto::quoinapipb::PeerLink;

use super::survey::{Answer, Member, Survey};
use super::{disks, inquiry, pages, problems, space};
use crate::metrics::Metrics;

fn serving(metrics: &str) -> Member {
    Member {
        listed: Some(pb::Member::default()),
        answer: Some(Answer {
            status: Some(StatusResponse {
                leader: 1,
                db_size_quota: 1,
                header: Some(pb::ResponseHeader::default()),
                ..StatusResponse::default()
            }),
            quoin_version: Some("1".to_owned()),
            metrics: Metrics(metrics.to_owned()),
            has_quorum: true,
            members: vec![pb::Member::default()],
            ..Answer::default()
        }),
        ..Member::default()
    }
}

#[test]
fn each_metric_has_its_finding() {
    let manual = include_str!("../../../../../docs/alerts.yml");
    for (sample, kind) in [
        ("", "unchecked"),
        ("quoin_archive_lag_seconds 60", ""),
        ("quoin_archive_lag_seconds 61", "backup-lags"),
        (
            "quoin_archive_lag_seconds 61\nquoin_archive_interval_seconds 60",
            "",
        ),
        ("quoin_archive_gap_open 1", "backup-gap"),
        ("quoin_archive_check_failing 1", "backup-unusable"),
        ("quoin_archive_check_interval_seconds 50", ""),
        (
            "quoin_archive_check_interval_seconds 49",
            "backup-unchecked",
        ),
        ("quoin_volume_available_bytes 134217728", ""),
        ("quoin_volume_available_bytes NaN", ""),
        ("quoin_volume_available_bytes 134217727", "volume-full"),
        ("quoin_volume_shortfall_bytes NaN", ""),
        ("quoin_volume_shortfall_bytes 1", "volume-small"),
        (r#"quoin_tls_reload_failing{side="peer"} 1"#, "tls-reload"),
        ("quoin_encryption_key_file_failing 1", "key-file"),
        ("quoin_audit_failing 1", "audit-log"),
        (r#"quoin_start_file_failing{flag="follow"} 1"#, "start-file"),
        (
            r#"quoin_start_file_failing{flag="initial-cluster"} 1"#,
            "initial-cluster",
        ),
        (
            r#"quoin_start_file_failing{flag="force-new-cluster"} 1"#,
            "forced",
        ),
        ("quoin_backend_step_seconds 30", ""),
        ("quoin_backend_step_seconds 31", "backend-stalls"),
        ("quoin_move_phase 2", ""),
        ("quoin_move_phase 7", "move-blocks"),
        ("quoin_move_lag_seconds 31", "move-lags"),
        (
            "quoin_move_phase 2\nquoin_move_lag_seconds 0\netcd_server_is_leader 1",
            "unchecked",
        ),
        ("quoin_move_phase 2\nquoin_move_lag_seconds 0", ""),
        ("quoin_move_has_problem 1", "move-problem"),
        ("quoin_move_stray_revisions 3", "move-problem"),
        ("quoin_upgrade_finalized 0", "upgrade-pending"),
        ("quoin_state_digest_quarantined 1", "quarantined"),
        ("quoin_backend_damaged 1", "damaged"),
        (r#"quoin_set_aside_bytes{path="a b"} 5"#, "set-aside"),
        (r#"quoin_tls_certificate_expiry_days{side="peer"} 30"#, ""),
        (
            r#"quoin_tls_certificate_expiry_days{side="peer"} -1"#,
            "certificate",
        ),
    ] {
        assert!(
            manual.contains(sample.split([' ', '{']).next().unwrap()),
            "{sample}"
        );
        let survey = Survey {
            members: vec![serving(sample), serving(sample)],
            time: 100.0,
            ..Survey::default()
        };
        let found = String::from_iter(problems::of(&survey).iter().map(|it| it.kind));
        assert_eq!(found, kind, "{sample}");
    }
}

#[test]
fn only_voters_that_were_seen_to_serve_add_to_the_tolerance() {
    let members = Vec::from([""; 7].map(serving));
    let mut survey = Survey {
        members,
        ..Survey::default()
    };
    assert_eq!(survey.tolerance(), 3);
    survey.members[0].listed.as_mut().unwrap().is_learner = true;
    assert_eq!(survey.tolerance(), 2);
    survey.members[1].answer = None;
    assert_eq!(survey.tolerance(), 1);
    survey.members[2] = serving("quoin_state_digest_quarantined 1");
    assert_eq!(survey.tolerance(), 0);
    survey.members[2] = changed(|it| {
        it.links.get_or_insert_default().sync_micros = Some(u64::MAX);
    });
    assert_eq!(survey.tolerance(), 0);
    survey.members[2] = changed(|it| {
        it.links.get_or_insert_default().peers.push(PeerLink {
            error: "refused".to_owned(),
            ..PeerLink::default()
        });
    });
    assert_eq!(survey.tolerance(), 0);
}

fn changed(change: impl FnOnce(&mut Answer)) -> Member {
    let mut member = serving("process_start_time_seconds 1");
    change(member.answer.as_mut().unwrap());
    member
}

#[test]
fn a_quorum_that_needs_a_stalled_disk_counts_only_after_a_trial_write() {
    let stalled = changed(|it| it.links.get_or_insert_default().sync_micros = Some(u64::MAX));
    let mut survey = Survey {
        members: vec![stalled, changed(|_| {}), changed(|_| {})],
        are_disks_untried: true,
        ..Survey::default()
    };
    assert!(survey.has_quorum());
    survey.members[2].answer = None;
    assert!(!survey.has_quorum());
    survey.are_disks_untried = false;
    assert!(survey.has_quorum());
}

#[test]
fn a_quorum_that_needs_a_member_without_its_snapshot_is_doubted_under_any_leader() {
    let at = |raft_index, has_quorum| {
        changed(|it| {
            it.status.as_mut().unwrap().raft_index = raft_index;
            it.has_quorum = has_quorum;
        })
    };
    let mut survey = Survey {
        members: vec![at(900, true), at(7, false), at(900, true)],
        are_disks_untried: true,
        ..Survey::default()
    };
    assert!(survey.has_quorum());
    survey.members[2].answer = None;
    assert!(!survey.has_quorum());
    // A quarantined member stores entries. Without the page of metrics, its alarm tells.
    let status = survey.members[1].answer.as_mut().unwrap().status.as_mut();
    status.unwrap().errors = vec!["memberID:0 alarm:CORRUPT ".to_owned()];
    assert!(survey.has_quorum());
    // Whatever has failed its read, this member stores entries.
    survey.members[1] = at(900, false);
    assert!(survey.has_quorum());
}

#[test]
fn a_stalled_commit_shows_at_a_port_without_the_page_of_metrics() {
    let waiting = changed(|it| {
        it.metrics = Metrics::default();
        it.status_metrics = Metrics::of_status("a=1 quoin_raft_commit_wait_seconds=6");
    });
    let mut survey = Survey {
        members: vec![waiting],
        are_disks_untried: true,
        ..Survey::default()
    };
    assert!(!survey.has_quorum());
    // It is still named if the leader's read has timed out, but not beside a member that serves.
    survey.members[0].answer.as_mut().unwrap().has_quorum = false;
    assert!(survey.has_stalled_commit());
    survey.members.push(changed(|_| {}));
    assert!(survey.has_quorum());
}

#[test]
fn two_quorums_of_one_cluster_are_a_split() {
    let splits = |other: Member| {
        inquiry::disagree([changed(|_| {}), other].iter().flat_map(|it| &it.answer))
    };
    assert!(!splits(changed(|_| {})));
    assert!(splits(changed(|it| it.status.as_mut().unwrap().leader = 2)));
    assert!(!splits(changed(|it| {
        let status = it.status.as_mut().unwrap();
        (status.leader, status.raft_term) = (2, 1);
    })));
    assert!(splits(changed(|it| it.members[0].id = 2)));
    assert!(splits(serving("process_start_time_seconds 2")));
    assert!(!splits(changed(
        |it| (it.members[0].id, it.has_quorum) = (2, false)
    )));
}

#[test]
fn a_stranger_does_not_lend_its_quorum() {
    let own = changed(|it| it.has_quorum = false);
    let mut stranger = changed(|it| {
        it.status
            .as_mut()
            .unwrap()
            .header
            .as_mut()
            .unwrap()
            .cluster_id = 9
    });
    stranger.listed = None;
    let survey = Survey {
        members: vec![own, stranger],
        ..Survey::default()
    };
    assert!(!inquiry::reference(&survey.members).unwrap().has_quorum && !survey.has_quorum());
}

#[test]
fn an_unknown_quota_and_a_member_without_the_archive_are_problems() {
    let members = vec![
        serving("quoin_archive_revision 1"),
        changed(|it| it.status.as_mut().unwrap().db_size_quota = 0),
    ];
    let found = problems::of(&Survey {
        members,
        ..Survey::default()
    });
    assert!(
        found
            .iter()
            .map(|it| it.kind)
            .eq(["backup-partial", "unchecked"])
    );
}

#[tokio::test]
async fn no_entry_is_proposed_unless_every_member_has_room() {
    let config = quoin_client::Config::new(["unix:///dev/null/nobody"]);
    let nobody = quoin_client::Client::new(config).unwrap();
    let roomy = "quoin_volume_available_bytes 1e9";
    for other in [roomy, "quoin_volume_available_bytes 1e7", ""] {
        let members = vec![serving(roomy), serving(other)];
        let mut survey = Survey {
            members,
            ..Survey::default()
        };
        survey.members[0].answer.as_mut().unwrap().client =
            Some(nobody.with_timeout(std::time::Duration::ZERO));
        disks::try_out(&mut survey).await;
        assert_eq!(survey.members[0].error.is_some(), other == roomy);
        let is_noted = problems::of(&survey)
            .iter()
            .any(|it| it.kind == "disks-untried");
        assert_eq!(is_noted, other != roomy);
    }
}

#[test]
fn a_given_page_replaces_none_and_shows_a_lost_quorum_without_a_login() {
    let refusing = Member {
        answer: Some(Answer::default()),
        ..Member::default()
    };
    for (member, kind) in [
        (serving("quoin_archive_gap_open 1"), "backup-gap"),
        (refusing, "no-quorum"),
    ] {
        let mut survey = Survey {
            members: vec![member],
            ..Survey::default()
        };
        let page = Metrics(r#"etcd_server_id{server_id="0"} 1"#.to_owned());
        pages::assign(&mut survey, String::new(), page);
        assert_eq!(problems::of(&survey)[0].kind, kind);
    }
}

#[test]
fn a_repair_is_advised_only_beside_a_sound_member() {
    for (is_damaged, advice) in [(0, "member repair"), (1, "restore a backup")] {
        let other = serving(&format!("quoin_backend_damaged {is_damaged}"));
        let survey = Survey {
            members: vec![serving("quoin_state_digest_quarantined 1"), other],
            ..Survey::default()
        };
        assert!(problems::of(&survey)[0].next.contains(advice));
    }
}

#[test]
fn the_advice_for_a_full_quota_fits_its_cause() {
    let advice = |free_bytes: u64, is_learner: bool| {
        let mut member = serving(&format!(
            "quoin_quota_used_bytes 9\nquoin_volume_available_bytes {free_bytes}"
        ));
        let answer = member.answer.as_mut().unwrap();
        answer.status.as_mut().unwrap().is_learner = is_learner;
        let survey = Survey {
            members: vec![member],
            ..Survey::default()
        };
        space::member_advice(&survey, survey.answers().next().unwrap())
    };
    assert!(advice(1 << 30, false).starts_with("run 'quoinctl compaction"));
    assert!(advice(180 << 20, false).starts_with("first delete other files"));
    assert!(!advice(1 << 30, true).contains("compaction"));
}
