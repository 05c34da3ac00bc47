//! Members that reach each other over TLS and over unix sockets.

use quoin_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quoin_proto::etcdserverpb::{MemberAddRequest, MemberUpdateRequest, MoveLeaderRequest};
use quoin_tests::{
    certificates::{Authority, Issued, Profile},
    cluster::{Cluster, Options},
    http, wait,
    workload::{self, Load},
};
use tokio::net::TcpStream;

use crate::status_cli::wait_status;
use crate::support::{CALM, assert_members_agree, get, put};

/// A member's peer URL with another scheme.
fn url(cluster: &Cluster, member: usize, scheme: &str) -> String {
    let port = cluster.member(member).unwrap().peer_port;
    format!("{scheme}://127.0.0.1:{port}")
}

/// Makes a member listen with these schemes, in a cluster founded with `founded` URLs.
fn set_schemes(
    cluster: &mut Cluster,
    member: usize,
    listen: &[&str],
    founded: &str,
    more: &[String],
) {
    let listen: Vec<_> = listen
        .iter()
        .map(|scheme| url(cluster, member, scheme))
        .collect();
    let all = 0..cluster.members_count();
    let all: Vec<_> = all
        .map(|one| format!("m{one}={}", url(cluster, one, founded)))
        .collect();
    let flags = [
        format!("--listen-peer-urls={}", listen.join(",")),
        format!(
            "--initial-advertise-peer-urls={}",
            url(cluster, member, founded)
        ),
        format!("--initial-cluster={}", all.join(",")),
    ];
    let flags: Vec<&str> = flags.iter().chain(more).map(String::as_str).collect();
    cluster.set_flags(member, &flags).unwrap();
}

/// Waits for a log line of the member's present process that has all `parts`.
pub(crate) async fn logged(cluster: &mut Cluster, member: usize, parts: &[&str]) -> String {
    let process = cluster.process(member).unwrap();
    let what = format!("m{member} to log {parts:?}");
    let found = wait::until(&what, wait::DEADLINE, async || {
        let output = process.output();
        let line = output
            .lines()
            .find(|line| parts.iter().all(|part| line.contains(part)));
        line.map(str::to_owned).ok_or("not yet")
    });
    found.await.unwrap()
}

async fn restart(cluster: &mut Cluster, member: usize) {
    cluster.terminate(member).await.unwrap();
    cluster.start_member(member).unwrap();
    cluster.wait_member_ready(member).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_cluster_moves_to_tls_member_by_member_under_writes() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "ca").unwrap();
    let tls = authority.member("peer").unwrap().flags("peer-");
    let mut cluster = Cluster::start(Options::new(3)).await.unwrap();
    let load = Load::start(&cluster.urls()).unwrap();
    for member in 0..3 {
        set_schemes(&mut cluster, member, &["http", "https"], "http", &tls);
        restart(&mut cluster, member).await;
        load.wait_acknowledged(10).await.unwrap();
    }
    for member in 0..3 {
        let request = MemberUpdateRequest {
            id: cluster.member_id(0, member).await.unwrap(),
            peer_urls: vec![url(&cluster, member, "https")],
        };
        let mut client = cluster.cluster(0).unwrap();
        let update = async || client.member_update(request.clone()).await;
        wait::until("an update", wait::DEADLINE, update)
            .await
            .unwrap();
    }
    for member in 0..3 {
        set_schemes(&mut cluster, member, &["https"], "https", &tls);
        restart(&mut cluster, member).await;
        load.wait_acknowledged(10).await.unwrap();
    }
    let history = load.stop().await;
    assert_members_agree(&cluster).await;
    let found = workload::found(&cluster, 0).await.unwrap();
    assert_eq!(history.broken_promises(&found), Vec::<String>::new());
    for (name, log) in cluster.logs() {
        assert!(!log.contains("rejected connection"), "{name}: {log}");
    }
}

