//! The table of methods: every RPC that can be called, and the policy that applies to it.
//!
//! gRPC, the JSON gateway, the Lock and Election services and the simulator all enter through
//! [`super::Router`], which enforces these rows. A method without a row cannot be called.
//! Source: etcd 3.7 for learners and permissions.

use crate::telemetry::metrics::CallType;

/// One RPC.
#[derive(Debug)]
pub struct Method {
    /// `/package.Service/Method`.
    pub path: &'static str,
    pub(super) handler: Handler,
    pub(super) permission: Permission,
    /// The reply is a stream of messages.
    pub is_streaming: bool,
    /// A learner serves it.
    pub(super) on_learner: bool,
    /// A quarantined member serves it: the call reports on the quarantine or ends it.
    pub(super) in_quarantine: bool,
    /// It changes nothing by itself, so the audit log has only its refusals.
    pub(super) only_reads: bool,
}

/// The code that answers a method. The frequent calls bypass tonic's generated services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Handler {
    Range,
    Put,
    DeleteRange,
    Txn,
    Watch,
    Grant,
    TimeToLive,
    Leases,
    KeepAlive,
    Revert,
    Generated(ServiceName),
}

/// A service that tonic has generated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ServiceName {
    Kv,
    Lease,
    Cluster,
    Maintenance,
    Auth,
    Lock,
    Election,
    Health,
    Repair,
    Quoin,
}

/// What a caller needs while authentication is enforced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Permission {
    /// Nothing; a token is not even read.
    Public,
    /// The router requires a user.
    User,
    /// The router requires the role `root`.
    Root,
    /// It depends on the request. The router rejects an invalid token; the handler checks a
    /// read, and apply checks a replicated command.
    PerRequest,
    /// The handler identifies the caller anew for each message or inner call, and reports an
    /// invalid token in its own way.
    PerMessage,
}

const fn method(path: &'static str, handler: Handler, permission: Permission) -> Method {
    Method {
        path,
        handler,
        permission,
        is_streaming: false,
        on_learner: false,
        in_quarantine: false,
        only_reads: false,
    }
}

const fn tonic(path: &'static str, service: ServiceName, permission: Permission) -> Method {
    method(path, Handler::Generated(service), permission)
}

impl Method {
    /// The `grpc_type` of its metrics.
    pub(super) fn call_type(&self) -> CallType {
        match self.handler {
            Handler::Watch | Handler::KeepAlive => CallType::BidiStream,
            _ if self.is_streaming => CallType::ServerStream,
            _ => CallType::Unary,
        }
    }

    /// Whether a call stays open for as long as its client likes.
    pub(super) fn is_lasting(&self) -> bool {
        use ServiceName::{Election, Lock};
        self.is_streaming || matches!(self.handler, Handler::Generated(Lock | Election))
    }

    const fn streaming(mut self) -> Self {
        self.is_streaming = true;
        self
    }

    const fn reading(mut self) -> Self {
        self.only_reads = true;
        self
    }

    const fn on_learner(mut self) -> Self {
        self.on_learner = true;
        self
    }

    const fn in_quarantine(mut self) -> Self {
        self.in_quarantine = true;
        self
    }
}

