//! Short forms for the tests of moves.

use std::process::Command;

use quoin_proto::etcdserverpb::{HashKvRequest, PutRequest, maintenance_client::MaintenanceClient};
use quoin_proto::quoinapipb::{MoveRequest, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{binaries, moving, wait};

use crate::support::{CALM, incompressible, put_request, revision};

/// A source of one member, and its follower.
pub(super) async fn pair(source: Options, followers_count: usize) -> (Cluster, Cluster) {
    let source = Cluster::start(source.flags(["--bcrypt-cost=4"]))
        .await
        .unwrap();
    for line in [
        "put kept 1",
        "put gone 1",
        "put kept 2",
        "del gone",
        "compaction 4",
        "put old 1",
    ] {
        ctl(&source, line).unwrap();
    }
    let options = Options::new(followers_count)
        .flags(CALM)
        .flags(["--follow-user=root:secret"]);
    let follower = moving::start_follower(options, &source.urls())
        .await
        .unwrap();
    assert_same(&source, &follower).await;
    (source, follower)
}

/// Runs quoinctl at the first member; the output, or else the errors.
pub(super) fn ctl(cluster: &Cluster, line: &str) -> Result<String, String> {
    let mut command = Command::new(binaries::quoinctl().unwrap());
    command.args([
        "--command-timeout=60s",
        "--dial-timeout=60s",
        "--endpoints",
        &cluster.url(0),
    ]);
    let output = command.args(line.split(' ')).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(text(&output.stdout) + &text(&output.stderr)),
    }
}

/// Waits until the output or the errors of `line` contain `text`.
pub(super) async fn eventually(cluster: &Cluster, line: &str, text: &str) {
    let seen = wait::until(line, moving::DEADLINE, async || {
        let (Ok(said) | Err(said)) = ctl(cluster, line);
        said.contains(text).then_some(()).ok_or(said)
    });
    seen.await.unwrap();
}

/// Returns the lease's id in hexadecimal.
pub(super) fn grant(cluster: &Cluster, ttl: u32) -> String {
    ctl(cluster, &format!("lease grant {ttl}"))
        .unwrap()
        .split(' ')
        .nth(1)
        .unwrap()
        .to_owned()
}

/// The message with which a put is refused.
pub(super) async fn refusal(cluster: &Cluster) -> String {
    cluster
        .kv(0)
        .unwrap()
        .put(put_request("refused", ""))
        .await
        .unwrap_err()
        .message()
        .to_owned()
}

pub(super) async fn force(cluster: &Cluster, verb: Verb) {
    moving::complete(
        cluster,
        0,
        MoveRequest {
            force: true,
            ..moving::request(verb)
        },
    )
    .await
    .unwrap();
}

/// Waits until all members of both have the same revisions and history, and neither is seeding.
pub(super) async fn assert_same(one: &Cluster, other: &Cluster) {
    let same = wait::until("equal hashes", moving::DEADLINE, async || {
        let mut hashes = Vec::new();
        for cluster in [one, other] {
            for member in cluster.running() {
                let mut client = MaintenanceClient::new(cluster.channel(member).unwrap());
                let reply = client
                    .hash_kv(HashKvRequest::default())
                    .await
                    .map_err(|it| it.to_string())?
                    .into_inner();
                hashes.push((reply.hash, reply.hash_revision, reply.compact_revision));
            }
        }
        hashes.dedup();
        (hashes.len() == 1)
            .then_some(())
            .ok_or(format!("{hashes:?}"))
    });
    same.await.unwrap();
}

/// Waits until the status has a problem with `text`, and returns the whole problem.
pub(super) async fn problem(cluster: &Cluster, text: &str) -> String {
    let named = moving::wait_status(cluster, text, |it| it.problem.contains(text));
    named.await.unwrap().problem
}

/// Restarts the first member with other flags.
pub(super) async fn restart(cluster: &mut Cluster, flags: &[&str]) {
    cluster.terminate(0).await.unwrap();
    cluster.set_flags(0, flags).unwrap();
    cluster.start_all().unwrap();
    wait_serving(cluster).await;
}

/// A standby serves no linearizable read.
pub(super) async fn wait_serving(cluster: &Cluster) {
    eventually(cluster, "get kept --consistency=s -w fields", "Revision").await;
}

/// Puts `count` keys with 100 KB each, and returns the last revision.
pub(super) async fn fill(cluster: &Cluster, prefix: &str, count: u64) -> i64 {
    for n in 0..count {
        let request = PutRequest {
            value: incompressible(n, 100_000).into(),
            ..put_request(&format!("{prefix}{n}"), "")
        };
        cluster.kv(0).unwrap().put(request).await.unwrap();
    }
    revision(cluster, 0).await
}

pub(super) fn follow(source: &Cluster) -> String {
    format!("--follow={}", source.url(0))
}
