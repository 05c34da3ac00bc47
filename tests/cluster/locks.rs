//! The Lock and Election services where traces cannot show them: contention, callers that go
//! away, and tokens that end during a wait.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join_all;
use quoin_tests::{
    cluster::{Cluster, Options},
    wait,
};
use serde_json::{Value, json};

use crate::{caller::Caller, support::CALM};

async fn member_with_leases() -> (Cluster, Caller) {
    let options = Options::new(1).flags(["--bcrypt-cost=4"]);
    let cluster = Cluster::start(options).await.unwrap();
    let caller = Caller::new(&cluster, 0);
    for id in 1..=3 {
        caller
            .ok("Lease.LeaseGrant", json!({"ID": id, "TTL": 600}))
            .await;
    }
    (cluster, caller)
}

fn ticket(lease: usize) -> Value {
    json!({"name": "q", "lease": lease})
}

/// Waits until the queue `q` has this many keys.
async fn queue_reaches(caller: &Caller, count: u64) {
    let reached = wait::until("the queue's length", wait::DEADLINE, async || {
        let keys = caller
            .ok("KV.Range", json!({"key": "q/", "range_end": "q0"}))
            .await;
        (keys["count"] == count)
            .then_some(())
            .ok_or(keys.to_string())
    });
    reached.await.unwrap();
}

#[tokio::test]
async fn clients_of_three_members_hold_a_lock_one_at_a_time() {
    let cluster = Cluster::start(Options::new(3).flags(CALM)).await.unwrap();
    let is_held = AtomicBool::new(false);
    let client = async |lease: usize| {
        let caller = Caller::new(&cluster, lease % 3);
        caller
            .ok("Lease.LeaseGrant", json!({"ID": lease, "TTL": 600}))
            .await;
        for _ in 0..4 {
            let held = caller.ok("Lock.Lock", ticket(lease)).await;
            assert!(!is_held.swap(true, Ordering::Relaxed), "two holders");
            caller.ok("KV.Put", json!({"key": "work"})).await;
            is_held.store(false, Ordering::Relaxed);
            caller.ok("Lock.Unlock", json!({"key": held["key"]})).await;
        }
    };
    join_all((1..=6).map(client)).await;
}

#[tokio::test]
async fn a_waiter_that_cancels_or_times_out_leaves_the_queue() {
    let (_cluster, caller) = member_with_leases().await;
    caller.ok("Lock.Lock", ticket(1)).await;
    let waiter = caller.open("Lock.Lock", ticket(2)).await;
    queue_reaches(&caller, 2).await;
    drop(waiter);
    queue_reaches(&caller, 1).await;
    let hurried = caller.with("grpc-timeout", "100m");
    hurried
        .call("Election.Campaign", ticket(3))
        .await
        .unwrap_err();
    queue_reaches(&caller, 1).await;
    let holder = caller.ok("Election.Leader", json!({"name": "q"})).await;
    assert_eq!(holder["kv"]["key"], "q/1");
}

#[tokio::test]
async fn a_candidate_whose_lease_ended_is_not_told_that_it_leads() {
    let (_cluster, caller) = member_with_leases().await;
    caller.ok("Election.Campaign", ticket(1)).await;
    let mut second = caller.open("Election.Campaign", ticket(2)).await;
    queue_reaches(&caller, 2).await;
    let mut third = caller.open("Election.Campaign", ticket(3)).await;
    queue_reaches(&caller, 3).await;
    for lease in [2, 1] {
        caller.ok("Lease.LeaseRevoke", json!({"ID": lease})).await;
    }
    assert_eq!(second.next().await, Err("election: not leader".into()));
    assert_eq!(third.next().await.unwrap()["leader"]["key"], "q/3");
}

#[tokio::test]
async fn a_waiter_outlives_its_token_but_not_its_permission() {
    let (_cluster, anonymous) = member_with_leases().await;
    let root = anonymous.enable_auth().await;
    let mut waiters = Vec::new();
    root.ok("Lock.Lock", ticket(1)).await;
    for (lease, name) in [(2, "kept"), (3, "revoked")] {
        root.add_user(name, &[("READWRITE", "q/", "q0")]).await;
        let user = anonymous.login(name).await;
        waiters.push(user.open("Lock.Lock", ticket(lease)).await);
        queue_reaches(&root, lease as u64).await;
    }
    let change = json!({"name": "kept", "password": "new"});
    root.ok("Auth.UserChangePassword", change).await;
    root.ok("Auth.RoleDelete", json!({"role": "revoked"})).await;
    let refusal = waiters[1].next().await.unwrap_err();
    assert!(refusal.ends_with("permission denied"), "{refusal}");
    root.ok("Lock.Unlock", json!({"key": "q/1"})).await;
    assert_eq!(waiters[0].next().await.unwrap()["key"], "q/2");
}

#[tokio::test]
async fn an_abandoned_call_does_not_release_the_lock_that_its_retry_holds() {
    let mut cluster = Cluster::start(Options::new(3).flags(CALM)).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let follower = (leader + 1) % 3;
    let caller = Caller::new(&cluster, leader);
    for id in 1..=2 {
        caller
            .ok("Lease.LeaseGrant", json!({"ID": id, "TTL": 600}))
            .await;
    }
    caller.ok("Lock.Lock", ticket(1)).await;
    let stalled = Caller::new(&cluster, follower);
    let abandoned = stalled.open("Lock.Lock", ticket(2)).await;
    queue_reaches(&stalled, 2).await;
    cluster.process(follower).unwrap().pause().unwrap();
    drop(abandoned);
    caller.ok("Lock.Unlock", json!({"key": "q/1"})).await;
    caller.ok("Lock.Lock", ticket(2)).await;
    cluster.process(follower).unwrap().resume().unwrap();
    // The follower proposes in order, so its clean-up is applied before the last of these.
    for _ in 0..3 {
        stalled.ok("KV.Put", json!({"key": "barrier"})).await;
    }
    let holder = caller.ok("Election.Leader", json!({"name": "q"})).await;
    assert_eq!(holder["kv"]["key"], "q/2");
}
