//! v3 discovery, with a Quoin that has mutual TLS and authentication as the registry.

use std::fs;

use quoin_proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
    auth_client::AuthClient,
};
use quoin_tests::{
    cluster::{Cluster, Options},
    wait,
};

use crate::{
    peer_transport::logged,
    support::{get, put},
};

const PASSWORD: &str = "open-sesame";

async fn enable_auth(registry: &Cluster) {
    let mut client = AuthClient::new(registry.channel(0).unwrap());
    let root = || "root".to_owned();
    let user = AuthUserAddRequest {
        name: root(),
        password: PASSWORD.to_owned(),
        ..AuthUserAddRequest::default()
    };
    client.user_add(user).await.unwrap();
    client
        .role_add(AuthRoleAddRequest { name: root() })
        .await
        .unwrap();
    let grant = AuthUserGrantRoleRequest {
        user: root(),
        role: root(),
    };
    client.user_grant_role(grant).await.unwrap();
    let enable = async || client.auth_enable(AuthEnableRequest {}).await;
    wait::until("authentication", wait::DEADLINE, enable)
        .await
        .unwrap();
}

/// Starts the last member with flags that make it exit with `text`.
async fn refused(cluster: &mut Cluster, flags: &[&str], text: &str) {
    cluster.set_flags(2, flags).unwrap();
    cluster.start_member(2).unwrap();
    let process = cluster.process(2).unwrap();
    let status = process.wait_ended(wait::DEADLINE).await.unwrap();
    let output = process.output();
    assert!(
        status.code() == Some(1) && output.contains(text),
        "{text}: {output}"
    );
    cluster.kill(2).unwrap();
}

/// The settings of a member as a configuration file.
fn file(cluster: &Cluster, member: usize, registry: &Cluster) -> String {
    let (member, tls) = (cluster.member(member).unwrap(), registry.tls().unwrap());
    let text = serde_json::json!({
        "name": member.name,
        "data-dir": member.data,
        "listen-client-urls": member.client_url(),
        "advertise-client-urls": member.client_url(),
        "listen-peer-urls": member.peer_url(),
        "initial-advertise-peer-urls": member.peer_url(),
        "discovery-config": {"token": "blue", "client": {
            "endpoints": [registry.url(0)],
            "dial-timeout": 9_000_000_000_u64,
            "secure": {
                "cert": tls.client_certificate,
                "key": tls.client_key,
                "cacert": tls.authority,
                "server-name": "localhost",
            },
            "auth": {"username": "root", "password": PASSWORD},
        }},
    });
    let path = member.log.with_extension("yaml");
    fs::write(&path, text.to_string()).unwrap();
    format!("--config-file={}", path.display())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_meet_at_a_registry() {
    let options = Options::new(1).tls().flags(["--bcrypt-cost=4"]);
    let registry = Cluster::start(options).await.unwrap();
    put(&registry, 0, "/_etcd/registry/blue/_config/size", "2").await;
    put(&registry, 0, "/_etcd/registry/bad/_config/size", "0").await;
    enable_auth(&registry).await;
    let tls = registry.tls().unwrap().client_flags();
    let tls = tls
        .iter()
        .map(|flag| flag.replacen("--", "--discovery-", 1));
    // Nothing listens at the first endpoint, and the second has no scheme.
    let closed = Cluster::prepare(Options::new(1)).unwrap();
    let port = registry.member(0).unwrap().client_port;
    let endpoints = format!("--discovery-endpoints={},127.0.0.1:{port}", closed.url(0));
    let user = format!("--discovery-user=root:{PASSWORD}");
    let flags = [
        "--initial-cluster=",
        "--discovery-token=blue",
        &endpoints,
        &user,
    ];
    let mut cluster = Cluster::prepare(Options::new(3).flags(flags).flags(tls)).unwrap();

    cluster.start_member(0).unwrap();
    logged(
        &mut cluster,
        0,
        &["waiting for peers from discovery service"],
    )
    .await;
    for (flag, text) in [
        ("--discovery-token=none", "discovery: size key not found"),
        ("--discovery-token=bad", "discovery: size key is bad"),
        (
            "--discovery-token=",
            "both --discovery-token and --discovery-endpoints must be set",
        ),
        ("--discovery-user=root:wrong", "authentication failed"),
        (
            "--discovery-srv=example.org",
            "multiple discovery or bootstrap flags are set",
        ),
        (
            "--initial-cluster-state=existing",
            "discovery URL should not be set when joining",
        ),
        ("--name=m0", "give each member its own --name"),
    ] {
        refused(&mut cluster, &[flag], text).await;
    }
    let from_file = file(&cluster, 1, &registry);
    cluster.set_flags(1, &[&from_file]).unwrap();
    cluster.start_member(1).unwrap();
    cluster.wait_ready().await.unwrap();
    put(&cluster, 0, "k", "v").await;
    assert_eq!(cluster.members(1).await.unwrap().len(), 2);
    let separate = ["--discovery-user", "root", "--discovery-password", PASSWORD];
    refused(&mut cluster, &separate, "discovery: cluster is full").await;

    // Only a first boot asks.
    drop(registry);
    cluster.kill(1).unwrap();
    cluster.start_member(1).unwrap();
    cluster.wait_ready().await.unwrap();
    assert_eq!(get(&cluster, 1, "k").await.as_deref(), Some("v"));
    for (name, log) in cluster.logs() {
        assert!(!log.contains(PASSWORD), "{name}: {log}");
    }
}
