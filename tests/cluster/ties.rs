//! Two members' states differ while the third is down.

use std::path::PathBuf;

use quoin_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quoin_proto::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving::{as_etcd, start_follower};
use quoin_tests::{http, wait};

use crate::client_tls::{command, finish, succeed};
use crate::digest::{plant, repair, wait_alarms, wait_quarantined};
use crate::managed::start;
use crate::recover::{plan, recovered, refusal};
use crate::recovery_recorded::recording;
use crate::support::{CALM, assert_members_agree, get, put, put_request, revision};
use crate::wrong_data::copy;

const SHORT_LOG: [&str; 2] = ["--snapshot-count=10", "--snapshot-catchup-entries=10"];

/// A cluster of three, and the positions of its members.
struct Tie {
    cluster: Cluster,
    /// The leader.
    wrong: usize,
    right: usize,
    absent: usize,
}

impl Tie {
    /// Stops one member, and writes more than a short log keeps.
    async fn prepare(flags: &[&str]) -> Self {
        let options = Options::new(3).flags(CALM).flags(flags);
        let mut cluster = Cluster::start(options).await.unwrap();
        let wrong = cluster.wait_leader().await.unwrap();
        let (right, absent) = ((wrong + 1) % 3, (wrong + 2) % 3);
        cluster.terminate(absent).await.unwrap();
        for _ in 0..50 {
            put(&cluster, right, "key", "shared").await;
        }
        Self {
            cluster,
            wrong,
            right,
            absent,
        }
    }

    async fn diverge(&self) {
        let port = self.cluster.member(self.wrong).unwrap().client_port;
        let plant = "/debug/failpoints/mvcc-revision-counted-twice";
        http::send(port, "PUT", plant, "1*on").await.unwrap();
        put(&self.cluster, self.right, "key", "diverges").await;
    }

    fn copy_mark(&self) -> PathBuf {
        let data = &self.cluster.member(self.absent).unwrap().data;
        data.join("member/COPIED")
    }

    /// Starts the absent member, and waits until the right one has judged another of its votes.
    async fn hear_the_copy(&mut self) {
        let count = |cluster: &Cluster, right| {
            let log = std::fs::read_to_string(&cluster.member(right).unwrap().log).unwrap();
            log.matches("no majority agrees").count()
        };
        let before = count(&self.cluster, self.right);
        self.cluster.start_member(self.absent).unwrap();
        self.cluster.wait_member_ready(self.absent).await.unwrap();
        let judged = || count(&self.cluster, self.right) > before;
        wait::until_true("a tie", wait::DEADLINE, judged)
            .await
            .unwrap();
        wait_alarms(&self.cluster, self.right, &[0]).await;
        assert!(self.copy_mark().exists());
    }

    fn run(&self, through: usize, line: &str) {
        let url = self.cluster.url(through);
        succeed(&mut command(&format!(
            "--endpoints={url} --command-timeout=60s {line}"
        )));
    }
}

#[tokio::test]
async fn a_copy_of_the_wrong_leader_does_not_outvote_the_right_member() {
    // Without the interval, nobody knows of the difference when the snapshot is sent.
    let mut tie = Tie::prepare(&[SHORT_LOG[0], SHORT_LOG[1], "--state-digest-interval=0"]).await;
    tie.diverge().await;
    tie.hear_the_copy().await;
    tie.cluster.kill(tie.absent).unwrap();
    tie.hear_the_copy().await;

    let line = format!("--endpoints={} status", tie.cluster.urls().join(","));
    let (_, output, _) = finish(&mut command(&line), "");
    assert!(output.contains("make the right one the leader"), "{output}");
    let right_id = tie.cluster.member_id(tie.right, tie.right).await.unwrap();
    tie.run(tie.wrong, &format!("move-leader {right_id:x}"));
    for position in [tie.wrong, tie.absent] {
        let removed = wait::until("the removal", wait::DEADLINE, async || {
            let removed = tie.cluster.remove_member(tie.right, position).await;
            removed.map_err(|error| error.to_string())
        });
        removed.await.unwrap();
    }
    tie.run(tie.right, "alarm disarm");
    put(&tie.cluster, tie.right, "key", "goes on").await;
}

