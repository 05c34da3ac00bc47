//! quoinctl on a continuous backup: restores, the time machine, and the manual's drill.

mod check;
pub(crate) mod clock;
mod descent;
mod drill;
mod fixture;
mod kubernetes;
mod late_owners;
mod late_records;
mod latecomers;
mod outvoted_clock;
mod ownership;
mod past;
mod replaced_hosts;
mod restore;
mod shared;
mod standby;
mod standby_record;
mod strangers;
mod undated;
