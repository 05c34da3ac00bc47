//! Reasons for refusing a login, a call, or a change of users and roles.

/// A refusal by authentication or authorization. The texts are etcd's, and clients match them;
/// `service/status.rs` adds the prefix and the code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Authentication cannot be enabled without the user `root`.
    #[error("root user does not exist")]
    RootUserMissing,
    /// Authentication cannot be enabled unless the user `root` holds the role `root`.
    #[error("root user does not have root role")]
    RootRoleMissing,
    /// The user name is taken.
    #[error("user name already exists")]
    UserExists,
    /// The caller is anonymous, or a new user has no name.
    #[error("user name is empty")]
    UserEmpty,
    /// No user has this name.
    #[error("user name not found")]
    UserNotFound,
    /// The role name is taken.
    #[error("role name already exists")]
    RoleExists,
    /// No role has this name.
    #[error("role name not found")]
    RoleNotFound,
    /// A new role has no name.
    #[error("role name is empty")]
    RoleEmpty,
    /// The user is unknown or the password is wrong.
    #[error("authentication failed, invalid user ID or password")]
    LoginFailed,
    /// The user is identified by certificate only.
    #[error("authentication failed, password was given for no password user")]
    NoPasswordUser,
    /// A grant carries no permission.
    #[error("permission not given")]
    PermissionNotGiven,
    /// The caller's roles do not allow the call.
    #[error("permission denied")]
    PermissionDenied,
    /// The user does not hold the role.
    #[error("role is not granted to the user")]
    RoleNotGranted,
    /// The role does not have the permission.
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    /// A login while authentication is off.
    #[error("authentication is not enabled")]
    NotEnabled,
    /// The token is unknown, expired or malformed.
    #[error("invalid auth token")]
    InvalidToken,
    /// The change would lock root out, or a permission's range is empty.
    #[error("invalid auth management")]
    InvalidManagement,
    /// Users or roles changed after the caller was identified.
    #[error("revision of auth store is old")]
    OldRevision,
    /// bcrypt would ignore a part of the new password.
    #[error("password length exceeds 72 bytes")]
    PasswordTooLong,
    /// This member has a public JWT key only.
    #[error("token signing attempted with verify-only key")]
    VerifyOnly,
    /// Too many calls wait for bcrypt.
    #[error("too many requests")]
    Busy,
    /// A limit of Quoin's own is exceeded.
    #[error("{what} is limited to {max}")]
    Limit {
        /// The quantity, with its unit.
        what: &'static str,
        /// Its largest value.
        max: usize,
    },
    /// The operating system or the cryptographic library failed.
    #[error("cannot {0}")]
    Internal(&'static str),
}