#[tokio::test]
async fn one_side_of_a_tie_is_neither_overwritten_nor_passed_over_by_a_recovery() {
    let mut tie = Tie::prepare(&[SHORT_LOG[0], SHORT_LOG[1], "--state-digest-interval=0"]).await;
    tie.diverge().await;
    let right_revision = revision(&tie.cluster, tie.right).await;
    tie.hear_the_copy().await;
    let Tie {
        mut cluster,
        wrong,
        right,
        ..
    } = tie;
    cluster.terminate(right).await.unwrap();
    let index = cluster.status(wrong).await.unwrap().raft_index;
    for _ in 0..50 {
        let refused = cluster.kv(wrong).unwrap().put(put_request("a", "")).await;
        assert_eq!(refused.unwrap_err().code(), tonic::Code::DataLoss);
    }
    assert!(cluster.status(wrong).await.unwrap().raft_index < index + 10);
    // These calls do go through the log.
    let mut client = MaintenanceClient::new(cluster.channel(wrong).unwrap());
    for _ in 0..100 {
        let disarm = AlarmRequest {
            action: AlarmAction::Deactivate.into(),
            member_id: 1,
            alarm: AlarmType::Nospace.into(),
        };
        client.alarm(disarm).await.unwrap();
    }
    cluster.start_member(right).unwrap();
    let process = cluster.process(right).unwrap();
    let refused = process.wait_output("one side of a tie", wait::DEADLINE);
    refused.await.unwrap();

    cluster.kill_all().unwrap();
    let [right, wrong] = [right, wrong].map(|it| cluster.member(it).unwrap().data.clone());
    let fresh = right.with_extension("new");
    let [one, other, fresh] = [&right, &wrong, &fresh].map(|it| it.to_str().unwrap());
    let peer_url = "--initial-advertise-peer-urls=http://127.0.0.1:1";
    let refused = refusal(&[
        "recover",
        "--apply",
        peer_url,
        "--data-dir",
        fresh,
        one,
        other,
    ]);
    assert!(refused.contains("give only the directory"), "{refused}");
    let (_, text) = recovered(&[&right], &["--accept-missing-writes", "--bump-revision=0"]);
    let expected = format!("at revision {right_revision},");
    assert!(text.contains(&expected), "{text}");
}

#[tokio::test]
async fn a_dispute_outlasts_a_restart_and_the_loss_of_the_other_party() {
    let flags = [SHORT_LOG[0], SHORT_LOG[1], "--state-digest-interval=200ms"];
    let mut tie = Tie::prepare(&flags).await;
    tie.diverge().await;
    let cluster = &mut tie.cluster;
    let right = cluster.process(tie.right).unwrap();
    let objection = right.wait_output("states of members differ", wait::DEADLINE);
    objection.await.unwrap();
    cluster.kill(tie.wrong).unwrap();
    cluster.terminate(tie.right).await.unwrap();
    start(cluster, &[tie.right, tie.absent]).await;
    wait_alarms(cluster, tie.right, &[0]).await;
}

#[tokio::test]
async fn a_recovery_compares_states_whose_logs_end_at_different_entries() {
    let mut tie = Tie::prepare(&["--state-digest-interval=0"]).await;
    tie.diverge().await;
    let cluster = &mut tie.cluster;
    start(cluster, &[tie.absent]).await;
    cluster.terminate(tie.right).await.unwrap();
    put(cluster, tie.wrong, "key", "later").await;
    // Only a checkpoint keeps the planted fault.
    cluster.terminate(tie.wrong).await.unwrap();
    cluster.kill_all().unwrap();
    let data = [tie.wrong, tie.right].map(|it| cluster.member(it).unwrap().data.clone());
    let plan = plan(&[&data[0], &data[1]]).to_string();
    assert!(plan.contains("one of them went wrong"), "{plan}");

    // A copy that differs does not repeat the other's fault.
    std::fs::write(data[1].join("member/COPIED"), "").unwrap();
    let fresh = data[0].with_extension("new");
    let [wrong, right, fresh] = [&data[0], &data[1], &fresh].map(|it| it.to_str().unwrap());
    let peer_url = "--initial-advertise-peer-urls=http://127.0.0.1:1";
    let flags = ["recover", "--apply", peer_url, "--data-dir", fresh];
    let refused = refusal(&[&flags[..], &[wrong, right]].concat());
    assert!(refused.contains("1 the second"), "{refused}");
}

#[tokio::test]
async fn the_alarm_of_a_tie_replaces_its_dispute_and_fails_an_export() {
    let mut tie = Tie::prepare(&["--state-digest-interval=200ms"]).await;
    tie.diverge().await;
    wait_alarms(&tie.cluster, tie.right, &[0]).await;
    let data = tie.cluster.member(tie.right).unwrap().data.clone();
    let is_removed = || !data.join("member/dispute.json").exists();
    wait::until_true("the removal", wait::DEADLINE, is_removed)
        .await
        .unwrap();
    tie.cluster.kill_all().unwrap();
    let file = data.with_extension("db");
    let [data, file] = [&data, &file].map(|it| it.to_str().unwrap());
    let refused = refusal(&["export", "--data-dir", data, "--to-etcd", file]);
    assert!(refused.contains("states were tied"), "{refused}");
}

