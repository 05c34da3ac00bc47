//! Users, roles, permissions and tokens.
//!
//! [`AuthStore`] publishes an immutable [`State`], which apply replaces on every change, so
//! permission checks take no lock. Apply checks every replicated command against the state at
//! its log position; services check local reads against the newest state. Both derive the
//! required permissions from a request through [`Accesses`].
//!
//! bcrypt runs on at most half of the processors, behind a bounded queue (`password`).

mod access;
mod change;
mod command;
mod error;
mod jwt;
mod jwt_key;
mod password;
mod simple_token;
mod state;
mod store;

pub use access::{Access, Accesses, Mode};
pub(crate) use command::AuthCommand;
pub use command::{Action, Login};
pub use error::Error;
pub use jwt::{Holder, Jwt};
pub use jwt_key::KeyError;
pub use password::Password;
pub use simple_token::TokenSecret;
pub use state::{Caller, Identity, State};
pub use store::{AuthStore, TokenKind};

#[cfg(test)]
mod jwt_tests;
#[cfg(test)]
pub(crate) mod tests;
