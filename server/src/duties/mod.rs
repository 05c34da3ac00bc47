//! What a member does by itself, besides answering requests.
//!
//! Leader only: expiring leases, compacting automatically, deciding the
//! feature level, marking time, archiving, asking for comparisons of the state. Every member:
//! publishing its own attributes, and acting on comparisons. All of it goes through the log
//! like a client's request, so a duty carried out twice, or by a leader that was
//! just deposed, does no harm.

mod agreement;
pub(crate) mod archive;
mod auth_warning;
mod auto_compaction;
mod finalization;
mod hashing;
mod initial_check;
mod lagging_leader;
mod lease_expiry;
mod publish;
mod time_marks;

pub(crate) use agreement::AgreementDuty;
pub(crate) use auth_warning::run as warn_of_suspended_auth;
pub(crate) use auto_compaction::run as run_auto_compaction;
pub(crate) use hashing::HashChecks;
pub(crate) use initial_check::InitialCheck;
pub(crate) use lagging_leader::run as hand_over_when_lagging;
pub(crate) use lease_expiry::run as run_lease_expiry;
pub(crate) use publish::{Publisher, decide_version};
pub(crate) use time_marks::run as mark_time;
