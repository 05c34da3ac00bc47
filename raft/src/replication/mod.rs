//! Sends appends, votes and snapshots to peers for openraft, and checks their answers.

mod acknowledged;
mod answers;
pub(crate) mod followers;
pub(crate) mod network;
pub(crate) mod notices;
pub(crate) mod pipeline;
