//! A CA file that rejects the peers, while the connections to them stay open.

use std::fs;

use quoin_tests::certificates::Authority;
use quoin_tests::cluster::{Cluster, Options};

use super::observer::Observer;
use crate::client_tls::{command, finish};

pub(super) async fn a_ca_file_is_replaced(observer: &Observer) {
    let mut cluster = Cluster::start(Options::new(3).tls()).await.unwrap();
    let (tls, folder) = (cluster.tls().unwrap().clone(), tempfile::tempdir().unwrap());
    let bundle = folder.path().join("peers.crt");
    fs::copy(&tls.authority, &bundle).unwrap();
    cluster.terminate(0).await.unwrap();
    let flag = format!("--peer-trusted-ca-file={}", bundle.display());
    cluster.set_flags(0, &[&flag]).unwrap();
    cluster.start_member(0).unwrap();
    cluster.wait_ready().await.unwrap();
    let other = Authority::new(folder.path(), "other").unwrap();
    fs::copy(&other.certificate, &bundle).unwrap();
    let member = observer.of(&cluster, 0);
    member.within("quoin_peer_redials_failing", 1.0..).await;
    let line = format!(
        "--endpoints={} {} status",
        cluster.url(0),
        tls.client_flags().join(" ")
    );
    let (_, told, _) = finish(&mut command(&line), "");
    assert!(
        told.contains("could not connect") && told.contains("still take: 0"),
        "{told}"
    );
    fs::copy(&tls.authority, &bundle).unwrap();
    member.is("quoin_peer_redials_failing", 0.0).await;
}
