//! A revert under Kubernetes' controllers, and one above the limits.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use quoin_tests::cluster::{Cluster, Options};
use serde_json::json;

use super::ctl;
use crate::client_tls::command;
use crate::support::{CALM, get, put};

fn object(generation: u32, spec: &str) -> String {
    let metadata = json!({"generation": generation, "ownerReferences": [{"controller": true}]});
    json!({"apiVersion": "v1", "kind": "A", "metadata": metadata, "spec": spec}).to_string()
}

#[tokio::test]
async fn controllers_keep_their_objects_and_deletions_are_shown_first() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let keys = ["deployments", "endpointslices"].map(|it| format!("/registry/{it}/shop/web"));
    let good = put(&cluster, 0, "/registry/namespaces/shop", &object(1, "")).await + 2;
    for value in [object(1, "good"), object(2, "bad")] {
        for key in &keys {
            put(&cluster, 0, key, &value).await;
        }
    }
    for name in (0..25)
        .map(|n| format!("events/shop/{n}"))
        .chain(["secrets/shop/new".into()])
    {
        put(&cluster, 0, &format!("/registry/{name}"), &object(0, "")).await;
    }
    let line = format!("revert /registry/ --namespace=shop --to={good} --yes");
    let told = ctl(&cluster, &line).unwrap();
    assert!(
        told.starts_with("delete  /registry/secrets/shop/new\n"),
        "{told}"
    );
    assert!(
        told.contains("controllers: 1 endpointslices, 25 events."),
        "{told}"
    );
    assert_eq!(get(&cluster, 0, &keys[0]).await.unwrap(), object(3, "good"));
    assert_eq!(get(&cluster, 0, &keys[1]).await.unwrap(), object(2, "bad"));
    assert!(
        ctl(&cluster, &line)
            .unwrap()
            .contains("Nothing was changed")
    );
    ctl(&cluster, &format!("{line} --exact")).unwrap();
    assert_eq!(get(&cluster, 0, &keys[1]).await.unwrap(), object(1, "good"));
}

#[tokio::test]
async fn a_revert_above_the_limit_is_made_in_parts_if_every_member_has_room() {
    let mut cluster = Cluster::start(Options::new(1).flags(CALM)).await.unwrap();
    let learner = cluster.add_member(0, true).await.unwrap();
    cluster.start_member(learner).unwrap();
    for number in 0..34 {
        put(
            &cluster,
            0,
            &format!("app/{number}"),
            &"v".repeat(1_000_000),
        )
        .await;
    }
    ctl(&cluster, "del --prefix app/").unwrap();
    put(&cluster, 0, "app/new", "").await;
    let line = "revert --prefix app/ --to=35 --yes";
    assert!(ctl(&cluster, line).unwrap_err().contains("--in-parts"));
    let smaller = format!("on member {:x}", cluster.member_id(0, 1).await.unwrap());
    let mut run_with = async |flag| {
        cluster.terminate(1).await.unwrap();
        cluster
            .set_flags(1, &["--quota-backend-bytes=80000000", flag])
            .unwrap();
        cluster.start_member(1).unwrap();
        let caught_up =
            quoin_tests::wait::until("the learner", quoin_tests::wait::DEADLINE, async || {
                let status = cluster.status(learner).await.map_err(|it| it.to_string())?;
                let revision = status.header.unwrap().revision;
                (revision == 37).then_some(()).ok_or(revision.to_string())
            });
        caught_up.await.unwrap();
        ctl(&cluster, &format!("{line} --in-parts"))
    };
    let refusal = run_with("--manage-space").await.unwrap_err();
    assert!(refusal.contains("--manage-space leaves"), "{refusal}");
    assert!(refusal.contains(&smaller), "{refusal}");
    let told = run_with("--manage-space=false").await.unwrap();
    assert!(
        told.contains("revision 42: 34 put, 1 deleted. --to=37 undoes"),
        "{told}"
    );
    assert!(ctl(&cluster, line).unwrap().contains("Nothing was changed"));
}

#[tokio::test]
async fn a_revert_with_its_values_outlasts_a_compaction_but_overwrites_no_change() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    for meanwhile in ["put other 1", "del app/a", "put app/a 1", "put app/b 1"] {
        put(&cluster, 0, "app/a", "good").await;
        let to = put(&cluster, 0, "app/b", "good").await;
        put(&cluster, 0, "app/a", "bad").await;
        ctl(&cluster, "del app/b").unwrap();
        let url = cluster.url(0);
        let mut revert = command(&format!(
            "--endpoints={url} revert --prefix app/ --to={to} --in-parts"
        ));
        revert.stdin(Stdio::piped()).stdout(Stdio::null());
        let mut revert = revert.stderr(Stdio::piped()).spawn().unwrap();
        let mut told = BufReader::new(revert.stderr.take().unwrap()).lines();
        assert!(told.any(|line| line.unwrap().contains("[y/N]")));
        ctl(&cluster, meanwhile).unwrap();
        let last = put(&cluster, 0, "other", "").await;
        ctl(&cluster, &format!("compaction {last} --physical")).unwrap();
        revert.stdin.take().unwrap().write_all(b"y\n").unwrap();
        let is_unrelated = meanwhile.contains("other");
        assert_eq!(
            revert.wait().unwrap().success(),
            is_unrelated,
            "{meanwhile}"
        );
        let value = get(&cluster, 0, "app/b").await;
        assert_eq!(value.is_some_and(|it| it == "good"), is_unrelated);
    }
}

#[tokio::test]
async fn a_revert_without_an_answer_says_how_to_undo_it() {
    let cluster = Cluster::start(Options::new(1).interposed()).await.unwrap();
    let good = put(&cluster, 0, "app/a", "good").await;
    let bad = put(&cluster, 0, "app/a", "bad").await;
    let disk = cluster.control(0).unwrap();
    let line = format!("revert --prefix app/ --to={good} --command-timeout=1s");
    let mut revert = command(&format!("--endpoints={} {line}", cluster.url(0)));
    revert.stdin(Stdio::piped()).stdout(Stdio::null());
    let mut revert = revert.stderr(Stdio::piped()).spawn().unwrap();
    let mut told = BufReader::new(revert.stderr.take().unwrap()).lines();
    assert!(told.any(|line| line.unwrap().contains("[y/N]")));
    disk.hang_syncs(true).unwrap();
    revert.stdin.take().unwrap().write_all(b"y\n").unwrap();
    let undo = format!("--to={bad} returns");
    assert!(told.any(|line| line.unwrap().contains(&undo)));
    disk.heal().unwrap();
    assert!(!revert.wait().unwrap().success());
}
