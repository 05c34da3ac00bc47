//! Runs one verb at a time in a task of its own, so that it outlives a caller who leaves.

use std::{collections::VecDeque, future::ready, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quoin_base::error_chain::error_chain;
use quoin_proto::quoinapipb::{MovePhase, MoveResponse, finding::Kind, move_request};
use quoin_state::{proposal::ProposalError, replica::Phases};
use tokio::{sync::watch, time::Instant};

use super::verb::{Interruption, Verb};
use crate::error::{Error, Result};
use crate::{inbound::old_copy, member::Local};

/// Jobs whose outcomes wait for their callers.
const JOBS_MAX: usize = 16;

const IN_DOUBT: &str = "the command may take effect all the same; `quoinctl move status` shows \
    that once this cluster commits again";

pub(crate) type Outcome = watch::Receiver<Option<MoveResponse>>;

/// Apart from previews, one job runs at a time.
#[derive(Debug, Default)]
pub(crate) struct Jobs {
    /// The newest first.
    latest: Mutex<VecDeque<Job>>,
    /// When the last abort began.
    aborted_at: Mutex<Option<Instant>>,
}

#[derive(Clone, Debug)]
struct Job {
    id: u64,
    verb: move_request::Verb,
    /// It changes nothing and is short, so it runs beside any other.
    is_preview: bool,
    interruption: Arc<Interruption>,
    outcome: Outcome,
}

impl Job {
    fn excludes_others(&self) -> bool {
        !self.is_preview && self.outcome.borrow().is_none()
    }
}

impl Jobs {
    pub(crate) fn find(&self, id: u64) -> Option<Outcome> {
        self.latest
            .lock()
            .iter()
            .find(|job| job.id == id)
            .map(|job| job.outcome.clone())
    }

    /// `None` while another verb runs, unless this one may end it. The operator gave the command
    /// `age` ago.
    pub(crate) fn start(&self, id: u64, mut verb: Verb, age: Duration) -> Option<Outcome> {
        let (local, request) = (&Arc::clone(&verb.local), verb.request);
        let (mut jobs, mut aborted_at) = (self.latest.lock(), self.aborted_at.lock());
        let is_abort = request.verb() == move_request::Verb::Abort;
        let is_aborted = !is_abort && aborted_at.is_some_and(|at| at.elapsed() < age);
        if is_abort {
            *aborted_at = Some(Instant::now());
        }
        // Without `force`, a promotion stops at the writes that it would lose.
        let is_preview =
            is_aborted || request.verb() == move_request::Verb::Promote && !request.force;
        let running = jobs.iter().find(|job| job.excludes_others());
        let running = match running.filter(|_| !is_preview) {
            // A caller that repeats a promotion would otherwise keep it from ever finishing.
            Some(job) if [job.verb, request.verb()] == [move_request::Verb::Promote; 2] => {
                return None;
            }
            Some(job) => Some((job.clone(), name_as_interrupter(local, request.verb())?)),
            None => None,
        };
        let ((done, outcome), interruption) =
            (watch::channel(None), Arc::clone(&verb.interruption));
        jobs.push_front(Job {
            id,
            verb: request.verb(),
            is_preview,
            interruption: Arc::clone(&interruption),
            outcome: outcome.clone(),
        });
        if jobs.len() > JOBS_MAX
            && let Some(oldest) = jobs.iter().rposition(|job| !job.excludes_others())
        {
            jobs.remove(oldest);
        }
        local.tasks.spawn_until_stopped("move verb", async move {
            if let Some((mut running, name)) = running {
                let _ = running.interruption.by.set(name);
                let ended = running.outcome.wait_for(Option::is_some).await;
                let is_done = ended.is_ok_and(|it| it.as_ref().is_some_and(|it| it.is_done));
                match is_done {
                    true => verb.note(Kind::Warning, "the command that was running has completed"),
                    false => verb.note(Kind::Ok, "ended the command that was running"),
                }
            }
            let (terms, term) = (verb.local.terms(Phases::All), verb.term);
            let result = tokio::select! {
                biased;
                () = ready(()), if is_aborted => Err(Error::EndedBy("abort")),
                result = Box::pin(verb.run()) => result,
                () = terms.deposed_from(term) => Err(Error::Superseded),
                error = interruption.drops() => Err(error),
            };
            if let Err(error) = result {
                verb.note(Kind::Failure, error_chain(&error));
                if matches!(error, Error::Proposal(ProposalError::TimedOut { .. }))
                    || matches!(error, Error::Superseded) && interruption.is_decided()
                {
                    verb.note(Kind::Warning, IN_DOUBT);
                }
            }
            verb.response.is_done = verb.may_go_on();
            let findings: Vec<_> = verb.response.findings.iter().map(|it| &it.text).collect();
            tracing::info!(
                verb = request.verb().as_str_name(),
                is_done = verb.response.is_done,
                pause_micros = verb.response.pause_micros,
                ?findings,
                "a verb of the move has ended"
            );
            done.send_replace(Some(verb.response));
        });
        Some(outcome)
    }
}

/// The name of `verb`, if it may end the verb under way.
fn name_as_interrupter(local: &Local, verb: move_request::Verb) -> Option<&'static str> {
    match verb {
        move_request::Verb::Abort => Some("abort"),
        // A rehearsal waits minutes for the hash of a source that is gone, and has changed nothing.
        move_request::Verb::Promote
            if matches!(local.phase(), MovePhase::Seeding | MovePhase::Following)
                && !local.is_following_well() =>
        {
            Some("promote")
        }
        _ => None,
    }
}

