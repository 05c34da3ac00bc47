//! Notices a peer whose history has forked from this member's.
//!
//! Raft assumes that disks forget nothing. When a quorum returns from older copies of its disks, it
//! commits new entries at indexes where the other members have committed different ones. Each side
//! then holds the last copy of acknowledged writes, so neither may overwrite the other.
//!
//! Every rule here is a breach of one of Raft's guarantees (Raft, figure 3), and so never applies
//! in a healthy cluster. Forked members refuse each other. A member stops when it meets a leader
//! that leaves its own side no quorum.

mod amnesia;
mod check;
mod forks;
mod terms;

pub(crate) use check::{History, Side};
pub(crate) use forks::{Forks, PROOF_LIFETIME};
pub(crate) use terms::AppliedTerms;
