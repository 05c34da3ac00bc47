//! `move abort` and the command that it meets agree with what the log decides.

use std::time::{Duration, Instant};

use quoin_client::{Client, Config};
use quoin_proto::quoinapipb::{MovePhase, MoveRequest, MoveResponse, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{moving, wait};

use super::support::{assert_same, problem};
use crate::support::put;

/// A source and its standby, which logs when it passes the failpoint `point`.
async fn pair(point: &str) -> (Cluster, Cluster) {
    let source = Cluster::start(Options::new(1)).await.unwrap();
    put(&source, 0, "k", "v").await;
    let options = Options::new(1).interposed();
    let options = options.variable("QUOIN_FAILPOINTS", format!("{point}=sleep(1)"));
    let standby = moving::start_follower(options, &source.urls()).await;
    let standby = standby.unwrap();
    assert_same(&source, &standby).await;
    (source, standby)
}

async fn lose(mut source: Cluster, standby: &Cluster) {
    source.kill_all().unwrap();
    problem(standby, "source").await;
}

async fn act(standby: &Cluster, verb: Verb) -> MoveResponse {
    let request = MoveRequest {
        force: verb != Verb::Abort,
        ..moving::request(verb)
    };
    moving::act(standby, 0, request).await.unwrap()
}

/// Aborts `verb` during the slow commit that follows `point`.
async fn assert_abort_comes_too_late(standby: &Cluster, verb: Verb, point: &str) {
    let disk = standby.control(0).unwrap();
    disk.delay_syncs(Duration::from_secs(1)).unwrap();
    let late_abort = async {
        let is_reached = || (standby.logs()[0].1).contains(&format!("failpoint {point}: "));
        let reached = wait::until_true(point, moving::DEADLINE, is_reached);
        reached.await.unwrap();
        tokio::time::sleep(Duration::from_millis(500)).await;
        act(standby, Verb::Abort).await
    };
    let (response, abort) = tokio::join!(act(standby, verb), late_abort);
    assert!(response.is_done, "{}", moving::findings(&response));
    let told = moving::findings(&abort);
    assert!(told.contains("this cluster takes the writes"), "{told}");
}

#[tokio::test]
async fn an_abort_waits_for_a_promotion_that_has_begun_to_commit() {
    let (source, standby) = pair("move-before-promote").await;
    lose(source, &standby).await;
    assert_abort_comes_too_late(&standby, Verb::Promote, "move-before-promote").await;
}

#[tokio::test]
async fn an_abort_waits_for_a_cut_that_has_begun_to_open() {
    let (_source, standby) = pair("move-before-open").await;
    assert_abort_comes_too_late(&standby, Verb::Cut, "move-before-open").await;
}

#[tokio::test]
async fn an_abort_fails_while_a_step_that_has_timed_out_may_still_take_effect() {
    let (source, standby) = pair("move-before-promote").await;
    lose(source, &standby).await;
    let disk = standby.control(0).unwrap();
    disk.hang_syncs(true).unwrap();
    for verb in [Verb::Promote, Verb::Abort] {
        let response = act(&standby, verb).await;
        let told = moving::findings(&response);
        assert!(
            !response.is_done && told.contains("may take effect"),
            "{told}"
        );
    }
    disk.heal().unwrap();
    assert!(act(&standby, Verb::Abort).await.is_done);
    let status = moving::status(&standby, 0).await.unwrap();
    assert_eq!(status.phase(), MovePhase::Following);
}

#[tokio::test]
async fn an_abort_ends_a_command_that_is_between_its_preview_and_its_request() {
    let began = Instant::now();
    let (source, standby) = pair("move-before-promote").await;
    lose(source, &standby).await;
    let client = Client::new(Config::new(standby.urls())).unwrap();
    let promote = MoveRequest {
        force: true,
        ..moving::request(Verb::Promote)
    };
    assert!(act(&standby, Verb::Abort).await.is_done);
    let response = client.move_act_since(promote, false, began).await.unwrap();
    let told = moving::findings(&response);
    assert_eq!(told, "FAILURE: ended by `quoinctl move abort`");
    // A command that follows the abort is a new decision.
    assert!(client.move_act(promote).await.unwrap().is_done);
}
