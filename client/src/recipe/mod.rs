//! Recipes: what can be built of keys, leases and watches.

mod election;
mod mutex;

pub use election::{Election, Leader, Leadership, Observer};
pub use mutex::{Mutex, MutexGuard};
