//! `--force-new-cluster` beside members that still run, and those members afterwards.

use std::{fs, path::Path, time::Duration};

use quoin_tests::certificates::{Authority, Profile};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::wires::{End, Trouble};
use quoin_tests::{ports, wait};
use tokio::{io::AsyncWriteExt, net::TcpStream};

use crate::client_tls::{command, succeed};
use crate::forks::{QUICK, start, stop, wait_left, wait_reported};
use crate::managed::{self, MANAGED, wait_logged};
use crate::recover::plan;
use crate::support::{get, put};
use crate::wrong_data::{assert_refused, copy, replace};

const FORCED: &str = "--force-new-cluster";

/// Three members, of which the first is stopped and lacks the last write.
async fn without_first(options: Options) -> Cluster {
    let mut cluster = Cluster::start(options.flags(QUICK)).await.unwrap();
    cluster.terminate(0).await.unwrap();
    put(&cluster, 1, "key", "later").await;
    cluster
}

#[tokio::test]
async fn a_member_is_not_forced_beside_a_running_quorum() {
    let mut cluster = without_first(Options::new(3).flags(["--strict-reconfig-check=false"])).await;
    cluster.set_flags(0, &["--force-new-cluster"]).unwrap();
    assert_refused(
        &mut cluster,
        0,
        &["run as a quorum", "with its usual flags"],
    )
    .await;
    // A member that was added and has never started has no vote.
    let add = format!(
        "member add m3 --peer-urls=http://127.0.0.1:{}",
        ports::free().unwrap()
    );
    succeed(&mut command(&format!(
        "--endpoints={} {add}",
        cluster.url(1)
    )));
    assert_refused(&mut cluster, 0, &["run as a quorum"]).await;
    // A script forces it on temporary ports, and would then start it on its own.
    let mut script = Cluster::prepare(Options::new(1).flags(QUICK)).unwrap();
    let (from, to) = (cluster.member(0).unwrap(), script.member(0).unwrap());
    copy(&from.data, &to.data);
    script.set_flags(0, &["--force-new-cluster"]).unwrap();
    assert_refused(
        &mut script,
        0,
        &["run as a quorum", "start its original first"],
    )
    .await;
    cluster.set_flags(0, &[]).unwrap();
    start(&mut cluster, 1).await;
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), "later");
}

#[tokio::test]
async fn a_volume_from_before_the_cluster_grew_is_not_forced_beside_its_quorum() {
    let mut cluster = Cluster::start(Options::new(1).flags(QUICK)).await.unwrap();
    let (data, old) = (
        cluster.member(0).unwrap().data.clone(),
        tempfile::tempdir().unwrap(),
    );
    stop(&mut cluster).await;
    copy(&data, old.path());
    start(&mut cluster, 1).await;
    for _ in 0..2 {
        cluster.grow(0).await.unwrap();
    }
    cluster.terminate(0).await.unwrap();
    put(&cluster, 1, "key", "later").await;
    replace(old.path(), &data);
    // The flags name one of the others, which names the third.
    let urls = [0, 1].map(|position| cluster.member(position).unwrap().peer_url());
    let list = format!("--initial-cluster=m0={},m1={}", urls[0], urls[1]);
    cluster
        .set_flags(0, &["--force-new-cluster", &list])
        .unwrap();
    assert_refused(&mut cluster, 0, &["run as a quorum"]).await;
}

#[tokio::test]
async fn a_member_that_cannot_dial_its_quorum_hears_it_call() {
    let mut cluster = without_first(Options::new(3).wired()).await;
    let ways = [1, 2].map(|peer| (End::Member(0), End::Member(peer)));
    cluster.wires().unwrap().trouble(ways, Trouble::Refuse);
    // It listens for two of its own election timeouts, and the others may be slow.
    cluster
        .set_flags(0, &[FORCED, "--election-timeout=4000"])
        .unwrap();
    assert_refused(&mut cluster, 0, &["run as a quorum"]).await;
}

