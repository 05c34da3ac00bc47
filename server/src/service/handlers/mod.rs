//! The handlers: a file or folder for each service of the API, and the checks of their requests.

pub(crate) mod ancestry;
pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod concurrency;
mod downgrade;
pub(crate) mod enrolment;
pub(crate) mod health;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod lease_lists;
pub(crate) mod maintenance;
pub(crate) mod moving;
pub(crate) mod quoin;
mod quota;
mod range_stream;
pub(crate) mod repair;
pub(crate) mod snapshot;
mod stored_values;
pub(crate) mod topology;
pub(crate) mod upgrade;
pub(super) mod validate;
pub(crate) mod watch;
