//! Recipes: what can be built of keys, leases and watches.

mod cache;
mod claims;
mod election;
mod lock;
mod mutex;
mod session;
mod stm;

pub use cache::PrefixCache;
pub use election::{Election, Leader, Leadership, Observer};
pub use lock::Lock;
pub use mutex::{Mutex, MutexGuard};
pub use session::Session;
pub use stm::Stm;
