//! A client that takes no replies fills a budget, and is named.

use quoin_tests::cluster::{Cluster, Options};
use tokio::io::AsyncWriteExt as _;

use super::observer::Observer;
use crate::{
    connections::{RANGE, call},
    overload::{SMALL_MEMBER, connect_without_window},
    support::{get, put},
};

pub(super) async fn a_client_stalls(observer: &Observer) {
    // The series end with the connection, so the member must not close it between two scrapes.
    let flags = [SMALL_MEMBER, "--client-stall-timeout=1h"];
    let cluster = Cluster::start(Options::new(1).flags(flags)).await.unwrap();
    let member = observer.of(&cluster, 0);
    let of_replies = |name: &str| format!("quoin_budget_{name} budget=\"replies\"");
    let capacity = f64::from(8 << 20);
    (member.constant(&of_replies("capacity_bytes"), capacity..=capacity)).await;
    let value = "v".repeat(20_000);
    put(&cluster, 0, "k", &value).await;

    let mut socket = connect_without_window(&cluster).await;
    let calls = (0..200).flat_map(|number| call(1 + 2 * number, "a", "KV/Range", RANGE));
    socket.write_all(&calls.collect::<Vec<_>>()).await.unwrap();
    member.within(&of_replies("waiting"), 100.0..).await;
    // Half of the lane for small replies.
    member.within(&of_replies("used_bytes"), 1e6..1.2e6).await;
    member.rises(&of_replies("held_back_total")).await;
    let address = socket.local_addr().unwrap();
    let named = format!("quoin_client_held_back_total client=\"{address}\" budget=\"replies\"");
    member.rises(&named).await;
    assert_eq!(get(&cluster, 0, "k").await, Some(value));

    drop(socket);
    member.is(&of_replies("used_bytes"), 0.0).await;
}
