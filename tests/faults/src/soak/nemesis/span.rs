//! A fault as it happened.

use crate::soak::fault::Fault;

/// A fault as it happened.
#[derive(Clone, Debug)]
pub struct Span {
    /// What was done.
    pub fault: Fault,
    /// To whom, in words.
    pub whom: String,
    /// When it began, in nanoseconds of the recorder's clock.
    pub from: u64,
    /// When it was over.
    pub to: u64,
    /// What shows that it had its effect; nothing if it had none: a call was refused,
    /// or nobody said anything on the wire that was cut.
    pub proof: Option<String>,
}
