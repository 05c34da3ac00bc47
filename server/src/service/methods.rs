//! The table of methods: every RPC that can be called, and the policy that applies to it.
//!
//! gRPC, the JSON gateway, the Lock and Election services and the simulator all enter through
//! [`super::Router`], which enforces these rows. A method without a row cannot be called.
//! Source: etcd 3.7 for learners, permissions and gateway paths.

use quoin_base::telemetry::metrics::CallType;

/// One RPC.
#[derive(Debug)]
pub struct Method {
    /// `/package.Service/Method`.
    pub path: &'static str,
    /// Its paths in the JSON gateway, below the version prefix.
    pub(crate) routes: &'static [&'static str],
    pub(super) handler: Handler,
    pub(super) permission: Permission,
    /// The reply is a stream of messages.
    pub is_streaming: bool,
    /// A learner serves it.
    pub(super) on_learner: bool,
    /// A quarantined member serves it: the call reports on the quarantine or ends it.
    pub(super) in_quarantine: bool,
    /// A cluster that has no whole copy of its source serves it.
    pub(super) while_seeding: bool,
    /// A member that is not ready yet serves it, to `quoinctl status`.
    pub(super) before_ready: bool,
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
    Topology,
    Move,
    Upgrade,
    Ancestry,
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
        routes: &[],
        handler,
        permission,
        is_streaming: false,
        on_learner: false,
        in_quarantine: false,
        while_seeding: false,
        before_ready: false,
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

    /// Whether it concerns members, their leader or alarms, and no data.
    pub(super) fn is_administration(&self) -> bool {
        let names = ["/Alarm", "/MoveLeader", "/Repair"];
        self.handler == Handler::Generated(ServiceName::Cluster)
            || names.iter().any(|name| self.path.ends_with(name))
    }

    const fn while_seeding(mut self) -> Self {
        self.while_seeding = true;
        self
    }

    const fn before_ready(mut self) -> Self {
        self.before_ready = true;
        self
    }

    const fn at(mut self, routes: &'static [&'static str]) -> Self {
        self.routes = routes;
        self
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

    /// Such a call returns no keys, so a seeding cluster serves it too.
    const fn in_quarantine(mut self) -> Self {
        self.in_quarantine = true;
        self.while_seeding()
    }
}

