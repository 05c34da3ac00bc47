//! Certification path validation with the verdicts of Go's crypto/x509, which etcd uses.
//!
//! x509-parser decodes certificates and webpki verifies signatures. The rules are here, because no
//! library has Go's (docs/decisions/0006-certificate-paths.md); `tests/recorded.rs` compares them
//! with the verdicts of a real etcd. Every input is untrusted, and all work is bounded.

mod constraints;
mod der;
mod directory;
mod fault;
mod fields;
mod outline;
mod policies;
mod search;
mod signature;
mod syntax;

pub(crate) use fault::Fault;
pub(crate) use fields::Fields;
pub(crate) use search::Search;
pub(crate) use signature::verify_with_key;
pub use syntax::covers_host;
