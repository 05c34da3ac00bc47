//! The `clients` command: quoin-client beside clientv3 and the crate etcd-client.

mod failover;
mod session;
mod worker;

pub use session::run;
