//! Faults that would show only at the next election or switchover are reported before.

use std::fs;

use quoin_proto::quoinapipb::move_request::Verb;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{certificates::Authority, http, moving};

use super::support::{ctl, eventually, follow, force, pair, problem, restart};
use crate::client_tls::{command, finish};

#[tokio::test]
async fn a_member_that_could_not_follow_after_an_election_is_named() {
    let (a, mut b) = pair(Options::new(1), 3).await;
    let (member, folder) = (
        (b.wait_leader().await.unwrap() + 1) % 3,
        tempfile::tempdir().unwrap(),
    );
    b.terminate(member).await.unwrap();
    let flag = follow(&a).replace("http:", "https:");
    let authority = Authority::new(folder.path(), "source").unwrap();
    let trust = format!("--follow-cacert={}", authority.certificate.display());
    b.set_flags(member, &[&flag, &trust]).unwrap();
    b.start_member(member).unwrap();
    problem(&b, "cannot make a new connection").await;
    let port = b.member(member).unwrap().client_port;
    let (_, metrics) = http::get(port, "/metrics").await.unwrap();
    assert!(metrics.contains(r#"expiry_days{kind="trusted-ca",side="follow"}"#));
}

#[tokio::test]
async fn a_primary_reports_a_standby_that_it_cannot_reach_until_it_is_back() {
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    restart(&mut a, &[&follow(&b)]).await;
    b.kill_all().unwrap();
    problem(&a, "cannot make a new connection").await;
    b.start_all().unwrap();
    let is_well = moving::wait_status(&a, "no problem", |it| it.problem.is_empty());
    is_well.await.unwrap();
}

#[tokio::test]
async fn an_outdated_password_is_reported_while_its_jwt_still_works() {
    let secret = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/jwt/secret");
    let jwt = format!("--auth-token=jwt,sign-method=HS256,priv-key={secret},ttl=1h");
    let (a, mut b) = pair(Options::new(1).flags([jwt]), 1).await;
    ctl(&a, "user add root:secret").unwrap();
    ctl(&a, "auth enable").unwrap();
    b.terminate(0).await.unwrap();
    b.start_all().unwrap();
    ctl(&a, "--user=root:secret put k copied").unwrap();
    eventually(&b, "--user=root:secret get k --consistency=s", "copied").await;
    let line = format!(
        "--endpoints={} --user=root:secret user passwd root --interactive=false",
        a.url(0)
    );
    assert_eq!(finish(&mut command(&line), "new\n").0, 0);
    eventually(&b, "--user=root:new move status", "must name a user").await;
}

#[tokio::test]
async fn the_preflight_check_warns_of_a_primary_that_would_follow_another_cluster() {
    let (mut a, b) = pair(Options::new(1), 1).await;
    let other = Cluster::prepare(Options::new(1)).unwrap();
    for (followed, warns) in [(&other, true), (&b, false)] {
        restart(&mut a, &[&follow(followed)]).await;
        eventually(&b, "move rehearse", "OK:").await;
        let (Ok(told) | Err(told)) = ctl(&b, "move rehearse");
        assert_eq!(told.contains("no member here advertises"), warns, "{told}");
    }
}

#[tokio::test]
async fn a_former_etcd_that_runs_but_cannot_be_guarded_is_reported() {
    let (etcd, mut quoin) = pair(moving::as_etcd(Options::new(1)), 1).await;
    force(&quoin, Verb::Cut).await;
    force(&quoin, Verb::Finish).await;
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "source").unwrap();
    let trust = format!("--follow-cacert={}", authority.certificate.display());
    restart(
        &mut quoin,
        &[&follow(&etcd).replace("http:", "https:"), &trust],
    )
    .await;
    problem(&quoin, "cannot make a new connection").await;
}

#[tokio::test]
async fn a_silent_etcd_does_not_pass_for_a_stopped_one() {
    let (mut etcd, quoin) = pair(moving::as_etcd(Options::new(1)), 1).await;
    force(&quoin, Verb::Cut).await;
    force(&quoin, Verb::Finish).await;
    etcd.process(0).unwrap().pause().unwrap();
    problem(&quoin, "remove the flag if that cluster is stopped").await;
    etcd.kill_all().unwrap();
    let is_well = moving::wait_status(&quoin, "no problem", |it| it.problem.is_empty());
    is_well.await.unwrap();
}

#[tokio::test]
async fn writes_go_on_after_the_certificate_is_rotated_to_another_user() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "source").unwrap();
    let [server, old, new] = ["server", "old", "new"].map(|it| authority.member(it).unwrap());
    let options = moving::as_etcd(Options::new(1)).flags(["--bcrypt-cost=4"]);
    let mut etcd = Cluster::start(options).await.unwrap();
    let spare = Cluster::prepare(Options::new(1)).unwrap();
    let secure = spare.url(0).replace("http:", "https:");
    let flags = [
        &format!("--listen-client-urls={},{secure}", etcd.url(0)),
        &format!("--cert-file={}", server.certificate.display()),
        &format!("--key-file={}", server.key.display()),
        &format!("--trusted-ca-file={}", authority.certificate.display()),
        "--client-cert-auth",
    ];
    restart(&mut etcd, &flags).await;
    for user in ["root", "old", "new"] {
        ctl(&etcd, &format!("user add {user}:secret")).unwrap();
        ctl(&etcd, &format!("user grant-role {user} root")).unwrap();
    }
    let options = Options::new(1).flags([
        format!("--follow-cert={}", old.certificate.display()),
        format!("--follow-key={}", old.key.display()),
        format!("--follow-cacert={}", authority.certificate.display()),
    ]);
    let quoin = moving::start_follower(options, &[secure]).await.unwrap();
    ctl(&etcd, "auth enable").unwrap();
    eventually(&quoin, "--user=root:secret put k before", "OK").await;
    fs::rename(new.certificate, old.certificate).unwrap();
    fs::rename(new.key, old.key).unwrap();
    ctl(&etcd, "--user=root:secret user delete old").unwrap();
    eventually(&quoin, "--user=root:secret put k after", "OK").await;
    assert_eq!(ctl(&etcd, "--user=root:secret get k").unwrap(), "k\nafter");
}

