//! The encodings of records, blocks and the meta row (docs/formats/backend.md). No I/O.

pub(crate) mod block;
pub(crate) mod digest;
pub(crate) mod layout;
pub(crate) mod level;
pub(crate) mod meta;
pub(crate) mod position;
pub(crate) mod record;
pub(crate) mod table;
pub(crate) mod version;
