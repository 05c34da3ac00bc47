//! Every exported metric moves.
//!
//! The scenarios scrape real members through one [`Observer`] and assert the values that etcd
//! would show. At the end, every family that a member exported or that the server declares must
//! have moved, or be a constant whose value a scenario asserted. A new metric therefore needs a
//! scenario here. Some scenarios use failpoints, which only debug builds have.
#![cfg(debug_assertions)]

mod archive;
mod budgets;
mod clock;
mod fork;
mod key_file;
mod logs;
mod moving;
mod observer;
mod one_member;
mod outages;
mod redials;
mod set_aside;
mod snapshots;
mod unattended;
mod upgrade;

use std::collections::BTreeSet;

use quoin_server::telemetry::metrics::Metrics;
use quoin_tests::{cluster::Cluster, http};

use self::observer::Observer;

/// Names that a release has exported. Dashboards use them, so none may go.
const RELEASED: &str = include_str!("../../testdata/metric_names.txt");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_exported_metric_moves_or_is_a_checked_constant() {
    let observer = Observer::default();
    tokio::join!(
        Box::pin(one_member::requests(&observer)),
        Box::pin(one_member::storage(&observer)),
        Box::pin(archive::its_objects_are_lost(&observer)),
        Box::pin(budgets::a_client_stalls(&observer)),
        Box::pin(clock::it_is_behind(&observer)),
        Box::pin(fork::two_members_are_forced(&observer)),
        Box::pin(key_file::it_is_lost_and_found(&observer)),
        Box::pin(key_file::a_jwt_secret_is_lost(&observer)),
        Box::pin(logs::an_output_is_full(&observer)),
        Box::pin(moving::its_fence_is_lifted(&observer)),
        Box::pin(outages::members_fail(&observer)),
        Box::pin(outages::a_state_differs(&observer)),
        Box::pin(redials::a_ca_file_is_replaced(&observer)),
        Box::pin(set_aside::the_operator_deletes_it(&observer)),
        Box::pin(snapshots::learners_catch_up(&observer)),
        Box::pin(unattended::it_helps_itself(&observer)),
        Box::pin(upgrade::it_is_finalized(&observer)),
    );
    let mut families = observer.families();
    families.extend(Metrics::new(true).unwrap().declared_names().to_vec());
    let proven = observer.proven();
    let still: Vec<_> = families.difference(&proven).collect();
    assert!(still.is_empty(), "no scenario moves {still:#?}");
    let released: BTreeSet<_> = RELEASED.lines().map(str::to_owned).collect();
    let gone: Vec<_> = released.difference(&families).collect();
    assert!(gone.is_empty(), "no longer exported: {gone:#?}");
    let new: Vec<_> = families.difference(&released).collect();
    assert!(new.is_empty(), "add to testdata/metric_names.txt: {new:#?}");
}

/// Arms a failpoint of a running member; `off` releases a thread that it has paused.
pub(crate) async fn arm(cluster: &Cluster, member: usize, failpoint: &str, actions: &str) {
    let path = format!("/debug/failpoints/{failpoint}");
    let reply = http::send_to(cluster.member(member).unwrap(), "PUT", &path, actions).await;
    assert_eq!(reply.unwrap(), (204, String::new()));
}

/// A value that does not compress.
fn random_value(bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    rand::fill(&mut value[..]);
    value
}

/// Writes `count` keys below `large/` with values of 256 KiB.
async fn put_large(cluster: &Cluster, count: usize) {
    let (mut kv, value) = (cluster.kv(0).unwrap(), random_value(256 << 10));
    for number in 0..count {
        let mut request = crate::support::put_request(&format!("large/{number}"), "");
        request.value = value.clone().into();
        kv.put(request).await.unwrap();
    }
}
