//! Sends the reply to a Range, Put, DeleteRange or Txn, of any size, in bounded memory.
//!
//! gRPC puts a message's length in front of it, so the pairs are read once to measure them. That
//! pass keeps what it has encoded while the `replies` budget has room to spare. Otherwise it only
//! adds up lengths, and a second pass reads the pairs as the client's window takes them. A Range
//! of one key usually needs neither pass.

mod framing;
mod pass;
mod send;
#[cfg(test)]
mod tests;

pub(in crate::service) use send::{Sent, send, try_point_read};