#[tokio::test]
async fn a_member_that_distrusts_one_peer_and_cannot_dial_the_other_is_not_forced() {
    let mut cluster = without_first(Options::new(3).wired().tls()).await;
    let ways = [(End::Member(0), End::Member(2))];
    cluster.wires().unwrap().trouble(ways, Trouble::Refuse);
    let other = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/certificates/key-rsa/ca.crt");
    let authority = format!("--peer-trusted-ca-file={}", other.display());
    cluster
        .set_flags(0, &[FORCED, "--election-timeout=4000", &authority])
        .unwrap();
    assert_refused(&mut cluster, 0, &["run as a quorum", "TLS with them fails"]).await;
}

#[tokio::test]
async fn a_probe_of_the_peer_port_does_not_keep_the_survivor_from_being_forced() {
    let mut cluster = Cluster::start(Options::new(3).tls().flags(QUICK))
        .await
        .unwrap();
    cluster.kill_all().unwrap();
    cluster.set_flags(0, &[FORCED]).unwrap();
    let url = cluster.member(0).unwrap().peer_url();
    let address = url.trim_start_matches("https://").to_owned();
    let probes = tokio::spawn(async move {
        loop {
            if let Ok(mut stream) = TcpStream::connect(&address).await {
                let _ = stream.write_all(b"GET /version HTTP/1.1\r\n\r\n").await;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    start(&mut cluster, 1).await;
    put(&cluster, 0, "key", "value").await;
    probes.abort();
}

#[tokio::test]
async fn a_replaced_member_is_not_forced_at_the_address_that_clients_know() {
    let mut cluster = without_first(Options::new(3)).await;
    cluster.remove_member(1, 0).await.unwrap();
    cluster.set_flags(0, &[FORCED]).unwrap();
    assert_refused(&mut cluster, 0, &["run as a quorum", "move it aside"]).await;
}

#[tokio::test]
async fn a_member_that_distrusts_its_quorum_is_told_to_correct_the_certificates() {
    let mut cluster = without_first(Options::new(3).tls()).await;
    let other = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/certificates/key-rsa/ca.crt");
    let authority = format!("--peer-trusted-ca-file={}", other.display());
    cluster.set_flags(0, &[FORCED, &authority]).unwrap();
    assert_refused(
        &mut cluster,
        0,
        &["run as a quorum", "correct the certificates"],
    )
    .await;
}

#[tokio::test]
async fn a_member_is_not_forced_without_the_tls_flags_that_would_reach_its_quorum() {
    let cluster = without_first(Options::new(3).tls()).await;
    let mut script = Cluster::prepare(Options::new(1).flags(QUICK).flags([FORCED])).unwrap();
    copy(
        &cluster.member(0).unwrap().data,
        &script.member(0).unwrap().data,
    );
    assert_refused(&mut script, 0, &["run as a quorum", "TLS with them fails"]).await;
}

#[tokio::test]
async fn empty_members_that_wait_behind_tls_do_not_keep_the_survivor_from_being_forced() {
    let options = Options::new(3).tls().flags(QUICK).flags([MANAGED]);
    let mut cluster = Cluster::start(options).await.unwrap();
    put(&cluster, 0, "key", "value").await;
    cluster.kill_all().unwrap();
    for position in [1, 2] {
        fs::remove_dir_all(&cluster.member(position).unwrap().data).unwrap();
        cluster.start_member(position).unwrap();
    }
    cluster
        .set_flags(0, &["--manage-membership=false", FORCED])
        .unwrap();
    start(&mut cluster, 1).await;
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), "value");
}

#[tokio::test]
async fn removed_members_that_wait_are_no_quorum() {
    let mut cluster = Cluster::start(Options::new(3).flags(QUICK).flags([MANAGED]))
        .await
        .unwrap();
    for position in [2, 1] {
        cluster.remove_member(0, position).await.unwrap();
        let data = cluster
            .member(position)
            .unwrap()
            .data
            .join("member.removed");
        wait::until_true("the removal", wait::DEADLINE, || data.exists())
            .await
            .unwrap();
    }
    cluster.terminate(0).await.unwrap();
    cluster
        .set_flags(0, &["--manage-membership=false", FORCED])
        .unwrap();
    start(&mut cluster, 1).await;
}

#[tokio::test]
async fn a_learner_that_cannot_dial_the_only_voter_hears_it_call() {
    let mut cluster = Cluster::start(Options::new(1).wired().flags(QUICK))
        .await
        .unwrap();
    let learner = cluster.add_member(0, true).await.unwrap();
    cluster.start_member(learner).unwrap();
    let index = cluster.status(0).await.unwrap().raft_applied_index;
    cluster.wait_applied(learner, index).await.unwrap();
    cluster.terminate(learner).await.unwrap();
    let way = (End::Member(learner), End::Member(0));
    cluster.wires().unwrap().trouble([way], Trouble::Refuse);
    cluster
        .set_flags(learner, &[FORCED, "--election-timeout=4000"])
        .unwrap();
    assert_refused(&mut cluster, learner, &["run as a quorum"]).await;
}

#[tokio::test]
async fn a_mark_of_removal_does_not_outlast_later_elections() {
    let mut cluster = Cluster::start(Options::new(1).flags(QUICK)).await.unwrap();
    let term = cluster.status(0).await.unwrap().raft_term;
    stop(&mut cluster).await;
    let mark = cluster.member(0).unwrap().data.join("member/REMOVED");
    fs::write(&mark, term.to_string()).unwrap();
    cluster.start_all().unwrap();
    wait_left(&mut cluster, 0).await;
    fs::write(&mark, (term - 1).to_string()).unwrap();
    start(&mut cluster, 1).await;
    assert!(!mark.exists());
}

#[tokio::test]
async fn a_copy_is_not_forced_at_a_url_that_its_original_dials() {
    let mut cluster = without_first(Options::new(3)).await;
    cluster.terminate(1).await.unwrap();
    let [to, from] = [0, 1].map(|it| cluster.member(it).unwrap().data.clone());
    replace(&from, &to);
    managed::start(&mut cluster, &[1]).await;
    let alone = format!(
        "--initial-cluster=drill={}",
        cluster.member(0).unwrap().peer_url()
    );
    cluster
        .set_flags(0, &[FORCED, "--name=drill", &alone])
        .unwrap();
    assert_refused(&mut cluster, 0, &["run as a quorum", "move it aside"]).await;
    assert_eq!(get(&cluster, 2, "key").await.unwrap(), "later");
}

#[tokio::test]
async fn a_copy_of_a_member_that_the_quorum_has_removed_is_forced() {
    let cluster = without_first(Options::new(3)).await;
    cluster.remove_member(1, 0).await.unwrap();
    let mut drill = Cluster::prepare(Options::new(1).flags(QUICK).flags([FORCED])).unwrap();
    copy(
        &cluster.member(0).unwrap().data,
        &drill.member(0).unwrap().data,
    );
    start(&mut drill, 1).await;
    assert_eq!(get(&drill, 0, "key").await, None);
    assert_eq!(get(&cluster, 2, "key").await.unwrap(), "later");
}

#[tokio::test]
async fn members_that_a_forced_one_has_removed_stay_out_until_the_operator_decides() {
    let mut cluster = without_first(Options::new(3)).await;
    stop(&mut cluster).await;
    cluster.set_flags(0, &[FORCED]).unwrap();
    start(&mut cluster, 1).await;
    stop(&mut cluster).await;
    managed::start(&mut cluster, &[1, 2]).await;
    // Its directory has removed them, so a start without the flag would end them too.
    assert_refused(
        &mut cluster,
        0,
        &["with or without the flag", "move it aside"],
    )
    .await;

    cluster.set_flags(0, &[]).unwrap();
    start(&mut cluster, 1).await;
    for position in [1, 2] {
        wait_left(&mut cluster, position).await;
    }
    stop(&mut cluster).await;
    let [one, two] = [1, 2].map(|it| cluster.member(it).unwrap().data.clone());
    assert_eq!(plan(&[&one, &two])["missing"]["verdict"], "unproven");
    for position in [1, 2] {
        cluster.start_member(position).unwrap();
        wait_left(&mut cluster, position).await;
    }
    wait_logged(&cluster, "member/REMOVED and start this member").await;
    for data in [one, two] {
        fs::remove_file(data.join("member/REMOVED")).unwrap();
    }
    managed::start(&mut cluster, &[1, 2]).await;
    assert_eq!(get(&cluster, 1, "key").await.unwrap(), "later");
}

#[tokio::test]
async fn a_forced_member_that_has_moved_reports_its_former_quorum() {
    let mut cluster = without_first(Options::new(3)).await;
    stop(&mut cluster).await;
    let mut moved = Cluster::prepare(Options::new(1).flags(QUICK)).unwrap();
    copy(
        &cluster.member(0).unwrap().data,
        &moved.member(0).unwrap().data,
    );
    let urls = [(&moved, 0), (&cluster, 1), (&cluster, 2)];
    let urls = urls.map(|(of, at)| format!("m{at}={}", of.member(at).unwrap().peer_url()));
    moved
        .set_flags(
            0,
            &[FORCED, &format!("--initial-cluster={}", urls.join(","))],
        )
        .unwrap();
    start(&mut moved, 1).await;
    managed::start(&mut cluster, &[1, 2]).await;
    wait_reported(&moved, &[0], true).await;
}

#[tokio::test]
async fn a_directory_whose_data_is_set_aside_is_not_forced_to_start_empty() {
    let mut cluster = Cluster::start(Options::new(2).flags(QUICK).flags([MANAGED]))
        .await
        .unwrap();
    cluster.remove_member(0, 1).await.unwrap();
    let data = cluster.member(1).unwrap().data.clone();
    let is_set_aside = || data.join("member.removed").exists();
    wait::until_true("the removal", wait::DEADLINE, is_set_aside)
        .await
        .unwrap();
    cluster.kill_all().unwrap();
    cluster
        .set_flags(1, &["--manage-membership=false", FORCED])
        .unwrap();
    assert_refused(&mut cluster, 1, &["recover --plan", "member.removed"]).await;
    assert!(!data.join("member/identity.json").exists());
    // It has been admitted again, and no leader has reached it.
    fs::create_dir_all(data.join("member")).unwrap();
    fs::copy(
        data.join("member.removed/identity.json"),
        data.join("member/identity.json"),
    )
    .unwrap();
    assert_refused(&mut cluster, 1, &["recover --plan", "member.removed"]).await;
}

#[tokio::test]
async fn a_volume_from_before_a_restore_is_not_forced_beside_the_restored_members() {
    let mut cluster = Cluster::start(Options::new(3).flags(QUICK)).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let run = |line: String| succeed(command(&line).current_dir(&folder));
    run(format!("--endpoints={} snapshot save a.db", cluster.url(0)));
    stop(&mut cluster).await;
    for position in [1, 2] {
        fs::remove_dir_all(&cluster.member(position).unwrap().data).unwrap();
        let member = cluster.founding_flags(position).unwrap().join(" ");
        run(format!("snapshot restore a.db {member}"));
    }
    managed::start(&mut cluster, &[1, 2]).await;
    cluster.set_flags(0, &[FORCED]).unwrap();
    assert_refused(&mut cluster, 0, &["run as a quorum", "move it aside"]).await;
}

#[tokio::test]
async fn emptied_members_that_a_forced_one_has_removed_found_no_cluster_later() {
    let mut cluster = Cluster::start(Options::new(3).flags(QUICK)).await.unwrap();
    stop(&mut cluster).await;
    cluster.set_flags(0, &[FORCED]).unwrap();
    start(&mut cluster, 1).await;
    for position in [1, 2] {
        let data = cluster.member(position).unwrap().data.clone();
        fs::remove_dir_all(&data).unwrap();
        cluster.start_member(position).unwrap();
        wait_left(&mut cluster, position).await;
        assert!(data.join("member/REMOVED").exists());
    }
}

#[tokio::test]
async fn a_member_with_another_hosts_certificate_is_not_forced_beside_its_quorum() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "peers").unwrap();
    let right = authority.member("right").unwrap().flags("peer-");
    let mut cluster = without_first(Options::new(3).tls().flags(right)).await;
    let profile = Profile::member("wrong").hosts(&["192.0.2.1"]);
    let wrong = authority.issue("wrong", &profile).unwrap().flags("peer-");
    let flags = Vec::from_iter(wrong.iter().map(String::as_str).chain([FORCED]));
    cluster.set_flags(0, &flags).unwrap();
    assert_refused(
        &mut cluster,
        0,
        &["run as a quorum", "correct the certificates"],
    )
    .await;
}
