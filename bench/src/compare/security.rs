//! TLS and authentication of a cluster under test.

use http::HeaderValue;
use quoin_proto::{
    authpb::{Permission, permission::Type},
    etcdserverpb::{self as pb, auth_client::AuthClient},
};
use quoin_tests::{
    cluster::{Cluster, Options, refused},
    mutual_tls::TlsFiles,
};
use quoin_tls::Credentials;

use crate::{
    Error, Result,
    connection::{Access, Call, Connection, Failure, Frames},
    workload::keys::Prefix,
};

/// Name of the user whose token the clients send, and of that user's role.
const USER: &str = "bench";

const PASSWORD: &str = "benchmark";

/// How a cluster is secured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Security {
    /// Plain text, without authentication.
    Plain,
    /// Mutual TLS on client and peer ports.
    Tls,
    /// Mutual TLS, and every call carries the token of a user who is not root.
    Token,
}

impl Security {
    /// The options of a cluster that is secured in this way.
    #[must_use]
    pub fn apply(self, options: Options) -> Options {
        match self {
            Self::Plain => options,
            Self::Tls | Self::Token => options.tls(),
        }
    }

    /// What clients need to be served. For [`Self::Token`] this enables authentication,
    /// through the member at position `member`.
    ///
    /// # Errors
    /// The cluster refuses the setup, or does not enforce it.
    pub async fn open(self, cluster: &Cluster, member: usize) -> Result<Access> {
        let load = |files: &TlsFiles| Credentials::load(files.client_settings());
        let tls = cluster.tls().map(load).transpose();
        let tls = tls.map_err(|error| failed(error.to_string()))?;
        let mut access = Access {
            tls: tls.map(|credentials| credentials.connector(&["h2"])),
            token: None,
        };
        if self == Self::Token {
            let token = enable_authentication(cluster, member).await?;
            expect_refusal(cluster, member, &access, Prefix::Read).await?;
            let token = HeaderValue::try_from(token);
            access.token = Some(token.map_err(|error| failed(error.to_string()))?);
            expect_refusal(cluster, member, &access, Prefix::Object).await?;
        }
        Ok(access)
    }
}

/// Returns the token of a user who may use the keys of puts and of reads.
async fn enable_authentication(cluster: &Cluster, member: usize) -> quoin_tests::Result<String> {
    let mut auth = AuthClient::new(cluster.channel(member)?);
    for name in ["root", USER] {
        let user = pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: PASSWORD.to_owned(),
            ..pb::AuthUserAddRequest::default()
        };
        auth.user_add(user).await.map_err(refused("UserAdd"))?;
        let role = pb::AuthRoleAddRequest {
            name: name.to_owned(),
        };
        auth.role_add(role).await.map_err(refused("RoleAdd"))?;
        let grant = pb::AuthUserGrantRoleRequest {
            user: name.to_owned(),
            role: name.to_owned(),
        };
        auth.user_grant_role(grant)
            .await
            .map_err(refused("UserGrantRole"))?;
    }
    for (key, range_end) in [Prefix::Written.range(), Prefix::Read.range()] {
        let grant = pb::AuthRoleGrantPermissionRequest {
            name: USER.to_owned(),
            perm: Some(Permission {
                perm_type: Type::Readwrite.into(),
                key,
                range_end,
            }),
        };
        let granted = auth.role_grant_permission(grant).await;
        granted.map_err(refused("RoleGrantPermission"))?;
    }
    let enabled = auth.auth_enable(pb::AuthEnableRequest {}).await;
    enabled.map_err(refused("AuthEnable"))?;
    let login = pb::AuthenticateRequest {
        name: USER.to_owned(),
        password: PASSWORD.to_owned(),
    };
    let reply = auth
        .authenticate(login)
        .await
        .map_err(refused("Authenticate"))?;
    Ok(reply.into_inner().token)
}

/// Checks that a read below `prefix` is refused: a cluster that checks nothing would be fast.
async fn expect_refusal(
    cluster: &Cluster,
    member: usize,
    access: &Access,
    prefix: Prefix,
) -> Result<()> {
    let request = pb::RangeRequest {
        key: prefix.range().0,
        ..pb::RangeRequest::default()
    };
    let address = super::loaded::address(cluster, member)?;
    let read = async {
        let mut connection = Connection::open_with(address, access).await?;
        connection
            .unary(Call::Range, Frames::default().frame(&request))
            .await
    };
    match read.await {
        Err(Failure::Refused { .. }) => Ok(()),
        Err(failure) => Err(failed(failure.to_string())),
        Ok(_) => Err(failed("a read without permission was answered".to_owned())),
    }
}

fn failed(problem: String) -> Error {
    Error::Load {
        what: "securing the cluster".to_owned(),
        problem,
    }
}
