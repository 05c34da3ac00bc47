//! `etcdserverpb.Auth`: users, roles, and the switch of authentication.
//!
//! Changes go through the log, and apply checks their caller. Queries are linearizable local
//! reads. This member hashes a new password, so that only the hash is replicated.

mod login;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use quoin_base::{budget::Client, telemetry::logs::LineBudget};
use quoin_proto::{
    authpb::User,
    etcdserverpb::{self as pb, ResponseHeader},
    server::etcdserverpb::auth_server::Auth,
};
use quoin_state::{
    auth::{Action, Caller, Error, Identity, Password, State},
    cluster::Feature,
    proposal::{Envelope, Outcome, Reply},
};
use tonic::{Request, Response, Status};

use crate::service::{Call, Context, status};

/// Bytes of a password hash that a client computed itself, in base64. bcrypt's have 80.
const HASH_BYTES_MAX: usize = 1024;

type Answer<T> = Result<Response<T>, Status>;

/// Serves the Auth calls.
#[derive(Debug)]
pub(crate) struct AuthService {
    context: Context,
    /// Limits the log lines about failed logins.
    failures: LineBudget,
}

/// The caller and the message of a request.
fn open<T>(request: Request<T>) -> (Option<Identity>, T) {
    (Call::of(&request).identity, request.into_inner())
}

fn refused(error: Error) -> Status {
    status::auth(&error)
}

impl AuthService {
    /// The service over `context`.
    pub(crate) fn new(context: Context) -> Self {
        let failures = LineBudget::new();
        Self { context, failures }
    }

    /// Proposes a request that goes into the log as it is.
    async fn change<T>(
        &self,
        request: Request<T>,
        action: fn(T) -> Action,
    ) -> Result<Option<ResponseHeader>, Status> {
        let (identity, message) = open(request);
        self.propose(identity.as_ref(), action(message)).await
    }

    async fn propose(
        &self,
        identity: Option<&Identity>,
        action: Action,
    ) -> Result<Option<ResponseHeader>, Status> {
        self.check_upgraded().await?;
        let change = action.to_string();
        match self.submit(identity, action).await? {
            Ok(Outcome::Auth { revision, .. }) => {
                let by = identity.map(|identity| &*identity.user);
                tracing::info!(change, by, "changed authentication settings");
                Ok(Some(self.context.header.with_revision(revision)))
            }
            Ok(other) => Err(status::unexpected_outcome(&other)),
            Err(error) => Err(status::apply(&error)),
        }
    }

    async fn submit(&self, identity: Option<&Identity>, action: Action) -> Result<Reply, Status> {
        let answer = self
            .context
            .proposer
            .submit(Client::INTERNAL, Envelope::auth(identity, action));
        match answer.await {
            Ok((reply, _times)) => Ok(reply),
            Err(error) => Err(status::proposal(&error)),
        }
    }

    /// Refuses the first auth change while it would stop a member of an older release.
    async fn check_upgraded(&self) -> Result<(), Status> {
        let context = &self.context;
        if context.auth.state().is_in_use() {
            return Ok(());
        }
        match context.require_feature(Feature::Auth).await {
            // The read barrier may have revealed the first auth change.
            Err(_) if context.auth.state().is_in_use() => Ok(()),
            checked => checked,
        }
    }

    /// Answers a query from a state that has every acknowledged change.
    async fn query<T, R>(
        &self,
        request: Request<T>,
        read: impl FnOnce(&State, Caller<'_>, T) -> Result<R, Error>,
    ) -> Result<(Option<ResponseHeader>, R), Status> {
        self.context.linearize().await?;
        // Again, because authentication may have been enabled before the barrier.
        let identity = self.context.authorize(&Call::of(&request), |_| Ok(()))?;
        let message = request.into_inner();
        let found = read(
            &self.context.auth.state(),
            identity.as_ref().into(),
            message,
        );
        Ok((Some(self.context.current_header()), found.map_err(refused)?))
    }

    /// Hashes a new password. Only root may cause that work.
    async fn hash(&self, identity: Option<&Identity>, password: String) -> Result<Bytes, Status> {
        let auth = &self.context.auth;
        let password = Password::new(password).map_err(refused)?;
        self.context.linearize().await?;
        auth.check_root(identity).map_err(refused)?;
        auth.passwords().hash(password).await.map_err(refused)
    }
}

/// Decodes a hash that the client computed. An empty one makes logins impossible.
fn given_hash(encoded: &str) -> Result<Bytes, Error> {
    if encoded.len() > HASH_BYTES_MAX {
        let (what, max) = ("hashedPassword in bytes", HASH_BYTES_MAX);
        return Err(Error::Limit { what, max });
    }
    // etcd skips line breaks, and answers bad base64 with this error.
    let hash = STANDARD
        .decode(encoded.replace(['\r', '\n'], ""))
        .map_err(|_| Error::NoPasswordUser)?;
    Ok(hash.into())
}

#[tonic::async_trait]
impl Auth for AuthService {
    async fn auth_enable(
        &self,
        request: Request<pb::AuthEnableRequest>,
    ) -> Answer<pb::AuthEnableResponse> {
        let header = self.change(request, Action::Enable).await?;
        Ok(Response::new(pb::AuthEnableResponse { header }))
    }

