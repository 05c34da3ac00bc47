//! The operator's verbs, which the leader runs beside its session.

mod back;
mod checks;
mod comparison;
mod cut;
mod jobs;
mod manual;
mod stragglers;
mod unfenced;
mod verb;

pub(crate) use jobs::Jobs;
pub(crate) use verb::{Verb, Work};
