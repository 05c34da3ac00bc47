//! The subcommands `gateway` and `grpc-proxy`.

use std::{ffi::OsString, os::unix::process::ExitStatusExt as _, path::Path, process::Command};

use quoin_proto::etcdserverpb::{StatusRequest, maintenance_client::MaintenanceClient};
use quoin_tests::{
    binaries,
    cluster::{Cluster, Options, channel},
    dns::NameServer,
    ports::Reservation,
    process::Process,
    wait,
};

/// Starts a gateway, and returns it with its address.
async fn gateway(log: &Path, flags: &[&str], names: &NameServer) -> (Process, String) {
    let port = Reservation::new().unwrap();
    let address = format!("127.0.0.1:{}", port.port());
    let line = ["gateway", "--listen-addr", &address, "start"];
    let arguments: Vec<OsString> = line.iter().chain(flags).map(OsString::from).collect();
    let environment = [("QUOIN_DNS_SERVER".to_owned(), names.address())];
    let binary = binaries::quoin().unwrap();
    let mut process = Process::spawn("gateway", &binary, &arguments, &environment, log).unwrap();
    let ready = process.wait_output("ready to proxy client requests", wait::DEADLINE);
    ready.await.unwrap();
    (process, address)
}

/// The member that answers on a new connection.
async fn answering(url: &str) -> u64 {
    let mut client = MaintenanceClient::new(channel(url).unwrap());
    let status = client.status(StatusRequest {}).await.unwrap().into_inner();
    status.header.unwrap().member_id
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_gateway_takes_turns_avoids_dead_members_and_verifies_what_dns_lists() {
    let mut cluster = Cluster::start(Options::new(2).tls()).await.unwrap();
    let log = cluster.member(0).unwrap().log.with_file_name("gateway.log");
    let names = NameServer::start().unwrap();
    let ids = [
        answering(&cluster.url(0)).await,
        answering(&cluster.url(1)).await,
    ];
    let endpoints = format!("--endpoints={}", cluster.urls().join(","));
    let (mut process, address) = gateway(&log, &[&endpoints], &names).await;
    let url = format!("https://{address}");
    assert_eq!([answering(&url).await, answering(&url).await], ids);

    // The certificates name the domain `localhost`. The plain record is not used.
    let ports = [0, 1].map(|member| cluster.member(member).unwrap().client_port);
    names.list("_etcd-client-ssl._tcp.localhost", &ports[1..]);
    names.list("_etcd-client._tcp.localhost", &ports[..1]);
    let trusted = format!(
        "--trusted-ca-file={}",
        cluster.tls().unwrap().authority.display()
    );
    let flags = ["--discovery-srv=localhost", &trusted];
    let (_by_dns, address) = gateway(&log.with_extension("dns"), &flags, &names).await;
    for _ in 0..2 {
        assert_eq!(answering(&format!("https://{address}")).await, ids[1]);
    }
    names.list("_etcd-client-ssl._tcp.example.org", &ports);
    let line = ["gateway", "start", "--discovery-srv=example.org", &trusted];
    let (status, text) = run(&line, &names);
    assert!(status == 1 && text.contains("no endpoints found"), "{text}");

    cluster.kill(0).unwrap();
    assert_eq!([answering(&url).await, answering(&url).await], [ids[1]; 2]);
    assert!(process.output().contains("deactivated endpoint"));
    process.terminate().unwrap();
    assert_eq!(
        process.wait_ended(wait::DEADLINE).await.unwrap().signal(),
        Some(15)
    );
}

fn run(line: &[&str], names: &NameServer) -> (i32, String) {
    let mut command = Command::new(binaries::quoin().unwrap());
    let output = command
        .args(line)
        .env("QUOIN_DNS_SERVER", names.address())
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

#[test]
fn subcommands_explain_themselves_and_refuse_bad_arguments() {
    let names = NameServer::start().unwrap();
    let port = Reservation::new().unwrap();
    let own = format!(
        "gateway start --listen-addr=:{0} --endpoints=127.0.0.1:{0}",
        port.port()
    );
    for (line, status, text) in [
        ("gateway", 0, "--retry-delay"),
        ("gateway start --bogus", 1, "unknown flag: --bogus"),
        ("gateway start --retry-delay=soon", 1, "expected a duration"),
        (
            "gateway start --endpoints=x",
            1,
            "error parsing endpoint \"x\"",
        ),
        (&own, 1, "should not resolve to the gateway listen addr"),
        ("grpc-proxy", 0, "etcd grpc-proxy start --endpoints="),
        (
            "grpc-proxy start",
            1,
            "etcd's grpc-proxy works in front of Quoin",
        ),
    ] {
        let found = run(&line.split(' ').collect::<Vec<_>>(), &names);
        assert!(
            found.0 == status && found.1.contains(text),
            "{line}: {found:?}"
        );
    }
}
