//! gRPC framing and flow control: reads requests and writes replies within the memory budgets.

pub(crate) mod accounting;
pub(crate) mod compression;
pub(crate) mod deadline;
pub(crate) mod keys_reply;
pub(crate) mod meter;
mod pieces;
pub(crate) mod reply;
pub(crate) mod request_body;
pub(crate) mod streaming;
pub(crate) mod unary;
