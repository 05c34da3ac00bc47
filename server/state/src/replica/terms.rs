//! Runs a task in each term that this member leads, and drops it when that term ends.
//!
//! A dropped task may have proposed a command that is applied later. So its commands must do no
//! harm then, or carry the term, which apply compares.

use std::{future::pending, time::Duration};

use quoin_base::{backoff::Backoff, error_chain::error_chain};
use quoin_proto::quoinapipb::MovePhase;
use tokio::sync::watch;

use super::Replica;
use crate::proposal::LeaderView;

/// The pauses before a task that has failed starts again.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(3));

/// `Ok` if the task has nothing more to do in its term.
pub type TaskResult = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// The phases of a move in which a task runs. There is no default, because a standby's leader must
/// leave most of a leader's work to its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phases {
    /// Also while an empty cluster waits for its first copy.
    All,
    /// Once the cluster has its data, even if it follows a source.
    Seeded,
    /// While the cluster takes clients' writes.
    Writable,
}

impl Phases {
    /// `closed` is `None` while the cluster takes writes.
    fn include(self, closed: Option<MovePhase>) -> bool {
        match self {
            Self::All => true,
            Self::Seeded => closed != Some(MovePhase::Seeding),
            Self::Writable => closed.is_none(),
        }
    }
}

/// The leadership as one task sees it: outside its phases, nobody leads.
#[derive(Clone, Debug)]
pub struct Terms {
    /// This member.
    pub member_id: u64,
    leader: watch::Receiver<LeaderView>,
    /// `None` if the task runs in every phase.
    limit: Option<(Replica, Phases)>,
}

impl Terms {
    /// For a task that runs in every phase, and needs no other part of the member.
    pub fn new(member_id: u64, leader: watch::Receiver<LeaderView>) -> Self {
        Self {
            member_id,
            leader,
            limit: None,
        }
    }

    pub(super) fn of(replica: &Replica, phases: Phases) -> Self {
        Self {
            limit: (phases != Phases::All).then(|| (replica.clone(), phases)),
            ..Self::new(replica.member_id, replica.leader.clone())
        }
    }

    /// Starts `task` with each term that this member leads, and again after each failure, which is
    /// logged under `name` unless it repeats the last one. Runs until dropped.
    pub async fn while_leading<F>(&self, name: &str, task: impl Fn(u64) -> F)
    where
        F: Future<Output = TaskResult>,
    {
        let task = &task;
        self.under_each_leader(|leader, term| async move {
            let (mut backoff, mut last_error) = (RETRIES, String::new());
            while leader == Some(self.member_id)
                && let Err(error) = task(term).await
            {
                let error = error_chain(&*error);
                if error != last_error {
                    tracing::warn!(task = name, error, "a task of the leader failed; retrying");
                    last_error = error;
                }
                tokio::time::sleep(backoff.next_pause()).await;
            }
        })
        .await;
    }

    /// Starts `task` anew whenever the leader or the term changes. Runs until dropped.
    pub async fn under_each_leader<F: Future<Output = ()>>(
        &self,
        mut task: impl FnMut(Option<u64>, u64) -> F,
    ) {
        loop {
            let (leader, term) = self.view();
            let work = task(leader, term);
            tokio::select! {
                biased;
                () = self.changed_from(leader, term) => {}
                () = async { work.await; pending().await } => {}
            }
        }
    }

    /// Resolves once this member does not lead in `term`.
    pub async fn deposed_from(&self, term: u64) {
        self.changed_from(Some(self.member_id), term).await;
    }

    fn view(&self) -> (Option<u64>, u64) {
        let LeaderView { leader, term, .. } = *self.leader.borrow();
        // Once Raft has stopped, nobody leads any more.
        let has_stopped = self.leader.has_changed().is_err();
        (leader.filter(|_| !has_stopped && !self.is_paused()), term)
    }