/// Every method.
#[rustfmt::skip]
pub static METHODS: &[Method] = {
    use Handler::{
        DeleteRange, Grant, KeepAlive, Leases, Put, Range, Revert, TimeToLive, Txn, Watch,
    };
    use Permission::{PerMessage, PerRequest, Public, Root, User};
    use ServiceName::{
        Ancestry, Auth, Cluster, Election, Health, Kv, Lease, Lock, Maintenance, Move, Quoin,
        Repair, Topology, Upgrade,
    };
    &[
        // A learner serves only serializable ranges; the handler rejects the others.
        method("/etcdserverpb.KV/Range", Range, PerRequest).reading().on_learner()
            .at(&["kv/range"]),
        tonic("/etcdserverpb.KV/RangeStream", Kv, PerRequest).reading().streaming(),
        method("/etcdserverpb.KV/Put", Put, PerRequest).at(&["kv/put"]),
        method("/etcdserverpb.KV/DeleteRange", DeleteRange, PerRequest).at(&["kv/deleterange"]),
        method("/etcdserverpb.KV/Txn", Txn, PerRequest).at(&["kv/txn"]),
        tonic("/etcdserverpb.KV/Compact", Kv, Root).at(&["kv/compaction"]),

        method("/etcdserverpb.Watch/Watch", Watch, PerMessage).reading().streaming().at(&["watch"]),

        method("/etcdserverpb.Lease/LeaseGrant", Grant, User).at(&["lease/grant"]),
        tonic("/etcdserverpb.Lease/LeaseRevoke", Lease, User)
            .at(&["lease/revoke", "kv/lease/revoke"]),
        method("/etcdserverpb.Lease/LeaseKeepAlive", KeepAlive, PerMessage).reading().streaming()
            .at(&["lease/keepalive"]),
        method("/etcdserverpb.Lease/LeaseTimeToLive", TimeToLive, User).reading()
            .at(&["lease/timetolive", "kv/lease/timetolive"]),
        method("/etcdserverpb.Lease/LeaseLeases", Leases, User).reading()
            .at(&["lease/leases", "kv/lease/leases"]),

        tonic("/etcdserverpb.Cluster/MemberAdd", Cluster, Root).at(&["cluster/member/add"]),
        tonic("/etcdserverpb.Cluster/MemberRemove", Cluster, Root).at(&["cluster/member/remove"]),
        tonic("/etcdserverpb.Cluster/MemberUpdate", Cluster, Root).at(&["cluster/member/update"]),
        tonic("/etcdserverpb.Cluster/MemberPromote", Cluster, Root).at(&["cluster/member/promote"]),
        // In quarantine a linearizable list fails at its read barrier.
        tonic("/etcdserverpb.Cluster/MemberList", Cluster, User).reading().in_quarantine()
            .before_ready().at(&["cluster/member/list"]),

        tonic("/etcdserverpb.Maintenance/Alarm", Maintenance, User).at(&["maintenance/alarm"]),
        tonic("/etcdserverpb.Maintenance/Status", Maintenance, User)
            .reading().on_learner().in_quarantine().before_ready().at(&["maintenance/status"]),
        tonic("/etcdserverpb.Maintenance/Defragment", Maintenance, Root)
            .at(&["maintenance/defragment"]),
        tonic("/etcdserverpb.Maintenance/Hash", Maintenance, Root).reading()
            .at(&["maintenance/hash"]),
        tonic("/etcdserverpb.Maintenance/HashKV", Maintenance, Root).reading().in_quarantine()
            .at(&["maintenance/hashkv"]),
        tonic("/etcdserverpb.Maintenance/Snapshot", Maintenance, Root).streaming().on_learner()
            .at(&["maintenance/snapshot"]),
        tonic("/etcdserverpb.Maintenance/MoveLeader", Maintenance, Root)
            .at(&["maintenance/transfer-leadership"]),
        tonic("/etcdserverpb.Maintenance/Downgrade", Maintenance, Root)
            .at(&["maintenance/downgrade"]),

        tonic("/etcdserverpb.Auth/Authenticate", Auth, Public).while_seeding()
            .at(&["auth/authenticate"]),
        tonic("/etcdserverpb.Auth/AuthStatus", Auth, PerRequest).reading().while_seeding()
            .at(&["auth/status"]),
        tonic("/etcdserverpb.Auth/AuthEnable", Auth, Root).at(&["auth/enable"]),
        tonic("/etcdserverpb.Auth/AuthDisable", Auth, Root).at(&["auth/disable"]),
        tonic("/etcdserverpb.Auth/UserAdd", Auth, Root).at(&["auth/user/add"]),
        tonic("/etcdserverpb.Auth/UserGet", Auth, User).reading().at(&["auth/user/get"]),
        tonic("/etcdserverpb.Auth/UserList", Auth, Root).reading().at(&["auth/user/list"]),
        tonic("/etcdserverpb.Auth/UserDelete", Auth, Root).at(&["auth/user/delete"]),
        tonic("/etcdserverpb.Auth/UserChangePassword", Auth, Root).at(&["auth/user/changepw"]),
        tonic("/etcdserverpb.Auth/UserGrantRole", Auth, Root).at(&["auth/user/grant"]),
        tonic("/etcdserverpb.Auth/UserRevokeRole", Auth, Root).at(&["auth/user/revoke"]),
        tonic("/etcdserverpb.Auth/RoleAdd", Auth, Root).at(&["auth/role/add"]),
        tonic("/etcdserverpb.Auth/RoleGet", Auth, User).reading().at(&["auth/role/get"]),
        tonic("/etcdserverpb.Auth/RoleList", Auth, Root).reading().at(&["auth/role/list"]),
        tonic("/etcdserverpb.Auth/RoleDelete", Auth, Root).at(&["auth/role/delete"]),
        tonic("/etcdserverpb.Auth/RoleGrantPermission", Auth, Root).at(&["auth/role/grant"]),
        tonic("/etcdserverpb.Auth/RoleRevokePermission", Auth, Root).at(&["auth/role/revoke"]),

        // These write through the router, which audits each of those calls.
        tonic("/v3lockpb.Lock/Lock", Lock, PerMessage).reading().at(&["lock/lock"]),
        tonic("/v3lockpb.Lock/Unlock", Lock, PerMessage).reading().at(&["lock/unlock"]),

        tonic("/v3electionpb.Election/Campaign", Election, PerMessage).reading()
            .at(&["election/campaign"]),
        tonic("/v3electionpb.Election/Proclaim", Election, PerMessage).reading()
            .at(&["election/proclaim"]),
        tonic("/v3electionpb.Election/Leader", Election, PerMessage).reading()
            .at(&["election/leader"]),
        tonic("/v3electionpb.Election/Observe", Election, PerMessage).reading().streaming()
            .at(&["election/observe"]),
        tonic("/v3electionpb.Election/Resign", Election, PerMessage).reading()
            .at(&["election/resign"]),

        tonic("/grpc.health.v1.Health/Check", Health, Public)
            .reading().on_learner().in_quarantine(),
        tonic("/grpc.health.v1.Health/List", Health, Public).reading().in_quarantine(),
        tonic("/grpc.health.v1.Health/Watch", Health, Public).reading()
            .streaming().on_learner().in_quarantine(),

        tonic("/quoinrepairpb.Repair/Repair", Repair, Root).on_learner().in_quarantine(),

        tonic("/quoinapipb.Quoin/History", Quoin, PerRequest).reading().at(&["quoin/history"]),
        tonic("/quoinapipb.Quoin/Diff", Quoin, PerRequest).reading().at(&["quoin/diff"]),
        tonic("/quoinapipb.Quoin/RevisionAt", Quoin, User).reading().at(&["quoin/revision-at"]),
        method("/quoinapipb.Quoin/Revert", Revert, User).at(&["quoin/revert"]),
        tonic("/quoinapipb.Quoin/List", Quoin, PerRequest).reading().at(&["quoin/list"]),
        tonic("/quoinapipb.Quoin/Top", Quoin, Root).reading().on_learner().at(&["quoin/top"]),

        tonic("/quoinapipb.Topology/Links", Topology, User)
            .reading().on_learner().in_quarantine().before_ready().at(&["quoin/links"]),
        tonic("/quoinapipb.Move/Status", Move, User).reading().on_learner().while_seeding()
            .at(&["quoin/move/status"]),
        tonic("/quoinapipb.Move/Act", Move, Root).while_seeding().at(&["quoin/move/act"]),
        tonic("/quoinapipb.Move/Feed", Move, Root).streaming(),
        tonic("/quoinapipb.Move/Announce", Move, Root),

        tonic("/quoinapipb.Upgrade/Status", Upgrade, Root).reading().at(&["quoin/upgrade/status"]),
        tonic("/quoinapipb.Upgrade/Finalize", Upgrade, Root).at(&["quoin/upgrade/finalize"]),

        tonic("/quoinapipb.Ancestry/Check", Ancestry, User).reading().at(&["quoin/ancestry"]),
    ]
};