#[tokio::test]
async fn a_client_of_a_standby_passes_over_a_quarantined_member() {
    let primary = Cluster::start(Options::new(1)).await.unwrap();
    let options = Options::new(3).flags(["--state-digest-interval=200ms"]);
    let standby = start_follower(options, &primary.urls()).await.unwrap();
    let wrong = (standby.wait_leader().await.unwrap() + 1) % 3;
    let port = standby.member(wrong).unwrap().client_port;
    let plant = "/debug/failpoints/mvcc-revision-counted-twice";
    http::send(port, "PUT", plant, "1*on").await.unwrap();
    put(&primary, 0, "key", "diverges").await;
    wait_quarantined(&standby, wrong).await;
    let urls = [0, 1, 2].map(|it| standby.url((wrong + it) % 3)).join(",");
    succeed(&mut command(&format!(
        "--endpoints={urls} --command-timeout=60s alarm list"
    )));
}

#[tokio::test]
async fn a_target_in_a_tie_forwards_no_write_and_names_the_alarm() {
    let etcd = Cluster::start(as_etcd(Options::new(1))).await.unwrap();
    let target = start_follower(Options::new(1), &etcd.urls()).await.unwrap();
    let tie = AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: 0,
        alarm: AlarmType::Corrupt.into(),
    };
    let mut client = MaintenanceClient::new(target.channel(0).unwrap());
    client.alarm(tie).await.unwrap();
    let refused = target.kv(0).unwrap().put(put_request("key", "")).await;
    assert_eq!(refused.unwrap_err().code(), tonic::Code::DataLoss);
    assert_eq!(get(&etcd, 0, "key").await, None);
    let line = format!("--endpoints={} move status", target.url(0));
    let (_, output, _) = finish(&mut command(&line), "");
    assert!(output.contains("under a CORRUPT alarm"), "{output}");
}

#[tokio::test]
async fn a_wrong_leader_whose_data_volume_hangs_stops_serving_and_hands_over() {
    let flags = [CALM[0], "--state-digest-interval=200ms"];
    let mut cluster = Cluster::prepare(Options::new(3).interposed().flags(flags)).unwrap();
    for position in 0..3 {
        let log = cluster.member(position).unwrap().data.with_extension("wal");
        let flag = format!("--wal-dir={}", log.display());
        cluster.set_flags(position, &[&flag]).unwrap();
    }
    start(&mut cluster, &[0, 1, 2]).await;
    let wrong = cluster.wait_leader().await.unwrap();
    let right = (wrong + 1) % 3;
    let wrong_id = cluster.member_id(right, wrong).await.unwrap();
    cluster.control(wrong).unwrap().hang_syncs(true).unwrap();
    let port = cluster.member(wrong).unwrap().client_port;
    let plant = "/debug/failpoints/mvcc-revision-counted-twice";
    http::send(port, "PUT", plant, "1*on").await.unwrap();
    put(&cluster, right, "key", "diverges").await;
    wait_quarantined(&cluster, wrong).await;
    let replaced = wait::until("another leader", wait::DEADLINE, async || {
        let leader = cluster.status(right).await.unwrap().leader;
        (![0, wrong_id].contains(&leader))
            .then_some(())
            .ok_or(leader)
    });
    replaced.await.unwrap();
}

