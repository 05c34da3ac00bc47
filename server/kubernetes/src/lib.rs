//! Kubernetes' stored objects as YAML.
//!
//! [`decode`] reads a value that kube-apiserver wrote as protobuf, JSON or CBOR, and [`diff`]
//! compares two versions. [`Key`] finds the resource and the namespace in a key. The crate does no
//! I/O, and does not convert between API versions or apply defaults: it shows what is stored.

mod cbor;
mod diff;
mod error;
mod generation;
mod json;
mod key;
mod limits;
mod managers;
mod object;
mod protobuf;
mod revert;
mod schema;
mod secret;
mod wire;
mod yaml;

#[cfg(test)]
mod tests;

pub use diff::diff;
pub use error::{Encoding, Error};
pub use key::{Grouping, Key};
pub use managers::Manager;
pub use object::{Object, decode};
pub use revert::{Difference, Scope, Verdict};
pub use secret::Secrets;