    fn is_paused(&self) -> bool {
        let limit = self.limit.as_ref();
        limit.is_some_and(|(replica, phases)| !phases.include(replica.closed_phase()))
    }

    async fn changed_from(&self, leader: Option<u64>, term: u64) {
        let mut views = self.leader.clone();
        loop {
            views.mark_unchanged();
            let was_paused = self.is_paused();
            if self.view() != (leader, term) {
                return;
            }
            tokio::select! {
                biased;
                changed = views.changed() => if changed.is_err() && leader.is_none() {
                    pending::<()>().await;
                },
                () = self.pause_changed(was_paused) => {}
            }
        }
    }

    async fn pause_changed(&self, was_paused: bool) {
        let Some((replica, _)) = &self.limit else {
            return pending().await;
        };
        tokio::select! {
            biased;
            () = replica.moving.wait_for(|_| self.is_paused() != was_paused) => {}
            // A member that replays its log can find that its cluster is not empty after all.
            () = replica.applied.wait_until(|| !self.is_paused()), if was_paused => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, pin::pin};

    use futures_util::FutureExt;

    use super::*;

    /// Notes the end of a task.
    struct Running<'a>(&'a RefCell<Vec<String>>, u64);

    impl Drop for Running<'_> {
        fn drop(&mut self) {
            self.0.borrow_mut().push(format!("drop {}", self.1));
        }
    }

    #[test]
    fn a_task_lives_for_one_term() {
        let (leader, views) = watch::channel(LeaderView::default());
        let (terms, trace) = (Terms::new(1, views), RefCell::new(Vec::new()));
        let mut running = pin!(terms.while_leading("test", |term| {
            trace.borrow_mut().push(format!("start {term}"));
            let running = Running(&trace, term);
            async move {
                let _running = running;
                if term < 5 {
                    pending::<()>().await;
                }
                Ok(())
            }
        }));
        for (id, term, expected) in [
            (Some(2), 1, ""),
            (Some(1), 2, "start 2"),
            (Some(1), 2, ""),
            // Another leader came and went before the task's thread looked.
            (Some(1), 4, "drop 2, start 4"),
            (None, 4, "drop 4"),
            // A task that has finished is not started again in its term.
            (Some(1), 5, "start 5, drop 5"),
            (Some(1), 5, ""),
        ] {
            leader.send_modify(|view| (view.leader, view.term) = (id, term));
            assert!((&mut running).now_or_never().is_none());
            assert_eq!(trace.take().join(", "), expected, "{id:?} in term {term}");
        }
        leader.send_modify(|view| view.term = 3);
        assert!((&mut running).now_or_never().is_none());
        drop(leader);
        assert!((&mut running).now_or_never().is_none());
        assert_eq!(trace.take(), ["start 3", "drop 3"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_that_fails_starts_again_after_growing_pauses_until_it_succeeds() {
        let (_leader, views) = watch::channel(LeaderView {
            leader: Some(1),
            ..LeaderView::default()
        });
        let (terms, began) = (Terms::new(1, views), tokio::time::Instant::now());
        let starts = RefCell::new(Vec::new());
        let running = terms.while_leading("test", |_term| async {
            starts.borrow_mut().push(began.elapsed().as_millis());
            (starts.borrow().len() == 4)
                .then_some(())
                .ok_or("failed".into())
        });
        let _ = tokio::time::timeout(Duration::from_secs(60), running).await;
        assert_eq!(starts.take(), [0, 100, 300, 700]);
    }

    #[test]
    fn each_phase_runs_only_its_tasks() {
        for (closed, expected) in [
            (None, [true, true, true]),
            (Some(MovePhase::Seeding), [true, false, false]),
            (Some(MovePhase::Following), [true, true, false]),
            (Some(MovePhase::Deposed), [true, true, false]),
        ] {
            let all = [Phases::All, Phases::Seeded, Phases::Writable];
            assert_eq!(all.map(|it| it.include(closed)), expected, "{closed:?}");
        }
    }
}
