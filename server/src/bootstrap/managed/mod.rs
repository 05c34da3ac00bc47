//! `--manage-membership`: the parts that `enrolment` runs while a process is no member.
//!
//! `applicant` decides whether to found or join, and touches no disk, so that the simulator runs
//! it too. docs/decisions/0010-managed-membership.md argues why its rules hold.

mod applicant;
mod archive_views;
mod callers;
pub(super) mod cleanup;
mod directory;
pub(super) mod rejoin_delay;
mod removed;
mod restore;
pub(super) mod restore_flags;
pub(super) mod rivals;
mod sources;
mod waiting;

pub use applicant::{Applicant, Enrolment};
pub(super) use directory::Directory;
pub(super) use waiting::Waiting;
pub(super) use {archive_views::watch_archive, restore::restore};
