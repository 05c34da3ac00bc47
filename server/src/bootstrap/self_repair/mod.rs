//! `--self-repair`: a member with damaged files gets its data from the others again.
//!
//! A running member that cannot read its state takes the leader's (`in_place`). One that cannot
//! start joins under a new id, as after the loss of its disk (`replacement`). Only a failed
//! checksum or the like counts (`damage`), because that shows which copy is wrong. A state that
//! only differs may be the one right copy, and is left to the operator.

pub(super) mod damage;
pub(super) mod in_place;
mod record;
pub(super) mod replacement;
