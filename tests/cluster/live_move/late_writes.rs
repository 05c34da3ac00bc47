//! A write or a fence reaches etcd's log long after its caller has given up.

use std::sync::Arc;

use parking_lot::Mutex;
use quoin_proto::quoinapipb::move_request::Verb;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving::{self, as_etcd};
use quoin_tests::wait;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, tcp::OwnedWriteHalf};

use super::support::{assert_same, ctl, eventually, force, grant, pair, problem, restart};
use crate::every_metric::arm;
use crate::support::{CALM, get, put};

const KEY: &str = "created-and-deleted";

/// What a frozen sender's system still has to send, and where to.
type Held = Arc<Mutex<Option<(Vec<u8>, OwnedWriteHalf)>>>;

/// Passes connections on to `port`. The first one that carries [`KEY`] stops there, and stays open.
async fn relay(listener: TcpListener, port: u16, held: Held) {
    loop {
        let (mut from_caller, mut to_caller) = listener.accept().await.unwrap().0.into_split();
        let etcd = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let ((mut from_etcd, mut to_etcd), held) = (etcd.into_split(), Arc::clone(&held));
        tokio::spawn(async move {
            let _ = tokio::io::copy(&mut from_etcd, &mut to_caller).await;
            tokio::io::copy(&mut from_etcd, &mut tokio::io::sink()).await
        });
        tokio::spawn(async move {
            let mut bytes = Vec::with_capacity(1 << 16);
            while from_caller.read_buf(&mut bytes).await? > 0 {
                if memchr::memmem::find(&bytes, KEY.as_bytes()).is_some() && held.lock().is_none() {
                    *held.lock() = Some((bytes, to_etcd));
                    return std::future::pending().await;
                }
                to_etcd.write_all(&bytes).await?;
                bytes.clear();
            }
            std::io::Result::Ok(())
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn etcd_refuses_a_former_leaders_write_after_its_key_was_deleted() {
    let etcd = Cluster::start(as_etcd(Options::new(1))).await.unwrap();
    put(&etcd, 0, "old", "1").await;
    let (listener, held) = (
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        Held::default(),
    );
    let urls = [format!("http://{}", listener.local_addr().unwrap())];
    let port = etcd.member(0).unwrap().client_port;
    tokio::spawn(relay(listener, port, Arc::clone(&held)));
    let follower = moving::start_follower(Options::new(1).flags(CALM), &urls);
    let mut quoin = follower.await.unwrap();
    force(&quoin, Verb::Cut).await;
    put(&quoin, 0, KEY, "v").await;

    let is_held = wait::until("the write", moving::DEADLINE, async || {
        held.lock().as_ref().map(drop).ok_or("not sent")
    });
    tokio::select! {
        () = force(&quoin, Verb::Back) => panic!("the rollback has ended without its write"),
        is_held = is_held => is_held.unwrap(),
    }
    quoin.kill(0).unwrap();
    quoin.start_member(0).unwrap();
    quoin.wait_member_ready(0).await.unwrap();
    force(&quoin, Verb::Back).await;
    assert_eq!(ctl(&etcd, &format!("del {KEY}")).unwrap(), "1");

    let deleted = put(&etcd, 0, "old", "2").await;
    let (bytes, mut to_etcd) = held.lock().take().unwrap();
    to_etcd.write_all(&bytes).await.unwrap();
    // Nothing shows a refused message, so these give a taken one the time to commit.
    for count in 1..=20 {
        assert_eq!(put(&etcd, 0, "old", "3").await, deleted + count);
    }
    assert_eq!(get(&etcd, 0, KEY).await, None);
    assert_same(&etcd, &quoin).await;
}

/// Reverse replication that has lifted the fence.
async fn replicating(etcd_members_count: usize) -> (Cluster, Cluster) {
    let (etcd, quoin) = pair(as_etcd(Options::new(etcd_members_count)), 1).await;
    let cut = "move cut --yes --force --max-pause=20s --reverse-replication";
    ctl(&quoin, cut).unwrap();
    put(&quoin, 0, "first", "replayed").await;
    eventually(&etcd, "get first --consistency=s", "replayed").await;
    (etcd, quoin)
}

#[tokio::test]
async fn a_member_that_may_hold_a_write_stops_the_replay_until_it_is_gone() {
    let (mut etcd, mut quoin) = replicating(3).await;
    let (sound, frozen) = (0, 1 + etcd.wait_leader().await.unwrap() % 2);
    let frozen_id = etcd.member_id(frozen, frozen).await.unwrap();
    etcd.process(frozen).unwrap().pause().unwrap();
    restart(&mut quoin, &[]).await;
    put(&quoin, 0, "second", "v").await;
    let held = format!("etcdctl member remove {frozen_id:x}");
    problem(&quoin, &held).await;
    assert_eq!(get(&etcd, sound, "second").await, None);

    // A closed port lets reverse replication go on, but no rollback.
    etcd.kill(frozen).unwrap();
    eventually(&etcd, "get second --consistency=s --keys-only", "second").await;
    let back = force(&quoin, Verb::Back);
    tokio::pin!(back);
    tokio::select! {
        () = &mut back => panic!("the rollback has ended beside a member that may be stopping"),
        _ = problem(&quoin, &held) => {}
    }
    etcd.remove_member(sound, frozen).await.unwrap();
    back.await;
}

#[tokio::test]
async fn a_removed_member_that_is_still_in_follow_stops_no_rollback() {
    let (mut etcd, quoin) = pair(as_etcd(Options::new(3)), 1).await;
    force(&quoin, Verb::Cut).await;
    // The idle connection for commands leads to etcd's leader.
    let leader = etcd.wait_leader().await.unwrap();
    etcd.remove_member((leader + 1) % 3, leader).await.unwrap();
    etcd.kill(leader).unwrap();
    etcd.wait_leader().await.unwrap();
    put(&quoin, 0, "new", "v").await;
    let back = ctl(&quoin, "move back --yes --max-pause=20s").unwrap();
    assert!(back.contains("etcd has every change"), "{back}");
}

#[tokio::test]
async fn a_lease_whose_grant_arrives_late_is_revoked() {
    let (etcd, mut quoin) = replicating(1).await;
    restart(&mut quoin, &[]).await;
    // The new leader has listed etcd's leases by then.
    problem(&quoin, "outwaits earlier writes").await;
    grant(&etcd, 600);
    force(&quoin, Verb::Back).await;
    assert_eq!(ctl(&etcd, "lease list").unwrap(), "found 0 leases");
}

#[tokio::test]
async fn an_abort_after_a_failed_cutover_names_a_member_that_it_cannot_ask() {
    let etcd = Cluster::start(as_etcd(Options::new(3))).await.unwrap();
    let urls = [etcd.url(0), etcd.url(1)];
    let follower = moving::start_follower(Options::new(1).flags(CALM), &urls);
    let quoin = follower.await.unwrap();
    arm(&quoin, 0, "move-before-drain", "pause").await;
    ctl(&quoin, "move cut --yes --force --max-pause=1s").unwrap_err();
    let id = etcd.member_id(2, 2).await.unwrap();
    let doubt = format!("member {id:x} is missing from --follow; if it hangs");
    eventually(&quoin, "move abort", &doubt).await;
}

#[tokio::test]
async fn an_abort_confirms_no_lifted_fence_beside_a_member_that_may_still_raise_it() {
    let (mut etcd, quoin) = pair(as_etcd(Options::new(3)), 1).await;
    arm(&quoin, 0, "move-before-drain", "pause").await;
    let failed = ctl(&quoin, "move cut --yes --force --max-pause=1s").unwrap_err();
    assert!(failed.contains("has no fence of its own"), "{failed}");

    let down_id = etcd.member_id(2, 2).await.unwrap();
    etcd.kill(2).unwrap();
    let doubt = format!("its member {down_id:x} hangs or is down");
    eventually(&quoin, "move abort", &doubt).await;
    let refusal = ctl(&quoin, "move abort").unwrap_err();
    assert!(!refusal.contains("has no fence"), "{refusal}");
    etcd.start_member(2).unwrap();
    eventually(&quoin, "move abort", "has no fence of its own").await;
}
