//! `--leader-priority` and `quoinctl endpoint links`.

use quoin_tests::{
    cluster::{Cluster, Options},
    wait,
};
use serde_json::Value;

use crate::client_tls::{command, finish, succeed};

const TIMING: [&str; 2] = ["--heartbeat-interval=50", "--election-timeout=500"];

async fn wait_until_leads(cluster: &Cluster, member: usize) {
    let leads = wait::until("the preferred leader", wait::DEADLINE, async || {
        let leader = cluster.wait_leader().await.unwrap();
        (leader == member).then_some(()).ok_or(leader)
    });
    leads.await.unwrap();
}

#[tokio::test]
async fn leadership_moves_to_the_highest_priority_and_returns_after_a_restart() {
    let mut cluster = Cluster::prepare(Options::new(3).flags(TIMING)).unwrap();
    cluster.set_flags(0, &["--leader-priority=0"]).unwrap();
    cluster.set_flags(2, &["--leader-priority=9"]).unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    wait_until_leads(&cluster, 2).await;
    cluster.kill(2).unwrap();
    wait_until_leads(&cluster, 1).await;
    cluster.start_member(2).unwrap();
    wait_until_leads(&cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn links_are_reported_by_a_learner_and_without_a_leader() {
    let options = Options::new(2).flags(TIMING).flags(["--leader-priority=7"]);
    let mut cluster = Cluster::start(options.flags(["--strict-reconfig-check=false"]))
        .await
        .unwrap();
    let learner = cluster.add_member(0, true).await.unwrap();
    cluster.start_member(learner).unwrap();
    let line = format!("--endpoints={} endpoint links --cluster", cluster.url(0));
    let measured = wait::until("all measurements", wait::DEADLINE, async || {
        let output = succeed(command(&line).arg("--write-out=json"));
        let roles = ["\"leader\"", "\"follower\"", "\"learner\""];
        match roles.iter().all(|role| output.contains(role)) && !output.contains("null") {
            true => Ok(serde_json::from_str::<Value>(&output).unwrap()),
            false => Err(output),
        }
    });
    for member in measured.await.unwrap()["members"].as_array().unwrap() {
        assert_eq!(member["leader_priority"], 7);
        assert_eq!(member["election_timeout_micros"], 500_000);
        assert_eq!(member["peers"].as_array().unwrap().len(), 2);
    }

    cluster.kill(1).unwrap();
    let named = wait::until("the lost voter", wait::DEADLINE, async || {
        let (status, output, errors) = finish(command(&line).arg("--command-timeout=1s"), "");
        assert_eq!(status, 1, "{errors}");
        let is_named = output.contains("cannot reach") && !output.contains("leader");
        is_named.then_some(()).ok_or(output + &errors)
    });
    named.await.unwrap();
}
