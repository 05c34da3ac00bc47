//! A peer that is an etcd is named as such. The stand-in for it answers and asks as etcd 3.7.3
//! was seen to.

use quoin_tests::{
    cluster::{Cluster, Options},
    wait,
};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

const NAMED: &str = "a peer is an etcd";
const ADVICE: &str = "quoinctl import --from-etcd";

/// Member 0 of two, not started yet; an etcd's peer port stands in the place of member 1.
async fn beside_etcd() -> Cluster {
    let cluster = Cluster::prepare(Options::new(2)).unwrap();
    let listener = TcpListener::bind(peer_address(&cluster, 1)).await.unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(answer(stream));
        }
    });
    cluster
}

/// Says nothing before the end of a line.
async fn answer(stream: TcpStream) -> std::io::Result<()> {
    let (mut stream, mut line) = (BufReader::new(stream), Vec::new());
    stream.read_until(b'\n', &mut line).await?;
    let answer = match line.starts_with(b"GET /version ") {
        true => "HTTP/1.0 200 OK\r\n\r\n{\"etcdserver\":\"3.7.3\",\"etcdcluster\":\"3.7.0\"}",
        false => "HTTP/1.1 400 Bad Request\r\n\r\n",
    };
    stream.write_all(answer.as_bytes()).await
}

fn peer_address(cluster: &Cluster, member: usize) -> String {
    let url = cluster.member(member).unwrap().peer_url();
    url.trim_start_matches("http://").to_owned()
}

async fn wait_line(cluster: &mut Cluster, text: &str) {
    let process = cluster.process(0).unwrap();
    let line = process.wait_output(text, wait::DEADLINE).await.unwrap();
    assert!(line.contains(ADVICE), "{line}");
}

#[tokio::test]
async fn an_etcd_that_is_dialled_is_named() {
    let mut cluster = beside_etcd().await;
    cluster.start_member(0).unwrap();
    wait_line(&mut cluster, NAMED).await;
}

#[tokio::test]
async fn an_etcd_is_not_joined() {
    let mut cluster = beside_etcd().await;
    let joins = ["--initial-cluster-state=existing"];
    cluster.set_flags(0, &joins).unwrap();
    cluster.start_member(0).unwrap();
    wait_line(&mut cluster, "cannot join: the peer at").await;
}

#[tokio::test]
async fn an_etcd_that_dials_is_named_once_and_other_http_clients_are_not() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let requests = [
        ("GET /health", "kube-probe/1.31", 0),
        ("GET /raft/probing", "Go-http-client/1.1", 1),
        ("GET /members", "Go-http-client/1.1", 1),
    ];
    for (request, agent, lines_count) in requests {
        let mut stream = TcpStream::connect(peer_address(&cluster, 0)).await.unwrap();
        let request = format!("{request} HTTP/1.1\r\nHost: peer\r\nUser-Agent: {agent}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        // The member closes the connection after it has judged the request.
        let _ = stream.read_to_end(&mut Vec::new()).await;
        if lines_count > 0 {
            wait_line(&mut cluster, NAMED).await;
        }
        let output = cluster.process(0).unwrap().output();
        assert_eq!(output.matches(NAMED).count(), lines_count, "{output}");
    }
}