impl Verb {
    async fn run(&mut self) -> Result<()> {
        use MovePhase::{Cutting, Deposed, Fenced, Following, Open, Returning, Seeding};
        use move_request::Verb::{Abort, Back, Cut, Finish, Promote, Rehearse};
        self.local.gate.pass().await?;
        let verb = self.request.verb();
        if verb == Abort && matches!(self.local.phase(), Seeding | Following) {
            self.drain().await?;
        }
        let mark = self.local.mark();
        let refusal = match (verb, self.local.phase()) {
            (_, MovePhase::None) => "this cluster follows no other",
            (Rehearse | Cut, Following) if mark.is_halted => "this cluster has stopped following",
            (Rehearse | Cut, Following) => return self.rehearse_and_cut().await,
            (Rehearse, Open) if mark.has_way_back() => return self.rehearse_back().await,
            (Back, Open) if mark.has_way_back() => return self.back(false).await,
            (Promote, Seeding | Following) if old_copy::whole_revision(&self.local).is_some() => {
                return self.promote().await;
            }
            (Finish, Open) if mark.is_of_etcd() => return self.finish().await,
            (Finish, Open) if mark.is_promoted => return self.give_up_source().await,
            (Abort, Seeding | Following | Cutting) => return self.await_settled().await,
            (Abort, Fenced | Deposed) => return self.reopen().await,
            (Abort, Open | Returning) if !self.response.findings.is_empty() => {
                if mark.has_way_back() {
                    // An aborted return is decided once a session runs again.
                    self.wait_for("the leader's session", |_| Some(())).await?;
                }
                if self.local.mark().follows() {
                    return self.await_settled().await;
                }
                let event = if mark.is_promoted {
                    "promotion"
                } else {
                    "cutover"
                };
                let text = format!("the {event} had been made, and this cluster takes the writes");
                self.note(Kind::Warning, text);
                return Ok(());
            }
            (Abort, Open) => "this cluster takes the writes, and there is no cut to abort",
            (Rehearse | Back, Open) if mark.is_of_etcd() => {
                "the way back is closed; `quoinctl export --to-etcd` returns to etcd, with a stop"
            }
            (Rehearse | Back, Open) => {
                "this cluster takes the writes; `quoinctl move cut` on its standby switches over"
            }
            (Cut | Promote, Open) => "this cluster takes the writes already",
            (Back, Following) => "the source takes the writes already",
            (Finish, _) => "there is no rollback window to close",
            (_, Seeding) | (Promote, Following) => {
                "this cluster has no whole copy of its source yet"
            }
            (Promote, Cutting) => "a switchover is under way; try again once it has fallen back",
            (_, Cutting | Returning | Fenced | Deposed) => "this phase does not allow that",
        };
        self.note(Kind::Failure, refusal);
        Ok(())
    }
}
