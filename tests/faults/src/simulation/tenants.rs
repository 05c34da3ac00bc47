//! A workload that grants and withdraws permissions, and checks that no call gets past them.
//!
//! It enables authentication, so that all other clients run as `root` from then on. Each round
//! creates a tenant (a new user, role and key prefix), probes inside and outside its permission,
//! withdraws the permission, and probes again. Names are never reused, so a command with an
//! unknown outcome cannot change a later round, and the checker needs no state of the server.
//!
//! - A call outside the permission, or an anonymous one, never succeeds.
//! - A linearizable call inside the permission is not denied.
//! - Once the withdrawal is acknowledged, no linearizable call of the tenant succeeds, and a key
//!   written afterwards is seen by none of its watches and serializable reads, on any member.
//! - At the end, no forbidden write has taken effect, whatever its caller was told.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quoin_proto::{
    authpb::{Permission, UserAddOptions, permission::Type},
    etcdserverpb::{
        AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
        AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserAddRequest,
        AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGrantRoleRequest,
        AuthUserRevokeRoleRequest, AuthenticateRequest, AuthenticateResponse, PutRequest,
        RangeRequest, RangeResponse, RequestOp, TxnRequest, WatchCreateRequest,
        request_op::Request as Operation,
    },
};
use quoin_server::service::Loopback;
use tokio::sync::mpsc;
use tonic::Code;

use super::{
    clients::Shared,
    hosts::{Ended, Host},
    random::Random,
    watching::serve,
};

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
const USER_ADD: &str = "/etcdserverpb.Auth/UserAdd";
const GRANT_ROLE: &str = "/etcdserverpb.Auth/UserGrantRole";
/// No tenant has a permission on this key.
const FOREIGN_KEY: &str = "foreign";
/// Probes before and after a withdrawal.
const PROBES_COUNT: usize = 4;

/// The administrator and its tenants, one at a time.
pub(super) struct Tenants {
    shared: Arc<Shared>,
    random: Random,
}

/// A user and a role of the same name, with one permission on the prefix `NAME/`.
struct Tenant {
    name: String,
    permission: Type,
    /// Its simple token; `None` for a tenant with a client certificate.
    token: Option<http::HeaderValue>,
}

impl Tenant {
    fn key(&self, suffix: &str) -> Bytes {
        format!("{}/{suffix}", self.name).into()
    }

    fn range_end(&self) -> Bytes {
        format!("{}0", self.name).into()
    }

    fn client(&self, host: &Host) -> Loopback {
        match &self.token {
            Some(token) => host.member.client(None).with_token(token.clone()),
            None => host.member.client(Some(&self.name)),
        }
    }
}

impl Tenants {
    pub(super) fn new(shared: Arc<Shared>, random: Random) -> Self {
        Self { shared, random }
    }

    pub(super) async fn run(mut self) {
        self.shared.forbidden_keys.lock().push(FOREIGN_KEY.into());
        let root = AuthUserAddRequest {
            name: "root".into(),
            options: Some(UserAddOptions { no_password: true }),
            ..AuthUserAddRequest::default()
        };
        self.insist(USER_ADD, root).await;
        self.insist(GRANT_ROLE, grant_role("root")).await;
        let enable = AuthEnableRequest {};
        self.insist("/etcdserverpb.Auth/AuthEnable", enable).await;
        while !self.shared.is_ended() {
            self.round().await;
        }
    }

    /// `None` if a fault or the end of the run cut the round short.
    async fn round(&mut self) -> Option<()> {
        let tenant = self.create_tenant().await?;
        let (sender, mut watched) = mpsc::unbounded_channel();
        let watch = WatchCreateRequest {
            key: tenant.key("secret"),
            ..WatchCreateRequest::default()
        };
        let host = self.host().await?;
        let watching = (host.runtime).spawn(serve(tenant.client(&host), watch, sender));
        drop(host);
        let probed = self.probe_around_withdrawal(&tenant).await;
        watching.abort();
        // A new password ends tokens, not the watches that they have started.
        let keeps_watches = probed? && tenant.permission != Type::Write;
        while let Ok(response) = watched.try_recv() {
            self.check(!response.events.is_empty() && !keeps_watches, "a watch");
        }
        self.shared.record.note("tenant", &[]);
        Some(())
    }

