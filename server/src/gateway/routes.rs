//! The gateway's paths and the gRPC methods behind them. Source: etcd 3.7.

use std::{collections::HashMap, sync::LazyLock};

use prost_reflect::{DescriptorPool, MethodDescriptor};

/// The client API's descriptors. The tidy suite generates the file from `proto/definitions`.
const DESCRIPTORS: &[u8] = include_bytes!("descriptors.binpb");

/// Path below the version prefix, and short name of the method.
const ROUTES: [(&str, &str); 51] = [
    ("kv/range", "KV.Range"),
    ("kv/put", "KV.Put"),
    ("kv/deleterange", "KV.DeleteRange"),
    ("kv/txn", "KV.Txn"),
    ("kv/compaction", "KV.Compact"),
    ("watch", "Watch.Watch"),
    ("lease/grant", "Lease.LeaseGrant"),
    ("lease/revoke", "Lease.LeaseRevoke"),
    ("lease/keepalive", "Lease.LeaseKeepAlive"),
    ("lease/timetolive", "Lease.LeaseTimeToLive"),
    ("lease/leases", "Lease.LeaseLeases"),
    ("kv/lease/revoke", "Lease.LeaseRevoke"),
    ("kv/lease/timetolive", "Lease.LeaseTimeToLive"),
    ("kv/lease/leases", "Lease.LeaseLeases"),
    ("cluster/member/add", "Cluster.MemberAdd"),
    ("cluster/member/remove", "Cluster.MemberRemove"),
    ("cluster/member/update", "Cluster.MemberUpdate"),
    ("cluster/member/list", "Cluster.MemberList"),
    ("cluster/member/promote", "Cluster.MemberPromote"),
    ("maintenance/alarm", "Maintenance.Alarm"),
    ("maintenance/status", "Maintenance.Status"),
    ("maintenance/defragment", "Maintenance.Defragment"),
    ("maintenance/hash", "Maintenance.Hash"),
    ("maintenance/hashkv", "Maintenance.HashKV"),
    ("maintenance/snapshot", "Maintenance.Snapshot"),
    ("maintenance/transfer-leadership", "Maintenance.MoveLeader"),
    ("maintenance/downgrade", "Maintenance.Downgrade"),
    ("auth/enable", "Auth.AuthEnable"),
    ("auth/disable", "Auth.AuthDisable"),
    ("auth/status", "Auth.AuthStatus"),
    ("auth/authenticate", "Auth.Authenticate"),
    ("auth/user/add", "Auth.UserAdd"),
    ("auth/user/get", "Auth.UserGet"),
    ("auth/user/list", "Auth.UserList"),
    ("auth/user/delete", "Auth.UserDelete"),
    ("auth/user/changepw", "Auth.UserChangePassword"),
    ("auth/user/grant", "Auth.UserGrantRole"),
    ("auth/user/revoke", "Auth.UserRevokeRole"),
    ("auth/role/add", "Auth.RoleAdd"),
    ("auth/role/get", "Auth.RoleGet"),
    ("auth/role/list", "Auth.RoleList"),
    ("auth/role/delete", "Auth.RoleDelete"),
    ("auth/role/grant", "Auth.RoleGrantPermission"),
    ("auth/role/revoke", "Auth.RoleRevokePermission"),
    ("lock/lock", "Lock.Lock"),
    ("lock/unlock", "Lock.Unlock"),
    ("election/campaign", "Election.Campaign"),
    ("election/proclaim", "Election.Proclaim"),
    ("election/leader", "Election.Leader"),
    ("election/resign", "Election.Resign"),
    ("election/observe", "Election.Observe"),
];

/// Quoin's own service, which only the console's path serves: `/v3/` stays etcd's.
const CONSOLE_ROUTES: [(&str, &str); 6] = [
    ("quoin/history", "Quoin.History"),
    ("quoin/diff", "Quoin.Diff"),
    ("quoin/revision-at", "Quoin.RevisionAt"),
    ("quoin/revert", "Quoin.Revert"),
    ("quoin/list", "Quoin.List"),
    ("quoin/top", "Quoin.Top"),
];

/// Built at the first request, so that a member without gateway clients pays nothing.
static METHODS: LazyLock<HashMap<&str, MethodDescriptor>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(DESCRIPTORS).expect("the descriptors are generated");
    let resolve = |(path, name): (&'static str, &str)| {
        let (service, method) = name.split_once('.')?;
        let service = pool.services().find(|found| found.name() == service)?;
        let method = service.methods().find(|found| found.name() == method)?;
        Some((path, method))
    };
    let routes = ROUTES.into_iter().chain(CONSOLE_ROUTES);
    routes.filter_map(resolve).collect()
});

/// The method that `path` calls.
pub(super) fn find(path: &str) -> Option<&'static MethodDescriptor> {
    let route = path
        .strip_prefix("/v3/")
        .or_else(|| path.strip_prefix("/v3beta/"))?;
    METHODS.get(route).filter(|_| !route.starts_with("quoin/"))
}

/// The method at `route` below the console's path.
pub(super) fn find_for_console(route: &str) -> Option<&'static MethodDescriptor> {
    METHODS.get(route)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_but_range_stream_has_a_route() {
        let public = METHODS.keys().filter(|path| !path.starts_with("quoin/"));
        assert_eq!(public.count(), ROUTES.len());
        let pool = find("/v3/watch").unwrap().parent_pool();
        let mut missing = Vec::new();
        for service in pool.services() {
            let methods = service.methods();
            let unrouted = methods.filter(|method| !METHODS.values().any(|known| known == method));
            missing.extend(unrouted.map(|method| method.full_name().to_owned()));
        }
        assert_eq!(missing, ["etcdserverpb.KV.RangeStream"]);
    }
}
