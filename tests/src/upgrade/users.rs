//! A small fixed set of users and roles, and the check that a member enforces it.
//!
//! The names, passwords and alice's rights are those of `testdata/etcd_file/small.db`.

use std::path::Path;

use quoin_proto::{
    authpb::{Permission, permission::Type},
    etcdserverpb::{
        AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthStatusRequest,
        AuthStatusResponse, AuthUserAddRequest, AuthUserChangePasswordRequest,
        AuthUserGrantRoleRequest, AuthenticateRequest, PutRequest, RangeRequest,
        auth_client::AuthClient, kv_client::KvClient,
    },
};
use tonic::{
    Code, Request, Status,
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};

use super::pack;
use crate::{
    Error, Result,
    cluster::{Cluster, Options, refused},
    wait,
};

/// The administrator's name and password.
pub const ROOT: (&str, &str) = ("root", "rootpw");
/// A user who may read keys that start with `k`, and read and write `a`.
pub const ALICE: (&str, &str) = ("alice", "alicepw");

/// Adds a token to every call; the default adds none.
#[derive(Debug, Clone, Default)]
pub struct Token(pub Option<String>);

/// A channel whose calls carry a token.
pub type TokenChannel = InterceptedService<Channel, Token>;

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> std::result::Result<Request<()>, Status> {
        if let Some(token) = &self.0 {
            let value = token.parse().map_err(|_| Status::internal("no token"))?;
            request.metadata_mut().insert("token", value);
        }
        Ok(request)
    }
}

impl Token {
    /// Logs in through one member.
    ///
    /// # Errors
    /// The login is refused.
    pub async fn of(cluster: &Cluster, position: usize, user: (&str, &str)) -> Result<Self> {
        let request = AuthenticateRequest {
            name: user.0.to_owned(),
            password: user.1.to_owned(),
        };
        let mut auth = AuthClient::new(cluster.channel(position)?);
        let reply = auth.authenticate(request).await.map_err(refused("login"))?;
        Ok(Self(Some(reply.into_inner().token)))
    }

    /// A channel to one member with this token.
    ///
    /// # Errors
    /// There is no such member.
    pub fn channel(&self, cluster: &Cluster, position: usize) -> Result<TokenChannel> {
        let channel = cluster.channel(position)?;
        Ok(InterceptedService::new(channel, self.clone()))
    }

    /// Reads `key`; returns the status code.
    ///
    /// # Errors
    /// There is no such member.
    pub async fn get(&self, cluster: &Cluster, position: usize, key: &str) -> Result<Code> {
        let request = RangeRequest {
            key: key.to_owned().into(),
            ..RangeRequest::default()
        };
        let mut kv = KvClient::new(self.channel(cluster, position)?);
        Ok(code(kv.range(request).await))
    }

    /// Writes `key`; returns the status code.
    ///
    /// # Errors
    /// There is no such member.
    pub async fn put(&self, cluster: &Cluster, position: usize, key: &str) -> Result<Code> {
        let request = PutRequest {
            key: key.to_owned().into(),
            ..PutRequest::default()
        };
        let mut kv = KvClient::new(self.channel(cluster, position)?);
        Ok(code(kv.put(request).await))
    }

    /// Sets a user's password.
    ///
    /// # Errors
    /// The change is refused.
    pub async fn set_password(
        &self,
        cluster: &Cluster,
        position: usize,
        user: (&str, &str),
    ) -> Result<()> {
        let request = AuthUserChangePasswordRequest {
            name: user.0.to_owned(),
            password: user.1.to_owned(),
            ..AuthUserChangePasswordRequest::default()
        };
        let mut auth = AuthClient::new(self.channel(cluster, position)?);
        let changed = auth.user_change_password(request).await;
        changed.map(drop).map_err(refused("password change"))
    }
}

fn code<T>(reply: std::result::Result<T, Status>) -> Code {
    reply.map_or_else(|status| status.code(), |_| Code::Ok)
}