    async fn create_tenant(&mut self) -> Option<Tenant> {
        let name = format!("tenant{}", self.shared.new_number());
        let permission = [Type::Read, Type::Write, Type::Readwrite];
        let mut tenant = Tenant {
            name: name.clone(),
            permission: self.random.pick(&permission)?,
            token: None,
        };
        let user = AuthUserAddRequest {
            name: name.clone(),
            password: name.clone(),
            ..AuthUserAddRequest::default()
        };
        self.once::<_, ()>(USER_ADD, user).await?;
        let role = AuthRoleAddRequest { name: name.clone() };
        self.once::<_, ()>("/etcdserverpb.Auth/RoleAdd", role)
            .await?;
        let grant = AuthRoleGrantPermissionRequest {
            name: name.clone(),
            perm: Some(Permission {
                perm_type: tenant.permission.into(),
                key: tenant.key(""),
                range_end: tenant.range_end(),
            }),
        };
        self.once::<_, ()>("/etcdserverpb.Auth/RoleGrantPermission", grant)
            .await?;
        self.once::<_, ()>(GRANT_ROLE, grant_role(&name)).await?;
        if self.random.chance(700) {
            let password = name.clone();
            let login = AuthenticateRequest { name, password };
            let AuthenticateResponse { token, .. } =
                self.once("/etcdserverpb.Auth/Authenticate", login).await?;
            tenant.token = Some(token.parse().ok()?);
        }
        Some(tenant)
    }

    /// Returns whether the withdrawal was a change of the password.
    async fn probe_around_withdrawal(&mut self, tenant: &Tenant) -> Option<bool> {
        for _ in 0..PROBES_COUNT {
            self.probe_granted(tenant).await?;
        }
        let is_new_password = self.withdraw(tenant).await?;
        self.shared.forbidden_keys.lock().push(tenant.key("late"));
        self.insist(PUT, put(tenant.key("secret"))).await?;
        for _ in 0..PROBES_COUNT {
            self.probe_withdrawn(tenant).await?;
        }
        Some(is_new_password)
    }

    async fn probe_granted(&mut self, tenant: &Tenant) -> Option<()> {
        let (own, foreign) = (tenant.key("own"), Bytes::from(FOREIGN_KEY));
        let with_previous = PutRequest {
            prev_kv: true,
            ..put(own.clone())
        };
        let to_the_end = RangeRequest {
            range_end: Bytes::from_static(&[0]),
            ..get(own.clone())
        };
        let can = |missing| tenant.permission != missing;
        let host = self.host().await?;
        let client = tenant.client(&host);
        let (ended, is_permitted, what): (Ended<()>, _, _) = match self.random.below(7) {
            0 => (
                host.call_as(client, PUT, put(own)).await,
                can(Type::Read),
                "a put",
            ),
            1 => (
                host.call_as(client, RANGE, get(own)).await,
                can(Type::Write),
                "a read",
            ),
            2 => {
                let ended = host.call_as(client, TXN, nested(with_previous)).await;
                (
                    ended,
                    tenant.permission == Type::Readwrite,
                    "a put with prev_kv",
                )
            }
            3 => (
                host.call_as(client, PUT, put(foreign)).await,
                false,
                "a foreign put",
            ),
            4 => (
                host.call_as(client, TXN, nested(put(foreign))).await,
                false,
                "a nested put",
            ),
            5 => (
                host.call_as(client, RANGE, to_the_end).await,
                false,
                "an open-ended read",
            ),
            _ => {
                let anonymous = host.member.client(None);
                (
                    host.call_as(anonymous, PUT, put(foreign)).await,
                    false,
                    "an anonymous put",
                )
            }
        };
        self.check(matches!(ended, Ended::Answered(())) && !is_permitted, what);
        if let Ended::Refused(status) = ended
            && is_permitted
            && status.code() == Code::PermissionDenied
        {
            let violation = || format!("{what} of {} was denied", tenant.name);
            self.shared.record.violated(violation);
        }
        Some(())
    }

