//! Users and roles through restarts, snapshots, joins, repair, recovery, import and export.
//!
//! The conformance traces cover the rules of single calls; upgrades are in `upgrade.rs`.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use quoin_proto::{
    etcdserverpb::{
        AlarmRequest, HashRequest, LeaseGrantRequest, LeaseLeasesRequest, RangeRequest,
        kv_client::KvClient, lease_client::LeaseClient, maintenance_client::MaintenanceClient,
    },
    quoinrepairpb::{RepairRequest, repair_client::RepairClient},
};
use quoin_tests::{
    binaries,
    cluster::{Cluster, Options, files_under, is_quarantine},
    upgrade::users::{ALICE, ROOT, Token, check_enforced, enable, wait_status},
    wait,
};
use tempfile::TempDir;
use tonic::Code;

use crate::{digest::plant, support::CALM};

const CHEAP: [&str; 3] = [CALM[0], "--bcrypt-cost=4", "--unsafe-no-fsync"];

/// Runs quoinctl with `flags` after `line`, and expects success.
fn quoinctl(line: &[&str], flags: &[String]) {
    let mut command = Command::new(binaries::quoinctl().unwrap());
    let output = command.args(line).args(flags).output().unwrap();
    assert!(output.status.success(), "{line:?}: {output:?}");
}

/// A started member whose directory quoinctl has made by `line`.
fn made_by(line: &[&str], flags_count: usize) -> Cluster {
    let mut cluster = Cluster::prepare(Options::new(1).flags(CHEAP)).unwrap();
    quoinctl(line, &cluster.founding_flags(0).unwrap()[..flags_count]);
    cluster.start_all().unwrap();
    cluster
}

/// Kills the only member, and starts it with `flag`.
async fn restart(cluster: &mut Cluster, flag: &str) {
    cluster.kill(0).unwrap();
    cluster.set_flags(0, &[flag]).unwrap();
    cluster.start_all().unwrap();
    wait_status(cluster, 0).await.unwrap();
}

fn contains(bytes: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(text)
}

/// Waits until all running members have the same hash of everything that they store.
async fn assert_same_state(cluster: &Cluster) {
    let root = Token::of(cluster, cluster.running()[0], ROOT)
        .await
        .unwrap();
    let agreed = wait::until("equal hashes", wait::DEADLINE, async || {
        let mut hashes = BTreeSet::new();
        for member in cluster.running() {
            let mut client = MaintenanceClient::new(root.channel(cluster, member).unwrap());
            hashes.insert(client.hash(HashRequest {}).await.unwrap().get_ref().hash);
        }
        (hashes.len() == 1)
            .then_some(())
            .ok_or(format!("{hashes:?}"))
    });
    agreed.await.unwrap();
}

#[tokio::test]
async fn users_reach_a_late_founder_by_snapshot_and_survive_restarts_and_recovery() {
    let short_log = ["--snapshot-count=20", "--snapshot-catchup-entries=2"];
    let options = Options::new(3).flags(CHEAP).flags(short_log);
    let mut cluster = Cluster::prepare(options).unwrap();
    cluster.start_member(0).unwrap();
    cluster.start_member(1).unwrap();
    cluster.wait_ready().await.unwrap();
    enable(&cluster, 0).await.unwrap();
    let alice = Token::of(&cluster, 0, ALICE).await.unwrap();
    for _ in 0..100 {
        assert_eq!(alice.put(&cluster, 1, "a").await.unwrap(), Code::Ok);
    }
    cluster.start_member(2).unwrap();
    check_enforced(&cluster, 2).await.unwrap();
    let log = cluster.process(2).unwrap().output();
    assert!(log.contains("applied snapshot"), "{log}");
    assert_same_state(&cluster).await;

    cluster.kill_all().unwrap();
    let (secret, _index) = alice.0.as_ref().unwrap().split_once('.').unwrap();
    for (name, log) in cluster.logs() {
        for secret in [ROOT.1, ALICE.1, secret, "$2a$"] {
            assert!(!log.contains(secret), "{name} logged {secret}");
        }
    }
    let data = cluster.member(0).unwrap().data.clone();
    for path in files_under(&data) {
        let mut bytes = fs::read(&path).unwrap();
        // The rest of a log segment is preallocated zeros.
        bytes.truncate(1 << 20);
        assert!(!contains(&bytes, ALICE.1) && !contains(&bytes, secret));
    }
    let other = cluster.member(1).unwrap().data.clone();
    let survivors = [data.to_str().unwrap(), other.to_str().unwrap()];
    let recovered = made_by(&["recover", "--apply", survivors[0], survivors[1]], 3);
    check_enforced(&recovered, 0).await.unwrap();

    cluster.start_all().unwrap();
    for member in 0..3 {
        check_enforced(&cluster, member).await.unwrap();
    }
}

