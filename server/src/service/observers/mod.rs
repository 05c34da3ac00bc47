//! Reports calls to the load statistics, the audit log, the tracer and the slow-request log.

pub(crate) mod audit;
pub(crate) mod observation;
pub(crate) mod sinks;
pub(crate) mod slow;
pub(crate) mod subject;