/// Every method.
#[rustfmt::skip]
pub static METHODS: &[Method] = {
    use Handler::{
        DeleteRange, Grant, KeepAlive, Leases, Put, Range, Revert, TimeToLive, Txn, Watch,
    };
    use Permission::{PerMessage, PerRequest, Public, Root, User};
    use ServiceName::{Auth, Cluster, Election, Health, Kv, Lease, Lock, Maintenance, Quoin, Repair};
    &[
        // A learner serves only serializable ranges; the handler rejects the others.
        method("/etcdserverpb.KV/Range", Range, PerRequest).reading().on_learner(),
        tonic("/etcdserverpb.KV/RangeStream", Kv, PerRequest).reading().streaming(),
        method("/etcdserverpb.KV/Put", Put, PerRequest),
        method("/etcdserverpb.KV/DeleteRange", DeleteRange, PerRequest),
        method("/etcdserverpb.KV/Txn", Txn, PerRequest),
        tonic("/etcdserverpb.KV/Compact", Kv, Root),

        method("/etcdserverpb.Watch/Watch", Watch, PerMessage).reading().streaming(),

        method("/etcdserverpb.Lease/LeaseGrant", Grant, User),
        tonic("/etcdserverpb.Lease/LeaseRevoke", Lease, User),
        method("/etcdserverpb.Lease/LeaseKeepAlive", KeepAlive, PerMessage).reading().streaming(),
        method("/etcdserverpb.Lease/LeaseTimeToLive", TimeToLive, User).reading(),
        method("/etcdserverpb.Lease/LeaseLeases", Leases, User).reading(),

        tonic("/etcdserverpb.Cluster/MemberAdd", Cluster, Root),
        tonic("/etcdserverpb.Cluster/MemberRemove", Cluster, Root),
        tonic("/etcdserverpb.Cluster/MemberUpdate", Cluster, Root),
        tonic("/etcdserverpb.Cluster/MemberPromote", Cluster, Root),
        // In quarantine a linearizable list fails at its read barrier.
        tonic("/etcdserverpb.Cluster/MemberList", Cluster, User).reading().in_quarantine(),

        tonic("/etcdserverpb.Maintenance/Alarm", Maintenance, User),
        tonic("/etcdserverpb.Maintenance/Status", Maintenance, User)
            .reading().on_learner().in_quarantine(),
        tonic("/etcdserverpb.Maintenance/Defragment", Maintenance, Root),
        tonic("/etcdserverpb.Maintenance/Hash", Maintenance, Root).reading(),
        tonic("/etcdserverpb.Maintenance/HashKV", Maintenance, Root).reading().in_quarantine(),
        tonic("/etcdserverpb.Maintenance/Snapshot", Maintenance, Root).streaming().on_learner(),
        tonic("/etcdserverpb.Maintenance/MoveLeader", Maintenance, Root),
        tonic("/etcdserverpb.Maintenance/Downgrade", Maintenance, Root),

        tonic("/etcdserverpb.Auth/Authenticate", Auth, Public),
        tonic("/etcdserverpb.Auth/AuthStatus", Auth, PerRequest).reading(),
        tonic("/etcdserverpb.Auth/AuthEnable", Auth, Root),
        tonic("/etcdserverpb.Auth/AuthDisable", Auth, Root),
        tonic("/etcdserverpb.Auth/UserAdd", Auth, Root),
        tonic("/etcdserverpb.Auth/UserGet", Auth, User).reading(),
        tonic("/etcdserverpb.Auth/UserList", Auth, Root).reading(),
        tonic("/etcdserverpb.Auth/UserDelete", Auth, Root),
        tonic("/etcdserverpb.Auth/UserChangePassword", Auth, Root),
        tonic("/etcdserverpb.Auth/UserGrantRole", Auth, Root),
        tonic("/etcdserverpb.Auth/UserRevokeRole", Auth, Root),
        tonic("/etcdserverpb.Auth/RoleAdd", Auth, Root),
        tonic("/etcdserverpb.Auth/RoleGet", Auth, User).reading(),
        tonic("/etcdserverpb.Auth/RoleList", Auth, Root).reading(),
        tonic("/etcdserverpb.Auth/RoleDelete", Auth, Root),
        tonic("/etcdserverpb.Auth/RoleGrantPermission", Auth, Root),
        tonic("/etcdserverpb.Auth/RoleRevokePermission", Auth, Root),

        // These write through the router, which audits each of those calls.
        tonic("/v3lockpb.Lock/Lock", Lock, PerMessage).reading(),
        tonic("/v3lockpb.Lock/Unlock", Lock, PerMessage).reading(),

        tonic("/v3electionpb.Election/Campaign", Election, PerMessage).reading(),
        tonic("/v3electionpb.Election/Proclaim", Election, PerMessage).reading(),
        tonic("/v3electionpb.Election/Leader", Election, PerMessage).reading(),
        tonic("/v3electionpb.Election/Observe", Election, PerMessage).reading().streaming(),
        tonic("/v3electionpb.Election/Resign", Election, PerMessage).reading(),

        tonic("/grpc.health.v1.Health/Check", Health, Public)
            .reading().on_learner().in_quarantine(),
        tonic("/grpc.health.v1.Health/List", Health, Public).reading().in_quarantine(),
        tonic("/grpc.health.v1.Health/Watch", Health, Public).reading()
            .streaming().on_learner().in_quarantine(),

        tonic("/quoinrepairpb.Repair/Repair", Repair, Root).in_quarantine(),

        tonic("/quoinapipb.Quoin/History", Quoin, PerRequest).reading(),
        tonic("/quoinapipb.Quoin/Diff", Quoin, PerRequest).reading(),
        tonic("/quoinapipb.Quoin/RevisionAt", Quoin, User).reading(),
        method("/quoinapipb.Quoin/Revert", Revert, User),
        tonic("/quoinapipb.Quoin/List", Quoin, PerRequest).reading(),
        tonic("/quoinapipb.Quoin/Top", Quoin, Root).reading().on_learner(),
    ]
};
