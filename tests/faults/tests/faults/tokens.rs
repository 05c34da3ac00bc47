//! What tokens are for.

use std::sync::{Arc, atomic::AtomicBool};

use quoin_faults::soak::{
    addresses::Addresses,
    client::{PAUSE_MAX, Shared},
    recorder::{How, Recorder},
    told::Told,
    wire::Wire,
    workloads::contend::stalled,
};
use quoin_tests::cluster::{Cluster, Options};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_token_keeps_a_holder_that_stalled_from_harm() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let recorder = Arc::new(Recorder::default());
    let shared = Shared {
        wire: Wire::new("", Arc::clone(&recorder)),
        recorder,
        addresses: Addresses::new(cluster.urls()),
        told: Told::new(1),
        pause_max: PAUSE_MAX,
        stop: Arc::new(AtomicBool::new(false)),
    };
    let (late, counters) = stalled(&shared).await.unwrap();
    assert_eq!(late, [How::Refused, How::Answered]);
    // Two raises each were asked for. With tokens one was refused; without, both were
    // accepted, and one of them is lost.
    assert_eq!(counters, [1, 1]);
}