#[tokio::test]
async fn a_quarantined_learner_is_repaired() {
    let options = Options::new(1).flags(["--state-digest-interval=200ms"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    cluster.add_member(0, true).await.unwrap();
    cluster.start_member(1).unwrap();
    let learner = cluster.process(1).unwrap();
    let served = learner.wait_output("ready to serve client requests", wait::DEADLINE);
    served.await.unwrap();
    let id = cluster.member_id(0, 1).await.unwrap();
    let port = cluster.member(1).unwrap().client_port;
    let plant = "/debug/failpoints/mvcc-revision-counted-twice";
    http::send(port, "PUT", plant, "1*on").await.unwrap();
    put(&cluster, 0, "key", "diverges").await;
    wait_quarantined(&cluster, 1).await;
    wait_alarms(&cluster, 0, &[id]).await;
    let promote = format!("--endpoints={} member promote {id:x}", cluster.url(0));
    let (_, _, refused) = finish(&mut command(&promote), "");
    assert!(refused.contains("in sync"), "{refused}");
    repair(&cluster, id).unwrap();
    wait_alarms(&cluster, 0, &[]).await;
}

#[tokio::test]
async fn a_confirmed_copy_outvotes_a_member_that_diverges_later() {
    let mut tie = Tie::prepare(&SHORT_LOG).await;
    tie.cluster.start_member(tie.absent).unwrap();
    let process = tie.cluster.process(tie.absent).unwrap();
    let copied = process.wait_output("applied snapshot", wait::DEADLINE);
    copied.await.unwrap();
    let is_confirmed = || !tie.copy_mark().exists();
    wait::until_true("the confirmation", wait::DEADLINE, is_confirmed)
        .await
        .unwrap();
    tie.cluster.terminate(tie.right).await.unwrap();
    plant(&tie.cluster, tie.right, "x").await;
    tie.cluster.start_member(tie.right).unwrap();
    wait_quarantined(&tie.cluster, tie.right).await;
}

#[tokio::test]
async fn a_member_that_returns_with_its_log_decides_a_tie_that_the_others_have_forgotten() {
    let mut tie = Tie::prepare(&["--state-digest-interval=200ms"]).await;
    tie.diverge().await;
    wait_alarms(&tie.cluster, tie.right, &[0]).await;
    let wrong_id = tie.cluster.member_id(tie.right, tie.wrong).await.unwrap();
    for position in [tie.right, tie.wrong] {
        tie.cluster.terminate(position).await.unwrap();
    }
    tie.cluster.start_all().unwrap();
    wait_quarantined(&tie.cluster, tie.wrong).await;
    wait_alarms(&tie.cluster, tie.right, &[0, wrong_id]).await;
    repair(&tie.cluster, wrong_id).unwrap();
    tie.run(tie.right, "alarm disarm");
    put(&tie.cluster, tie.right, "key", "goes on").await;
    assert_members_agree(&tie.cluster).await;
    wait_alarms(&tie.cluster, tie.right, &[]).await;
}

/// One of three members got a snapshot while another was down. It voted, and was killed.
#[tokio::test]
async fn a_recorded_copy_is_confirmed_once_all_voters_agree() {
    let options = Options::new(1).flags(CALM);
    let mut cluster = Cluster::prepare(options).unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    copy(recording("v12-copied").path(), &data);
    cluster.set_flags(0, &["--force-new-cluster"]).unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    assert_eq!(get(&cluster, 0, "key").await.as_deref(), Some("recorded"));
    let mark = data.join("member/COPIED");
    let (id, url) = (cluster.members(0).await.unwrap()[0].id, cluster.url(0));
    let peer_url = cluster.member(0).unwrap().peer_url();
    let line = format!("--endpoints={url} member update {id:x} --peer-urls={peer_url}");
    succeed(&mut command(&line));
    cluster.add_member(0, true).await.unwrap();
    wait::until_true("the confirmation", wait::DEADLINE, || !mark.exists())
        .await
        .unwrap();
}

/// One of three members was down. Another objected to the leader's digest, and both were stopped.
#[tokio::test]
async fn a_recorded_dispute_is_decided_by_a_forced_start() {
    let options = Options::new(1).flags(["--force-new-cluster"]);
    let mut cluster = Cluster::prepare(options).unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    copy(recording("v12-disputed").path(), &data);
    start(&mut cluster, &[0]).await;
    let process = cluster.process(0).unwrap();
    let blamed = process.wait_output(r#""member":"5ed4926e58901f69""#, wait::DEADLINE);
    blamed.await.unwrap();
    let is_removed = || !data.join("member/dispute.json").exists();
    wait::until_true("the removal", wait::DEADLINE, is_removed)
        .await
        .unwrap();
    put(&cluster, 0, "key", "goes on").await;
}

#[tokio::test]
async fn the_status_shows_hashes_that_differ_while_the_third_member_is_down() {
    let tie = Tie::prepare(&["--state-digest-interval=0", "--corrupt-check-time=1s"]).await;
    tie.diverge().await;
    let line = format!("--endpoints={} status", tie.cluster.url(tie.right));
    let shown = wait::until("the report", wait::DEADLINE, async || {
        let (_, said, _) = finish(&mut command(&line), "");
        said.contains("stored data differs")
            .then_some(())
            .ok_or(said)
    });
    shown.await.unwrap();
}
