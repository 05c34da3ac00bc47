//! Users, roles, permissions and tokens.
//!
//! [`AuthStore`] publishes an immutable [`State`], which apply replaces on every change, so
//! permission checks take no lock. Apply checks every replicated command against the state at
//! its log position; services check local reads against the newest state. Both derive the
//! required permissions from a request through [`Accesses`].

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

pub(crate) use access::{Access, Accesses, Mode};
pub(crate) use command::{Action, AuthCommand, Login};
pub(crate) use error::Error;
pub(crate) use jwt::Jwt;
#[expect(
    unreachable_pub,
    reason = "a source of the public `bootstrap::StartError`"
)]
pub use jwt_key::KeyError;
pub(crate) use password::Password;
pub(crate) use simple_token::TokenSecret;
pub(crate) use state::{Caller, Identity, State};
pub(crate) use store::{AuthStore, TokenKind};

#[cfg(test)]
mod jwt_tests;
#[cfg(test)]
pub(crate) mod tests;
