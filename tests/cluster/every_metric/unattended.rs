//! A member that has repaired itself, and whose history fills its quota.

use std::fs;

use quoin_proto::etcdserverpb::PutRequest;
use quoin_tests::cluster::{Cluster, Options};

use super::{observer::Observer, random_value};
use crate::support::put_request;

/// As 0.12.0 writes it.
const RECORD: &str = include_str!("../../testdata/repair.json");

pub(super) async fn it_helps_itself(observer: &Observer) {
    let flags = [
        "--self-repair",
        "--manage-space",
        "--quota-backend-bytes=2000000",
    ];
    let mut cluster = Cluster::prepare(Options::new(1).flags(flags)).unwrap();
    let data = &cluster.member(0).unwrap().data;
    fs::create_dir_all(data).unwrap();
    fs::write(data.join("repair.json"), RECORD).unwrap();
    crate::managed::start(&mut cluster, &[0]).await;
    let member = observer.of(&cluster, 0);
    member
        .constant("quoin_self_repair_timestamp_seconds", 1e9..)
        .await;
    member.is("quoin_space_compactions_total", 0.0).await;
    for _ in 0..17 {
        let request = PutRequest {
            value: random_value(100_000).into(),
            ..put_request("k", "")
        };
        cluster.kv(0).unwrap().put(request).await.unwrap();
    }
    member.within("quoin_space_compactions_total", 1.0..).await;
}
