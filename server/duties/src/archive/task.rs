//! Runs the archive's tasks, and the leader's for as long as its term lasts.

use std::{future::pending, sync::Arc};

use quoin_state::replica::{Phases, Replica, TaskResult};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{archivist::Archivist, hold, monitor, rounds, shared::Archive, worker::Worker};
use super::{bases, check, expiry, ownership, reach, standby_record};

/// Runs until dropped. `archive` is `None` without `--archive`.
pub(crate) async fn run(replica: Replica, archive: Option<Arc<Archive>>) {
    let member = Arc::new(Archivist(replica));
    let archiving = async {
        let Some(archive) = &archive else {
            return pending().await;
        };
        let terms = member.terms(Phases::Seeded);
        let leading = terms.while_leading("archive", |term| lead(&member, archive, term));
        tokio::join!(
            monitor::run(&member, archive),
            reach::run(&member, archive),
            leading
        )
    };
    tokio::join!(hold::run(&member, archive.as_deref()), archiving);
}

async fn lead(member: &Arc<Archivist>, archive: &Arc<Archive>, term: u64) -> TaskResult {
    let worker = Worker {
        member: Arc::clone(member),
        archive: Arc::clone(archive),
        term,
        chain: watch::Sender::new(None),
        requests: Arc::default(),
        owner_turn: Arc::default(),
        deposed: CancellationToken::new(),
    };
    let has_had_standby = member.moving.mark().has_had_standby();
    let _recorder = member.moving.standby_record().recorder(has_had_standby);
    let _stops_threads = worker.deposed.drop_guard_ref();
    tokio::select! {
        biased;
        () = rounds::run(&worker) => Ok(()),
        () = upkeep(&worker) => Ok(()),
    }
}

/// Runs the tasks beside the rounds, anew for each timeline.
async fn upkeep(worker: &Worker) {
    loop {
        let timeline = &worker.settled_chain().await.timeline;
        let tasks = async {
            tokio::join!(
                bases::run(worker),
                bases::publish_size(worker, timeline),
                ownership::run(worker, timeline),
                standby_record::run(worker, timeline),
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
