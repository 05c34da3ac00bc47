//! The leader marks the revision with its clock, each second in which the revision has moved.

use std::time::Duration;

use futures_util::future::join_all;
use quoin_proto::quoinpb::command::Request;
use tokio::sync::watch;

use crate::{
    cluster::{Cluster, TimeMark, unix_milliseconds},
    mvcc::Store,
    proposal::{LeaderView, Proposer},
};

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until dropped.
pub(crate) async fn run(
    member_id: u64,
    store: Store,
    cluster: Cluster,
    proposer: Proposer,
    mut leader: watch::Receiver<LeaderView>,
) {
    let leads = |view: &LeaderView| view.leader == Some(member_id);
    while leader.wait_for(leads).await.is_ok() {
        let mut marked = cluster.timeline().last_revision();
        while leads(&leader.borrow()) {
            // In this order, so that a mark never has a revision from after its time.
            let (revision, time) = (store.revision(), unix_milliseconds());
            if marked < Some(revision) {
                let slots = TimeMark { revision, time }.attributes();
                let proposals = slots.map(|slot| proposer.propose(Request::MemberAttributes(slot)));
                if join_all(proposals).await.iter().all(Result::is_ok) {
                    marked = Some(revision);
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}
