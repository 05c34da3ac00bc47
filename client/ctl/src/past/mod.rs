//! Earlier states of keys, as the time machine and restores find and show them.

pub(crate) mod archive;
pub(crate) mod comparison;
pub(crate) mod decode;
pub(crate) mod history;
pub(crate) mod moment;
pub(crate) mod namespace;
mod zone;
