//! What is fuzzed, by who reads it.
//!
//! Inputs of targets whose bytes carry checksums or ids begin with a byte of switches;
//! as a rule a set bit leaves something as it is that would be put right otherwise, so
//! that an input of zeros is the well-formed one.

mod configuration;
mod etcd_log;
mod files;
mod frames;
mod json;
mod kubernetes;
mod listener;
mod log;
mod move_steps;
mod peer_stream;
mod peers;
mod plants;
mod segment;
mod state;
mod strangers;
mod tokens;

use super::Target;

/// All targets.
#[must_use]
pub fn all() -> Vec<Target> {
    [
        log::TARGETS,
        peers::TARGETS,
        peer_stream::TARGETS,
        state::TARGETS,
        files::TARGETS,
        segment::TARGETS,
        etcd_log::TARGETS,
        configuration::TARGETS,
        listener::TARGETS,
        frames::TARGETS,
        json::TARGETS,
        kubernetes::TARGETS,
        tokens::TARGETS,
        strangers::TARGETS,
    ]
    .concat()
}

/// Targets with a mistake, which fuzzing has to find.
#[must_use]
pub fn planted() -> Vec<Target> {
    plants::TARGETS.to_vec()
}

/// The target of this name, a planted one too.
#[must_use]
pub fn named(name: &str) -> Option<Target> {
    let mut targets = all().into_iter().chain(planted());
    targets.find(|target| target.name == name)
}