    async fn auth_disable(
        &self,
        request: Request<pb::AuthDisableRequest>,
    ) -> Answer<pb::AuthDisableResponse> {
        let header = self.change(request, Action::Disable).await?;
        Ok(Response::new(pb::AuthDisableResponse { header }))
    }

    async fn auth_status(
        &self,
        request: Request<pb::AuthStatusRequest>,
    ) -> Answer<pb::AuthStatusResponse> {
        let found = self.query(request, |state, _, _| {
            Ok((state.is_enforced(), state.revision()))
        });
        let (header, (enabled, auth_revision)) = found.await?;
        Ok(Response::new(pb::AuthStatusResponse {
            header,
            enabled,
            auth_revision,
        }))
    }

    async fn authenticate(
        &self,
        mut request: Request<pb::AuthenticateRequest>,
    ) -> Answer<pb::AuthenticateResponse> {
        let call = Call::of(&request);
        let admission = request.extensions_mut().remove().flatten();
        let pb::AuthenticateRequest { name, password } = request.into_inner();
        let token = self
            .log_in(&call, name, Password::truncated(password), admission)
            .await?;
        let header = Some(self.context.current_header());
        Ok(Response::new(pb::AuthenticateResponse { header, token }))
    }

    async fn user_add(
        &self,
        request: Request<pb::AuthUserAddRequest>,
    ) -> Answer<pb::AuthUserAddResponse> {
        let (identity, message) = open(request);
        let mut user = User {
            name: message.name.into(),
            options: message.options,
            ..User::default()
        };
        if !message.options.is_some_and(|options| options.no_password) {
            user.password = self.hash(identity.as_ref(), message.password).await?;
        }
        let header = self
            .propose(identity.as_ref(), Action::UserAdd(user))
            .await?;
        Ok(Response::new(pb::AuthUserAddResponse { header }))
    }

    async fn user_get(
        &self,
        request: Request<pb::AuthUserGetRequest>,
    ) -> Answer<pb::AuthUserGetResponse> {
        let found = self.query(request, |state, caller, get| {
            state.roles_of(caller, &get.name)
        });
        let (header, roles) = found.await?;
        Ok(Response::new(pb::AuthUserGetResponse { header, roles }))
    }

    async fn user_list(
        &self,
        request: Request<pb::AuthUserListRequest>,
    ) -> Answer<pb::AuthUserListResponse> {
        let found = self.query(request, |state, caller, _| state.user_names(caller));
        let (header, users) = found.await?;
        Ok(Response::new(pb::AuthUserListResponse { header, users }))
    }

    async fn user_delete(
        &self,
        request: Request<pb::AuthUserDeleteRequest>,
    ) -> Answer<pb::AuthUserDeleteResponse> {
        let header = self.change(request, Action::UserDelete).await?;
        Ok(Response::new(pb::AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Answer<pb::AuthUserChangePasswordResponse> {
        let (identity, message) = open(request);
        let password = if message.password.is_empty() {
            given_hash(&message.hashed_password).map_err(refused)?
        } else {
            self.hash(identity.as_ref(), message.password).await?
        };
        let action = Action::UserChangePassword(User {
            name: message.name.into(),
            password,
            ..User::default()
        });
        let header = self.propose(identity.as_ref(), action).await?;
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> Answer<pb::AuthUserGrantRoleResponse> {
        let header = self.change(request, Action::UserGrantRole).await?;
        Ok(Response::new(pb::AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> Answer<pb::AuthUserRevokeRoleResponse> {
        let header = self.change(request, Action::UserRevokeRole).await?;
        Ok(Response::new(pb::AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(
        &self,
        request: Request<pb::AuthRoleAddRequest>,
    ) -> Answer<pb::AuthRoleAddResponse> {
        let header = self.change(request, Action::RoleAdd).await?;
        Ok(Response::new(pb::AuthRoleAddResponse { header }))
    }

    async fn role_get(
        &self,
        request: Request<pb::AuthRoleGetRequest>,
    ) -> Answer<pb::AuthRoleGetResponse> {
        let found = self.query(request, |state, caller, get| {
            state.permissions_of(caller, &get.role)
        });
        let (header, perm) = found.await?;
        Ok(Response::new(pb::AuthRoleGetResponse { header, perm }))
    }

    async fn role_list(
        &self,
        request: Request<pb::AuthRoleListRequest>,
    ) -> Answer<pb::AuthRoleListResponse> {
        let found = self.query(request, |state, caller, _| state.role_names(caller));
        let (header, roles) = found.await?;
        Ok(Response::new(pb::AuthRoleListResponse { header, roles }))
    }

    async fn role_delete(
        &self,
        request: Request<pb::AuthRoleDeleteRequest>,
    ) -> Answer<pb::AuthRoleDeleteResponse> {
        let header = self.change(request, Action::RoleDelete).await?;
        Ok(Response::new(pb::AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> Answer<pb::AuthRoleGrantPermissionResponse> {
        let header = self.change(request, Action::RoleGrantPermission).await?;
        Ok(Response::new(pb::AuthRoleGrantPermissionResponse {
            header,
        }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> Answer<pb::AuthRoleRevokePermissionResponse> {
        let header = self.change(request, Action::RoleRevokePermission).await?;
        Ok(Response::new(pb::AuthRoleRevokePermissionResponse {
            header,
        }))
    }
}
