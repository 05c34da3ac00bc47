//! Users, roles and permissions.
//!
//! Every call of the Auth service takes the API's own message. The calls that set up a
//! user also have a short form.

use tonic::Response;

use quoin_proto::authpb::permission::Type;
use quoin_proto::authpb::{Permission as PermissionMessage, UserAddOptions};
use quoin_proto::etcdserverpb as pb;
use quoin_proto::etcdserverpb::auth_client::AuthClient;

use super::call::{calls, send};
use super::range::range_constructors;
use crate::retry::Repeat;
use crate::{Client, Error};

/// Access to one key or a range of keys: for reading, unless changed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Permission(PermissionMessage);

range_constructors!(Permission, PermissionMessage);

impl Permission {
    /// For writing, and not for reading.
    #[must_use]
    pub fn write_only(mut self) -> Self {
        self.0.set_perm_type(Type::Write);
        self
    }

    /// For reading and writing.
    #[must_use]
    pub fn read_write(mut self) -> Self {
        self.0.set_perm_type(Type::Readwrite);
        self
    }
}

impl Client {
    /// Logs in with the configured credentials, unless the client has a token. The first
    /// call does that by itself; this one finds a wrong password at start-up. Without
    /// credentials it does nothing.
    ///
    /// # Errors
    /// [`crate::ServerErrorKind::AuthFailed`], or that no member could be asked.
    pub async fn login(&self) -> Result<(), Error> {
        match self.core.has_credentials() {
            true => self.reach().await,
            false => Ok(()),
        }
    }

    /// Waits for a connection and a token, within the limit of a call.
    pub(crate) async fn reach(&self) -> Result<(), Error> {
        let nothing = |_, _| std::future::ready(Ok(Response::new(())));
        self.core
            .unary(Repeat::Always, self.timeout, (), nothing)
            .await
    }

    /// Adds a user. One without a password is identified by the common name of a client
    /// certificate only.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn add_user(&self, name: &str, password: Option<&str>) -> Result<(), Error> {
        let request = pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: password.unwrap_or_default().to_owned(),
            options: Some(UserAddOptions {
                no_password: password.is_none(),
            }),
            hashed_password: String::new(),
        };
        self.user_add(request).await.map(drop)
    }

    /// Adds a role without permissions.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn add_role(&self, name: &str) -> Result<(), Error> {
        let name = name.to_owned();
        self.role_add(pb::AuthRoleAddRequest { name })
            .await
            .map(drop)
    }

    /// Gives a role to a user.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn grant_role(&self, user: &str, role: &str) -> Result<(), Error> {
        let (user, role) = (user.to_owned(), role.to_owned());
        let request = pb::AuthUserGrantRoleRequest { user, role };
        self.user_grant_role(request).await.map(drop)
    }

    /// Gives a permission to a role, in place of one for the same keys.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn grant_permission(&self, role: &str, permission: Permission) -> Result<(), Error> {
        let request = pb::AuthRoleGrantPermissionRequest {
            name: role.to_owned(),
            perm: Some(permission.0),
        };
        self.role_grant_permission(request).await.map(drop)
    }

    /// Takes from a role its permission for exactly these keys, whatever access it gave.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn revoke_permission(&self, role: &str, permission: Permission) -> Result<(), Error> {
        let request = pb::AuthRoleRevokePermissionRequest {
            role: role.to_owned(),
            key: permission.0.key,
            range_end: permission.0.range_end,
        };
        self.role_revoke_permission(request).await.map(drop)
    }
}

calls! { AuthClient:
    /// Starts asking callers who they are.
    Proposal auth_enable = auth_enable(pb::AuthEnableRequest) -> pb::AuthEnableResponse;
    /// Stops asking callers who they are.
    Proposal auth_disable = auth_disable(pb::AuthDisableRequest) -> pb::AuthDisableResponse;
    /// Whether callers are asked.
    Always auth_status = auth_status(pb::AuthStatusRequest) -> pb::AuthStatusResponse;
    /// Adds a user.
    Proposal user_add = user_add(pb::AuthUserAddRequest) -> pb::AuthUserAddResponse;
    /// Roles of a user.
    Always user_get = user_get(pb::AuthUserGetRequest) -> pb::AuthUserGetResponse;
    /// Lists the users.
    Always user_list = user_list(pb::AuthUserListRequest) -> pb::AuthUserListResponse;
    /// Deletes a user.
    Proposal user_delete = user_delete(pb::AuthUserDeleteRequest)
            -> pb::AuthUserDeleteResponse;
    /// Sets a user's password.
    Proposal user_change_password =
        user_change_password(pb::AuthUserChangePasswordRequest)
            -> pb::AuthUserChangePasswordResponse;
    /// Gives a role to a user.
    Proposal user_grant_role =
        user_grant_role(pb::AuthUserGrantRoleRequest) -> pb::AuthUserGrantRoleResponse;
    /// Takes a role from a user.
    Proposal user_revoke_role =
        user_revoke_role(pb::AuthUserRevokeRoleRequest) -> pb::AuthUserRevokeRoleResponse;
    /// Adds a role.
    Proposal role_add = role_add(pb::AuthRoleAddRequest) -> pb::AuthRoleAddResponse;
    /// Permissions of a role.
    Always role_get = role_get(pb::AuthRoleGetRequest) -> pb::AuthRoleGetResponse;
    /// Lists the roles.
    Always role_list = role_list(pb::AuthRoleListRequest) -> pb::AuthRoleListResponse;
    /// Deletes a role.
    Proposal role_delete = role_delete(pb::AuthRoleDeleteRequest)
            -> pb::AuthRoleDeleteResponse;
    /// Gives a permission to a role.
    Proposal role_grant_permission =
        role_grant_permission(pb::AuthRoleGrantPermissionRequest)
            -> pb::AuthRoleGrantPermissionResponse;
    /// Takes a permission from a role.
    Proposal role_revoke_permission =
        role_revoke_permission(pb::AuthRoleRevokePermissionRequest)
            -> pb::AuthRoleRevokePermissionResponse;
}
