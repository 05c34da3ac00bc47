//! A live move from etcd on real processes, with one fault at one of its steps.
//!
//! Each [`Case`] starts two clusters, and goes through the seed, the cut and the return to etcd
//! under writers. A failpoint pauses the step while the [`Fault`] is injected.

mod case;
mod checks;
mod inject;
mod load;
mod pair;
mod play;

pub use case::{Case, Fault, all_cases};
pub use play::play;
