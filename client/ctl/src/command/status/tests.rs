//! The findings for made-up answers. tests/cluster/status_cli.rs has real ones.

use quoin_client::proto::etcdserverpb::{self as pb, StatusResponse};

use super::metrics::Metrics;
use super::problems;
use super::survey::{Answer, Member, Survey};

fn serving(metrics: &str) -> Member {
    Member {
        listed: Some(pb::Member::default()),
        answer: Some(Answer {
            status: Some(StatusResponse {
                leader: 1,
                ..StatusResponse::default()
            }),
            quoin_version: Some("1".to_owned()),
            metrics: Metrics(metrics.to_owned()),
            has_quorum: true,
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
        ("quoin_archive_gap_open 1", "backup-gap"),
        ("quoin_archive_check_failing 1", "backup-unusable"),
        ("quoin_archive_check_interval_seconds 50", ""),
        (
            "quoin_archive_check_interval_seconds 49",
            "backup-unchecked",
        ),
        ("quoin_move_phase 2", ""),
        ("quoin_move_phase 7", "move-blocks"),
        ("quoin_move_lag_seconds 31", "move-lags"),
        ("quoin_move_has_problem 1", "move-problem"),
        ("quoin_move_stray_revisions 3", "move-problem"),
        ("quoin_upgrade_finalized 0", "upgrade-pending"),
        ("quoin_state_digest_quarantined 1", "quarantined"),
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
        };
        let found = String::from_iter(problems::of(&survey).iter().map(|it| it.kind));
        assert_eq!(found, kind, "{sample}");
    }
}

#[test]
fn only_voters_that_were_seen_to_serve_add_to_the_tolerance() {
    let members = Vec::from([""; 7].map(serving));
    let mut survey = Survey { members, time: 0.0 };
    assert_eq!(survey.tolerance(), 3);
    survey.members[0].listed.as_mut().unwrap().is_learner = true;
    assert_eq!(survey.tolerance(), 2);
    survey.members[1].answer = None;
    assert_eq!(survey.tolerance(), 1);
    survey.members[2] = serving("quoin_state_digest_quarantined 1");
    assert_eq!(survey.tolerance(), 0);
}
