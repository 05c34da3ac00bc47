//! The replicated commands of the Auth service. docs/formats/entry.md has the field numbers.
//!
//! They carry password hashes and token digests, never a password or a token.

use std::fmt;

use bytes::Bytes;
use quoin_proto::{
    authpb::User,
    etcdserverpb::{
        AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
        AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserDeleteRequest,
        AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
    },
};

/// A change of users and roles, or a login.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct AuthCommand {
    /// `None` if a later release wrote the command.
    #[prost(oneof = "Action", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12")]
    pub(crate) action: Option<Action>,
}

/// The kinds of [`AuthCommand`].
#[derive(Clone, PartialEq, prost::Oneof)]
#[prost(skip_debug)]
pub enum Action {
    /// Enables authentication.
    #[prost(message, tag = "1")]
    Enable(AuthEnableRequest),
    /// Disables authentication.
    #[prost(message, tag = "2")]
    Disable(AuthDisableRequest),
    /// Name, password hash and options of the new user.
    #[prost(message, tag = "3")]
    UserAdd(User),
    /// Deletes a user.
    #[prost(message, tag = "4")]
    UserDelete(AuthUserDeleteRequest),
    /// Name and new password hash.
    #[prost(message, tag = "5")]
    UserChangePassword(User),
    /// Gives a user a role.
    #[prost(message, tag = "6")]
    UserGrantRole(AuthUserGrantRoleRequest),
    /// Takes a role from a user.
    #[prost(message, tag = "7")]
    UserRevokeRole(AuthUserRevokeRoleRequest),
    /// Adds a role.
    #[prost(message, tag = "8")]
    RoleAdd(AuthRoleAddRequest),
    /// Deletes a role.
    #[prost(message, tag = "9")]
    RoleDelete(AuthRoleDeleteRequest),
    /// Gives a role a permission.
    #[prost(message, tag = "10")]
    RoleGrantPermission(AuthRoleGrantPermissionRequest),
    /// Takes a permission from a role.
    #[prost(message, tag = "11")]
    RoleRevokePermission(AuthRoleRevokePermissionRequest),
    /// Assigns a simple token.
    #[prost(message, tag = "12")]
    Login(Login),
}

/// Assigns a simple token on every member, after one member has checked the password.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
#[expect(missing_debug_implementations, reason = "secrets reach no log")]
pub struct Login {
    /// The user's name.
    #[prost(string, tag = "1")]
    pub user: String,
    /// The auth revision at which the password was correct. The login fails at any other.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// SHA-256 of the token's random part.
    #[prost(bytes = "bytes", tag = "3")]
    pub token_digest: Bytes,
}

impl Action {
    /// The name of the gRPC method.
    fn name(&self) -> &'static str {
        match self {
            Self::Enable(_) => "AuthEnable",
            Self::Disable(_) => "AuthDisable",
            Self::UserAdd(_) => "UserAdd",
            Self::UserDelete(_) => "UserDelete",
            Self::UserChangePassword(_) => "UserChangePassword",
            Self::UserGrantRole(_) => "UserGrantRole",
            Self::UserRevokeRole(_) => "UserRevokeRole",
            Self::RoleAdd(_) => "RoleAdd",
            Self::RoleDelete(_) => "RoleDelete",
            Self::RoleGrantPermission(_) => "RoleGrantPermission",
            Self::RoleRevokePermission(_) => "RoleRevokePermission",
            Self::Login(_) => "Authenticate",
        }
    }
}

/// Describes the command for the log: the method, and the user and role that it concerns.
impl fmt::Display for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (user, role): (&[u8], &str) = match self {
            Self::Enable(_) | Self::Disable(_) => (b"", ""),
            Self::UserAdd(user) | Self::UserChangePassword(user) => (&user.name, ""),
            Self::UserDelete(request) => (request.name.as_bytes(), ""),
            Self::UserGrantRole(request) => (request.user.as_bytes(), &request.role),
            Self::UserRevokeRole(request) => (request.name.as_bytes(), &request.role),
            Self::RoleAdd(request) => (b"", &request.name),
            Self::RoleDelete(request) => (b"", &request.role),
            Self::RoleGrantPermission(request) => (b"", &request.name),
            Self::RoleRevokePermission(request) => (b"", &request.role),
            Self::Login(login) => (login.user.as_bytes(), ""),
        };
        formatter.write_str(self.name())?;
        for (kind, name) in [("user", user), ("role", role.as_bytes())] {
            if !name.is_empty() {
                write!(formatter, " {kind}:{:?}", String::from_utf8_lossy(name))?;
            }
        }
        Ok(())
    }
}

/// Prints the name only, so that no hash reaches a log.
impl fmt::Debug for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