#[tokio::test]
async fn a_member_that_is_down_or_not_started_does_not_hold_up_authentication() {
    let options = Options::new(3).flags(CHEAP);
    let options = options.flags(["--strict-reconfig-check=false"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let joiner = cluster.add_member(0, true).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let away = (leader + 1) % 3;
    cluster.kill(away).unwrap();
    enable(&cluster, leader).await.unwrap();
    cluster.start_all().unwrap();
    check_enforced(&cluster, away).await.unwrap();

    // The learner serves serializable reads, to those who may.
    let read = RangeRequest {
        key: "z".into(),
        serializable: true,
        ..RangeRequest::default()
    };
    let started = wait::until("the learner", wait::DEADLINE, async || {
        match cluster.kv(joiner).unwrap().range(read.clone()).await {
            Err(status) if status.code() == Code::Unavailable => Err(status.to_string()),
            reply => Ok(reply.unwrap_err()),
        }
    });
    let refusal = started.await.unwrap();
    assert_eq!(refusal.message(), "etcdserver: user name is empty");
    for (user, is_allowed) in [(ROOT, true), (ALICE, false)] {
        let token = Token::of(&cluster, leader, user).await.unwrap();
        let mut kv = KvClient::new(token.channel(&cluster, joiner).unwrap());
        assert_eq!(kv.range(read.clone()).await.is_ok(), is_allowed);
    }
}

#[tokio::test]
async fn a_member_that_differs_is_found_and_repaired_under_authentication() {
    let options = Options::new(3).flags(CHEAP);
    let options = options.flags(["--state-digest-interval=200ms"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let bad = (leader + 1) % 3;
    let member_id = cluster.member_id(leader, bad).await.unwrap();
    enable(&cluster, leader).await.unwrap();
    wait_status(&cluster, bad).await.unwrap();
    cluster.terminate(bad).await.unwrap();
    plant(&cluster, bad, "x").await;
    cluster.start_member(bad).unwrap();
    let root = Token::of(&cluster, leader, ROOT).await.unwrap();
    let mut maintenance = MaintenanceClient::new(root.channel(&cluster, leader).unwrap());
    let mut alarms = async || {
        let reply = maintenance.alarm(AlarmRequest::default()).await;
        reply.unwrap().into_inner().alarms.len()
    };
    let found = wait::until("a quarantine", wait::DEADLINE, async || {
        let reply = cluster
            .kv(bad)
            .unwrap()
            .range(RangeRequest::default())
            .await;
        let is_found = reply.is_err_and(|status| is_quarantine(&status)) && alarms().await == 1;
        is_found.then_some(()).ok_or_else(String::new)
    });
    found.await.unwrap();

    let root = Token::of(&cluster, leader, ROOT).await.unwrap();
    let mut repair = RepairClient::new(root.channel(&cluster, bad).unwrap());
    repair.repair(RepairRequest { member_id }).await.unwrap();
    assert_eq!(alarms().await, 0);
    check_enforced(&cluster, bad).await.unwrap();
    assert_same_state(&cluster).await;
}

#[tokio::test]
async fn members_expire_leases_and_compact_under_authentication() {
    let flags = ["--bcrypt-cost=4", "--auto-compaction-retention=1s"];
    let cluster = Cluster::start(Options::new(1).flags(flags)).await.unwrap();
    enable(&cluster, 0).await.unwrap();
    let root = Token::of(&cluster, 0, ROOT).await.unwrap();
    let channel = root.channel(&cluster, 0).unwrap();
    let mut lease = LeaseClient::new(channel.clone());
    let grant = LeaseGrantRequest { ttl: 1, id: 0 };
    lease.lease_grant(grant).await.unwrap();
    for _ in 0..2 {
        assert_eq!(root.put(&cluster, 0, "a").await.unwrap(), Code::Ok);
    }
    let old = RangeRequest {
        key: "a".into(),
        revision: 2,
        ..RangeRequest::default()
    };
    let done = wait::until("expiry and compaction", wait::DEADLINE, async || {
        let leases = lease.lease_leases(LeaseLeasesRequest {}).await.unwrap();
        let read = KvClient::new(channel.clone()).range(old.clone()).await;
        match (leases.get_ref().leases.len(), read) {
            (0, Err(status)) if status.code() == Code::OutOfRange => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    done.await.unwrap();
}

#[tokio::test]
async fn etcds_users_log_in_after_an_import_and_after_an_export_and_restore() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/etcd_file/small.db");
    let from = format!("--from-etcd={}", file.display());
    let mut imported = made_by(&["import", &from], 4);
    check_enforced(&imported, 0).await.unwrap();
    imported.terminate(0).await.unwrap();

    let folder = TempDir::new().unwrap();
    let saved = folder.path().join("saved.db").display().to_string();
    let data = format!("--data-dir={}", imported.member(0).unwrap().data.display());
    quoinctl(&["export", &format!("--to-etcd={saved}")], &[data]);
    assert!(!contains(&fs::read(&saved).unwrap(), "quoinEnforced"));
    let restored = made_by(&["snapshot", "restore", &saved], 4);
    check_enforced(&restored, 0).await.unwrap();

    let open = made_by(&["snapshot", "restore", &saved, "--accept-no-auth"], 4);
    assert!(!wait_status(&open, 0).await.unwrap().enabled);
    assert_eq!(Token::default().put(&open, 0, "z").await.unwrap(), Code::Ok);
}

#[tokio::test]
async fn a_jwt_outlives_a_restart_and_is_stale_after_a_change() {
    let keys = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/jwt");
    let (private, public) = (keys.join("p256.key"), keys.join("p256.pub"));
    let flag = |option: &str, path: &Path| {
        format!(
            "--auth-token=jwt,sign-method=ES256,{option}={}",
            path.display()
        )
    };
    let mut cluster = Cluster::prepare(Options::new(1).flags(CHEAP)).unwrap();
    cluster.set_flags(0, &[&flag("priv-key", &public)]).unwrap();
    cluster.start_all().unwrap();
    let complaint = cluster.wait_ready().await.unwrap_err().to_string();
    assert!(
        complaint.contains("no unencrypted P-256 private key"),
        "{complaint}"
    );

    restart(&mut cluster, &flag("priv-key", &private)).await;
    enable(&cluster, 0).await.unwrap();
    check_enforced(&cluster, 0).await.unwrap();
    let root = Token::of(&cluster, 0, ROOT).await.unwrap();

    restart(&mut cluster, &flag("pub-key", &public)).await;
    assert_eq!(root.put(&cluster, 0, "z").await.unwrap(), Code::Ok);
    let refusal = Token::of(&cluster, 0, ROOT).await.unwrap_err().to_string();
    assert!(refusal.contains("verify-only key"), "{refusal}");
    root.set_password(&cluster, 0, ALICE).await.unwrap();
    let stale = root.put(&cluster, 0, "z").await.unwrap();
    assert_eq!(stale, Code::InvalidArgument);
}
