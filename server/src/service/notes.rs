//! The notes that handlers leave on a call for the audit log and the tracer.

use std::time::Instant;

use quoin_base::telemetry::traces::Stage;
use quoin_proto::raw::response_op::Response;
use quoin_state::proposal::Outcome;

/// What handlers learn about a call that is audited or traced.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    pub(super) effect: Effect,
    /// The stages, and when the first began.
    pub(super) stages: Option<(Instant, Vec<Stage>)>,
}

/// What a write did.
#[derive(Clone, Debug, Default)]
pub(super) struct Effect {
    /// The revision that it made; `None` if it changed no key.
    pub(super) revision: Option<i64>,
    pub(super) deleted: i64,
    pub(super) succeeded: Option<bool>,
    pub(super) lease: Option<i64>,
    /// In the order in which they ran: for a transaction whether it succeeded, and for a put or
    /// a delete whether it changed a key.
    pub(super) steps: Vec<bool>,
}

impl Effect {
    pub(super) fn of(outcome: &Outcome) -> Self {
        let mut effect = Self::default();
        match outcome {
            Outcome::Keys(reply) => {
                let (header, succeeded) = match &reply.response {
                    Response::ResponsePut(put) => (put.header, None),
                    Response::ResponseDeleteRange(delete) => (delete.header, None),
                    Response::ResponseTxn(txn) => (txn.header, Some(txn.succeeded)),
                    Response::ResponseRange(_) => (None, None),
                };
                let has_changed = effect.count(&reply.response);
                effect.revision = header.filter(|_| has_changed).map(|it| it.revision);
                effect.succeeded = succeeded;
            }
            Outcome::Revert {
                revision,
                put,
                deleted,
                ..
            } => {
                effect.revision = (put + deleted > 0).then_some(*revision);
                effect.deleted = *deleted;
            }
            Outcome::LeaseRevoke { revision } => effect.revision = Some(*revision),
            Outcome::LeaseGrant { id, .. } => effect.lease = Some(*id),
            _ => {}
        }
        effect
    }

    /// Adds up the deletions and steps in `response`. Returns whether it changed a key.
    fn count(&mut self, response: &Response) -> bool {
        let has_changed = match response {
            Response::ResponseRange(_) => return false,
            Response::ResponsePut(_) => true,
            Response::ResponseDeleteRange(delete) => {
                self.deleted += delete.deleted;
                delete.deleted > 0
            }
            Response::ResponseTxn(txn) => {
                self.steps.push(txn.succeeded);
                let parts = txn.responses.iter().filter_map(|it| it.response.as_ref());
                return parts.filter(|part| self.count(part)).count() > 0;
            }
        };
        self.steps.push(has_changed);
        has_changed
    }
}