/// The flags with which a release without TLS formed a cluster that has `https` peer URLs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn https_urls_on_plain_ports_are_explained_and_auto_tls_serves_them() {
    let mut cluster = Cluster::prepare(Options::new(2)).unwrap();
    (0..2).for_each(|member| set_schemes(&mut cluster, member, &["http"], "https", &[]));
    cluster.start_all().unwrap();
    let line = logged(&mut cluster, 0, &["peer URL asks for TLS"]).await;
    for member in 0..2 {
        let corrected = format!(" --peer-urls={}", url(&cluster, member, "http"));
        assert!(line.contains(&corrected), "{line}");
    }
    let advice = "quoinctl member update ID --peer-urls=http://HOST:PORT";
    logged(
        &mut cluster,
        0,
        &["rejected connection on peer endpoint", advice],
    )
    .await;
    logged(&mut cluster, 0, &["TLS handshake with peer failed", advice]).await;

    cluster.kill_all().unwrap();
    let auto = ["--peer-auto-tls".to_owned()];
    (0..2).for_each(|member| set_schemes(&mut cluster, member, &["https"], "https", &auto));
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    put(&cluster, 0, "k", "v").await;
    assert_eq!(get(&cluster, 1, "k").await.as_deref(), Some("v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_peer_is_logged_on_both_sides_and_silent_connections_keep_nobody_out() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "ca").unwrap();
    let issue = |name, profile: Profile| authority.issue(name, &profile).unwrap();
    let (good, revoked) = (
        authority.member("peer").unwrap(),
        issue("old", Profile::member("peer")),
    );
    let list = authority.revoke("list", &[&revoked]).unwrap();
    let mut rules = good.flags("peer-");
    rules.push("--peer-cert-allowed-cn=peer".to_owned());
    rules.push(format!("--peer-crl-file={}", list.display()));
    let mut cluster = Cluster::prepare(Options::new(2)).unwrap();
    set_schemes(&mut cluster, 0, &["https"], "https", &rules);
    cluster.start_member(0).unwrap();
    logged(&mut cluster, 0, &["starting with peer TLS"]).await;

    let stranger = Authority::new(folder.path(), "other").unwrap();
    let stranger = stranger
        .issue("stranger", &Profile::member("peer"))
        .unwrap();
    let cases: [(Issued, &str, &str); 5] = [
        (
            authority.member("wrong").unwrap(),
            "client certificate authentication failed",
            "remote error: tls: bad certificate",
        ),
        (revoked, "revoked", "remote error: tls: "),
        (
            issue("expired", Profile::member("peer").expired()),
            "expired",
            "tls: expired",
        ),
        (
            stranger,
            "unknown authority",
            "tls: unknown certificate authority",
        ),
        (
            issue("far", Profile::member("peer").hosts(&["10.1.2.3"])),
            "x509: certificate is valid for 10.1.2.3, not 127.0.0.1",
            "does not cover the address",
        ),
    ];
    for (dialling, cause, heard) in cases {
        let mut flags = good.flags("peer-");
        flags.push(format!(
            "--peer-client-cert-file={}",
            dialling.certificate.display()
        ));
        flags.push(format!("--peer-client-key-file={}", dialling.key.display()));
        set_schemes(&mut cluster, 1, &["https"], "https", &flags);
        cluster.start_member(1).unwrap();
        let refused = [
            "rejected connection on peer endpoint",
            "\"remote-addr\":\"127.0.0.1:",
            cause,
        ];
        logged(&mut cluster, 0, &refused).await;
        let (url, failed) = (url(&cluster, 0, "https"), "TLS handshake with peer failed");
        logged(&mut cluster, 1, &[failed, &url, heard]).await;
        cluster.kill(1).unwrap();
    }

    // A peer that accepts and says nothing.
    cluster.process(0).unwrap().pause().unwrap();
    cluster.start_member(1).unwrap();
    logged(&mut cluster, 1, &["did not finish the handshake"]).await;
    cluster.kill(1).unwrap();
    cluster.process(0).unwrap().resume().unwrap();

    // More than the 256 that may be unfinished at a time.
    let address = ("127.0.0.1", cluster.member(0).unwrap().peer_port);
    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(TcpStream::connect(address).await.unwrap());
    }
    set_schemes(&mut cluster, 1, &["https"], "https", &good.flags("peer-"));
    cluster.start_member(1).unwrap();
    cluster.wait_ready().await.unwrap();
    put(&cluster, 1, "k", "v").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_joins_over_tls_and_is_told_why_plain_text_is_refused() {
    let options = Options::new(1)
        .tls()
        .flags(["--peer-cert-allowed-hostname=localhost"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    put(&cluster, 0, "k", "v").await;
    let joiner = cluster.add_member(0, true).await.unwrap();
    let (first, own) = (url(&cluster, 0, "http"), url(&cluster, joiner, "https"));
    let mistaken = format!("--initial-cluster=m0={first},m1={own}");
    cluster.set_flags(joiner, &[&mistaken]).unwrap();
    cluster.start_member(joiner).unwrap();
    // A forced start of any release compares this text.
    let cause = "tls: first record does not look like a TLS handshake: plain text was sent to a \
                 TLS peer port; the peer URL must begin with https:// or unixs://";
    logged(&mut cluster, joiner, &["cannot fetch cluster info", cause]).await;
    logged(
        &mut cluster,
        0,
        &["rejected connection on peer endpoint", cause],
    )
    .await;

    cluster.kill(joiner).unwrap();
    cluster.set_flags(joiner, &[]).unwrap();
    cluster.start_member(joiner).unwrap();
    cluster.promote_member(0, joiner).await.unwrap();
    assert_eq!(get(&cluster, joiner, "k").await.as_deref(), Some("v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_found_and_join_a_cluster_over_unix_sockets() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "ca").unwrap();
    let tls = authority.member("peer").unwrap().flags("peer-");
    let socket =
        |scheme: &str, name: &str| format!("{scheme}://{}/{name}", folder.path().display());
    let urls = [
        socket("unix", "0"),
        socket("unixs", "1"),
        socket("unixs", "2"),
    ];
    let named: Vec<_> = (0..3)
        .map(|member| format!("m{member}={}", urls[member]))
        .collect();
    let mut cluster = Cluster::prepare(Options::new(3).flags(&tls)).unwrap();
    for (member, url) in urls.iter().enumerate() {
        let (listed, state) = if member < 2 {
            (2, "new")
        } else {
            (3, "existing")
        };
        let flags = [
            format!("--listen-peer-urls={url}"),
            format!("--initial-advertise-peer-urls={url}"),
            format!("--initial-cluster={}", named[..listed].join(",")),
            format!("--initial-cluster-state={state}"),
            format!("--advertise-client-urls={}", socket("unix", "clients")),
        ];
        cluster
            .set_flags(member, &flags.each_ref().map(String::as_str))
            .unwrap();
    }
    (0..2).for_each(|member| cluster.start_member(member).unwrap());
    cluster.wait_ready().await.unwrap();
    put(&cluster, 1, "k", "v").await;

    let request = MemberAddRequest {
        peer_urls: vec![urls[2].clone()],
        is_learner: false,
    };
    let mut client = cluster.cluster(0).unwrap();
    let add = async || client.member_add(request.clone()).await;
    wait::until("a new member", wait::DEADLINE, add)
        .await
        .unwrap();
    cluster.start_member(2).unwrap();
    cluster.wait_member_ready(2).await.unwrap();
    assert_eq!(get(&cluster, 2, "k").await.as_deref(), Some("v"));
    for member in cluster.members(2).await.unwrap() {
        assert_eq!(member.client_urls, [socket("unix", "clients")]);
    }
    cluster.terminate(2).await.unwrap();
    assert!(folder.path().join("1").exists() && !folder.path().join("2").exists());
}

/// Open connections outlive the names of their sockets, but no new one can be made.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_follower_that_could_not_pass_writes_on_is_not_healthy() {
    let folder = tempfile::tempdir().unwrap();
    let (sockets, hidden) = (folder.path().join("sockets"), folder.path().join("hidden"));
    std::fs::create_dir(&sockets).unwrap();
    let urls = [0, 1, 2].map(|member| format!("unix://{}/{member}", sockets.display()));
    let mut cluster = Cluster::prepare(Options::new(3).flags([CALM[0]])).unwrap();
    for (member, url) in urls.iter().enumerate() {
        let [m0, m1, m2] = &urls;
        let flags = [
            format!("--listen-peer-urls={url}"),
            format!("--initial-advertise-peer-urls={url}"),
            format!("--initial-cluster=m0={m0},m1={m1},m2={m2}"),
        ];
        (cluster.set_flags(member, &flags.each_ref().map(String::as_str))).unwrap();
    }
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    let old = cluster.wait_leader().await.unwrap();
    let (leader, follower) = ((old + 1) % 3, (old + 2) % 3);
    let header = cluster.status(leader).await.unwrap().header;
    let target_id = header.unwrap().member_id;
    let port = cluster.member(follower).unwrap().client_port;
    // A member keeps a connection for writes to a former leader, and to a peer that seems far, as
    // after a slow first ping. The two restarts end both kinds.
    restart(&mut cluster, follower).await;
    let quick = format!(
        r#"etcd_network_peer_round_trip_time_seconds_bucket{{To="{target_id:x}",le="0.0128"}}"#
    );
    let is_near = wait::until("a quick ping", wait::DEADLINE, async || {
        let count = http::sample(port, &quick)
            .await
            .map_err(|it| it.to_string())?;
        (count > 0.0).then_some(()).ok_or(String::new())
    });
    is_near.await.unwrap();
    restart(&mut cluster, leader).await;
    wait_status(&cluster, "", 0, &[]).await;
    std::fs::rename(&sockets, &hidden).unwrap();
    let mut maintenance = MaintenanceClient::new(cluster.channel(old).unwrap());
    let moved = maintenance.move_leader(MoveLeaderRequest { target_id });
    moved.await.unwrap();
    let wait_health = async |text: &str| {
        let found = wait::until(text, wait::DEADLINE, async || {
            let (_, health) = http::get(port, "/health").await.unwrap();
            health.contains(text).then_some(()).ok_or(health)
        });
        found.await.unwrap();
    };
    wait_health("cannot pass writes on").await;
    std::fs::rename(&hidden, &sockets).unwrap();
    wait_health("true").await;
    put(&cluster, follower, "k", "v").await;
}
