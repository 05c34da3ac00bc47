//! openraft's types as this crate configures them, and their encodings in the log and on the wire.

pub(crate) mod conversions;
pub(crate) mod entry_codec;
pub(crate) mod entry_pool;
pub(crate) mod introduction;
pub(crate) mod quorum;
pub(crate) mod report;
pub(crate) mod rpc;
pub(crate) mod types;
