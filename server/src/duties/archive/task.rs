//! Runs the archive's tasks, and the leader's for as long as its term lasts.

use std::{future::pending, sync::Arc};

use quoin_state::proposal::LeaderView;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{bases, check, expiry, ownership};
use super::{hold, member::Member, monitor, rounds, shared::Archive, worker::Worker};

/// Runs until dropped. `archive` is `None` without `--archive`.
pub(crate) async fn run(member: Member, archive: Option<Arc<Archive>>) {
    let member = Arc::new(member);
    let archiving = async {
        let Some(archive) = &archive else {
            return pending().await;
        };
        tokio::join!(monitor::run(&member, archive), lead(&member, archive))
    };
    tokio::join!(hold::run(&member, archive.as_deref()), archiving);
}

async fn lead(member: &Arc<Member>, archive: &Arc<Archive>) {
    let mut leader = member.leader.clone();
    let leads = |view: &LeaderView| view.leader == Some(member.member_id);
    while let Ok(term) = leader.wait_for(leads).await.map(|view| view.term) {
        let worker = Worker {
            member: Arc::clone(member),
            archive: Arc::clone(archive),
            term,
            chain: watch::Sender::new(None),
            requests: Arc::default(),
            owner_turn: Arc::default(),
            deposed: CancellationToken::new(),
        };
        let _stops_threads = worker.deposed.drop_guard_ref();
        tokio::select! {
            biased;
            _ = leader.wait_for(|view| !leads(view) || view.term != term) => {}
            () = rounds::run(&worker) => {}
            () = upkeep(&worker) => {}
        }
    }
}

/// Runs the tasks beside the rounds, anew for each timeline.
async fn upkeep(worker: &Worker) {
    loop {
        let timeline = &worker.settled_chain().await.timeline;
        let tasks = async {
            tokio::join!(
                bases::run(worker),
                ownership::run(worker, timeline),
                check::run(worker, timeline),
                expiry::run(worker, timeline),
            )
        };
        tokio::select! {
            biased;
            _ = worker.chain_where(|chain| chain.timeline.id() != timeline.id()) => {}
            _ = tasks => {}
        }
    }
}