#[tokio::test]
async fn a_promotion_reports_a_silent_etcd_before_the_redials_do() {
    let (mut etcd, quoin) = pair(moving::as_etcd(Options::new(1)), 1).await;
    etcd.process(0).unwrap().pause().unwrap();
    problem(&quoin, "no member").await;
    force(&quoin, Verb::Promote).await;
    problem(&quoin, "etcd does not answer, so it may still take writes").await;
    etcd.process(0).unwrap().resume().unwrap();
    eventually(&etcd, "alarm list", "CORRUPT").await;
    let is_well = moving::wait_status(&quoin, "no problem", |it| it.problem.is_empty());
    is_well.await.unwrap();
}

#[tokio::test]
async fn an_etcd_whose_name_cannot_be_resolved_does_not_pass_for_a_stopped_one() {
    let (_etcd, mut quoin) = pair(moving::as_etcd(Options::new(1)), 1).await;
    force(&quoin, Verb::Cut).await;
    force(&quoin, Verb::Finish).await;
    // The resolver refuses so long a label without asking a server.
    restart(
        &mut quoin,
        &[&format!("--follow=http://{}.invalid:2379", "a".repeat(64))],
    )
    .await;
    problem(&quoin, "remove the flag if that cluster is stopped").await;
}

#[tokio::test]
async fn a_standby_is_not_promoted_while_only_new_connections_fail() {
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("socket");
    let url = format!("unix://{}", socket.display());
    let listen = format!("--listen-client-urls={},{url}", a.url(0));
    restart(&mut a, &[&listen]).await;
    restart(&mut b, &[&format!("--follow={url}")]).await;
    eventually(&b, "move status", "seen current").await;
    fs::remove_file(socket).unwrap();
    let refused = ctl(&b, "move promote --yes").unwrap_err();
    assert!(refused.contains("open connection"), "{refused}");
    a.kill_all().unwrap();
    force(&b, Verb::Promote).await;
}
