//! A cluster that is not ours is left as it was, or not touched at all.

use std::time::Duration;

use quoin_faults::soak::{
    client::PAUSE_MAX,
    fault::Fault,
    live::Live,
    outside::Outside,
    round::{Settings, Target, run},
    workloads::Workload,
};
use quoin_proto::etcdserverpb::{PutRequest, RangeRequest};
use quoin_tests::cluster::{Cluster, Options};

fn put(key: &str) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        ..PutRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_others_is_left_as_it_was() {
    let cluster = Cluster::start(Options::new(3)).await.unwrap();
    cluster.kv(0).unwrap().put(put("theirs/own")).await.unwrap();
    let gentle = Settings {
        seed: 5,
        faults: vec![Fault::MoveLeader, Fault::KillAll],
        workloads: vec![Workload::Bank],
        length: Duration::from_secs(2),
        pause_max: PAUSE_MAX,
        target: Target::Outside(Outside {
            urls: cluster.urls(),
            prefix: "theirs/ours/".to_owned(),
        }),
        live: Live::default(),
    };
    let outcome = run(&gentle).await.unwrap();
    assert_eq!(outcome.verdict.violations, Vec::<String>::new());
    assert!(outcome.verdict.answered_count > 20 && outcome.verdict.events_count > 10);
    let killed = outcome
        .spans
        .iter()
        .any(|span| span.fault == Fault::KillAll);
    assert!(!killed, "{:?}", outcome.spans);
    let everything = RangeRequest {
        key: b"\0".to_vec().into(),
        range_end: b"\0".to_vec().into(),
        ..RangeRequest::default()
    };
    let left = cluster
        .kv(1)
        .unwrap()
        .range(everything)
        .await
        .unwrap()
        .into_inner();
    let keys: Vec<_> = left.kvs.iter().map(|stored| &stored.key[..]).collect();
    assert_eq!(keys, [b"theirs/own"]);
    // Where something lies already, nothing is touched.
    cluster
        .kv(0)
        .unwrap()
        .put(put("theirs/ours/key"))
        .await
        .unwrap();
    let refused = run(&gentle).await.unwrap_err().to_string();
    assert!(
        refused.contains("1 keys lie below \"theirs/ours/\""),
        "{refused}"
    );
    assert!(refused.contains("--prefix"), "{refused}");
}