/// Waits until a member answers `AuthStatus`, which is linearizable and needs no token.
///
/// # Errors
/// It does not answer in time.
pub async fn wait_status(cluster: &Cluster, position: usize) -> Result<AuthStatusResponse> {
    let channel = cluster.channel(position)?;
    wait::until("the auth status", wait::DEADLINE, async || {
        let mut auth = AuthClient::new(channel.clone());
        let reply = auth.auth_status(AuthStatusRequest {}).await;
        let reply = reply.map(tonic::Response::into_inner);
        reply.map_err(|status| status.to_string())
    })
    .await
}

/// Adds [`ROOT`] and [`ALICE`] through one member, and enables authentication.
///
/// # Errors
/// A call is refused.
pub async fn enable(cluster: &Cluster, position: usize) -> Result<()> {
    let mut auth = AuthClient::new(cluster.channel(position)?);
    for ((name, password), role) in [(ROOT, "root"), (ALICE, "reader")] {
        let user = AuthUserAddRequest {
            name: name.to_owned(),
            password: password.to_owned(),
            ..AuthUserAddRequest::default()
        };
        auth.user_add(user).await.map_err(refused("user add"))?;
        let (user, role) = (name.to_owned(), role.to_owned());
        let added = auth.role_add(AuthRoleAddRequest { name: role.clone() });
        added.await.map_err(refused("role add"))?;
        let granted = auth.user_grant_role(AuthUserGrantRoleRequest { user, role });
        granted.await.map_err(refused("grant of a role"))?;
    }
    for (kind, key, range_end) in [(Type::Read, "k", "l"), (Type::Readwrite, "a", "")] {
        let grant = AuthRoleGrantPermissionRequest {
            name: "reader".to_owned(),
            perm: Some(Permission {
                perm_type: kind.into(),
                key: key.into(),
                range_end: range_end.into(),
            }),
        };
        let granted = auth.role_grant_permission(grant).await;
        granted.map_err(refused("grant of a permission"))?;
    }
    let enabled = auth.auth_enable(AuthEnableRequest {}).await;
    enabled.map(drop).map_err(refused("auth enable"))
}

/// Checks that a member lets alice and root do what they may, and nobody anything else.
///
/// # Errors
/// It answers otherwise.
pub async fn check_enforced(cluster: &Cluster, position: usize) -> Result<()> {
    wait_status(cluster, position).await?;
    let alice = Token::of(cluster, position, ALICE).await?;
    let root = Token::of(cluster, position, ROOT).await?;
    let nobody = Token::default();
    for (name, token, key, expected) in [
        ("nobody", &nobody, "a", [Code::InvalidArgument; 2]),
        ("alice", &alice, "a", [Code::Ok; 2]),
        ("alice", &alice, "k1", [Code::Ok, Code::PermissionDenied]),
        ("alice", &alice, "z", [Code::PermissionDenied; 2]),
        ("root", &root, "z", [Code::Ok; 2]),
    ] {
        let get = token.get(cluster, position, key).await?;
        let found = [get, token.put(cluster, position, key).await?];
        if found != expected {
            let problem = format!("get and put of {key} by {name}: {found:?}, not {expected:?}");
            return Err(Error::malformed(format!("m{position}"), problem));
        }
    }
    Ok(())
}

/// Records a killed member with these users as `archive`. Its checkpoint has a former password of
/// alice, and its log the present one.
///
/// # Errors
/// The member does not do what it is asked to.
pub async fn record(archive: &Path) -> Result<()> {
    let mut cluster = Cluster::start(Options::new(1).flags(["--bcrypt-cost=4"])).await?;
    enable(&cluster, 0).await?;
    let root = Token::of(&cluster, 0, ROOT).await?;
    root.set_password(&cluster, 0, (ALICE.0, "former")).await?;
    cluster.terminate(0).await?;
    cluster.start_all()?;
    wait_status(&cluster, 0).await?;
    let root = Token::of(&cluster, 0, ROOT).await?;
    root.set_password(&cluster, 0, ALICE).await?;
    check_enforced(&cluster, 0).await?;
    cluster.kill_all()?;
    pack(&cluster.member(0)?.data, archive)
}
