//! A follower falls behind, cuts, and finds a write that its old source took after the cut.

use quoin_proto::quoinapipb::{MoveRequest, move_request::Verb};
use quoin_tests::{
    cluster::{Cluster, Options},
    moving, wait,
};
use serde_json::json;

use super::{arm, observer::Observer};
use crate::{caller::Caller, support::put_once};

pub(super) async fn its_fence_is_lifted(observer: &Observer) {
    let source = Cluster::start(moving::as_etcd(Options::new(1)))
        .await
        .unwrap();
    let cluster = moving::start_follower(Options::new(1), &source.urls())
        .await
        .unwrap();
    let member = observer.of(&cluster, 0);
    member.is("quoin_move_phase", 2.0).await;
    member.within("quoin_move_lag_seconds", 0.001..).await;

    arm(&cluster, 0, "move-before-changes", "pause").await;
    put_once(&source, 0, "k", "v").await;
    member.is("quoin_move_lag_revisions", 1.0).await;
    member.within("quoin_move_lag_seconds", 2.0..).await;
    arm(&cluster, 0, "move-before-changes", "off").await;
    member.is("quoin_move_lag_revisions", 0.0).await;

    let cut = MoveRequest {
        force: true,
        ..moving::request(Verb::Cut)
    };
    moving::complete(&cluster, 0, cut).await.unwrap();
    member.is("quoin_move_phase", 4.0).await;
    member.is("quoin_move_way_back_open", 1.0).await;

    // The leader may raise the fence again before the put arrives.
    let old = Caller::new(&source, 0);
    let strayed = wait::until("a stray write", wait::DEADLINE, async || {
        let mut alarm = old.call("Maintenance.Alarm", json!({})).await?["alarms"][0].take();
        alarm["action"] = json!("DEACTIVATE");
        old.call("Maintenance.Alarm", alarm).await?;
        old.call("KV.Put", json!({"key": "stray"})).await
    });
    strayed.await.unwrap();
    member.is("quoin_move_stray_revisions", 1.0).await;
    member.is("quoin_move_has_problem", 1.0).await;
    member.is("quoin_move_way_back_open", 0.0).await;
}