    async fn probe_withdrawn(&mut self, tenant: &Tenant) -> Option<()> {
        let host = self.host().await?;
        let client = tenant.client(&host);
        let kind = self.random.below(3);
        if kind == 0 {
            let ended = host.call_as(client, PUT, put(tenant.key("late"))).await;
            self.check(matches!(ended, Ended::Answered(())), "a late put");
            return Some(());
        }
        let request = RangeRequest {
            serializable: kind == 1,
            ..get(tenant.key("secret"))
        };
        let ended = host.call_as(client, RANGE, request).await;
        if let Ended::Answered(RangeResponse { kvs, .. }) = ended {
            // A member that lags may answer a serializable read from before the withdrawal.
            self.check(kind == 2 || !kvs.is_empty(), "a late read");
        }
        Some(())
    }

    /// Takes the permission away in one of five ways; returns whether by a new password.
    async fn withdraw(&mut self, tenant: &Tenant) -> Option<bool> {
        let (name, role) = (tenant.name.clone(), tenant.name.clone());
        let way = self
            .random
            .below(if tenant.token.is_some() { 5 } else { 4 });
        match way {
            0 => {
                let request = AuthRoleRevokePermissionRequest {
                    role,
                    key: tenant.key(""),
                    range_end: tenant.range_end(),
                };
                self.insist("/etcdserverpb.Auth/RoleRevokePermission", request)
                    .await
            }
            1 => {
                let request = AuthUserRevokeRoleRequest { name, role };
                self.insist("/etcdserverpb.Auth/UserRevokeRole", request)
                    .await
            }
            2 => {
                let request = AuthRoleDeleteRequest { role };
                self.insist("/etcdserverpb.Auth/RoleDelete", request).await
            }
            3 => {
                let request = AuthUserDeleteRequest { name };
                self.insist("/etcdserverpb.Auth/UserDelete", request).await
            }
            _ => {
                let request = AuthUserChangePasswordRequest {
                    name,
                    password: "another".into(),
                    ..AuthUserChangePasswordRequest::default()
                };
                self.insist("/etcdserverpb.Auth/UserChangePassword", request)
                    .await
            }
        }?;
        Some(way == 4)
    }

    fn check(&self, is_violation: bool, what: &str) {
        self.shared.record.note("probe", &[u64::from(is_violation)]);
        if is_violation {
            let violation = || format!("{what} was allowed against the permissions");
            self.shared.record.violated(violation);
        }
    }

    /// A running member, after a short pause; `None` once the run has ended.
    async fn host(&mut self) -> Option<Host> {
        while !self.shared.is_ended() {
            Shared::pause(&mut self.random, 40).await;
            if let Some(host) = self.shared.hosts.pick(&mut self.random) {
                return Some(host);
            }
        }
        None
    }

    /// Calls once as `root`. A grant is never repeated: its first attempt could take effect after
    /// the withdrawal.
    async fn once<Q, R>(&mut self, path: &'static str, request: Q) -> Option<R>
    where
        Q: Message + 'static,
        R: Message + Default + 'static,
    {
        match self.host().await?.call(path, request).await {
            Ended::Answered(response) => Some(response),
            Ended::Refused(_) | Ended::Open => None,
        }
    }

    /// Calls as `root` until the request has taken effect, by this attempt or an earlier one.
    async fn insist<Q>(&mut self, path: &'static str, request: Q) -> Option<()>
    where
        Q: Message + Clone + 'static,
    {
        let is_done = |text: &str| {
            let ends = ["already exists", "not found", "to the user", "to the role"];
            ends.iter().any(|end| text.ends_with(end))
        };
        loop {
            match self.host().await?.call(path, request.clone()).await {
                Ended::Answered(()) => return Some(()),
                Ended::Refused(status) if is_done(status.message()) => return Some(()),
                Ended::Refused(_) | Ended::Open => {}
            }
        }
    }
}

fn grant_role(name: &str) -> AuthUserGrantRoleRequest {
    AuthUserGrantRoleRequest {
        user: name.into(),
        role: name.into(),
    }
}

fn put(key: Bytes) -> PutRequest {
    PutRequest {
        key,
        ..PutRequest::default()
    }
}

fn get(key: Bytes) -> RangeRequest {
    RangeRequest {
        key,
        ..RangeRequest::default()
    }
}

/// A transaction whose inner transaction makes the put.
fn nested(put: PutRequest) -> TxnRequest {
    let txn = |operation| TxnRequest {
        success: vec![RequestOp {
            request: Some(operation),
        }],
        ..TxnRequest::default()
    };
    txn(Operation::RequestTxn(txn(Operation::RequestPut(put))))
}
