//! The snapshot stream: `export` sends a whole state, and `stage` receives one.

pub(crate) mod export;
pub(crate) mod stage;
pub(crate) mod stream_writer;
