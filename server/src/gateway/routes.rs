//! Resolves the gateway's paths, which the method table lists, to method descriptors.

use std::{collections::HashMap, sync::LazyLock};

use prost_reflect::{DescriptorPool, MethodDescriptor};

use crate::service::{self, Method};

/// The client API's descriptors. The tidy suite generates the file from `proto/definitions`.
const DESCRIPTORS: &[u8] = include_bytes!("descriptors.binpb");

/// Built at the first request, so that a member without gateway clients pays nothing.
static METHODS: LazyLock<HashMap<&str, MethodDescriptor>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(DESCRIPTORS).expect("the descriptors are generated");
    let resolve = |row: &'static Method| {
        let (service, name) = row.path.strip_prefix('/')?.split_once('/')?;
        let service = pool.get_service_by_name(service)?;
        let method = service.methods().find(|found| found.name() == name)?;
        Some(row.routes.iter().map(move |route| (*route, method.clone())))
    };
    let rows = service::METHODS.iter();
    rows.filter_map(resolve).flatten().collect()
});

/// The method that `path` calls. Only the console's path serves `quoin/`: `/v3/` stays etcd's.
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

    static ROUTES: LazyLock<Vec<&&str>> = LazyLock::new(|| {
        let routes = service::METHODS.iter().flat_map(|row| row.routes);
        routes.filter(|path| !path.starts_with("quoin/")).collect()
    });

    #[test]
    fn every_method_but_range_stream_and_those_of_standbys_has_a_route() {
        let public = METHODS.keys().filter(|path| !path.starts_with("quoin/"));
        assert_eq!(public.count(), ROUTES.len());
        let pool = find("/v3/watch").unwrap().parent_pool();
        let mut missing = Vec::new();
        for service in pool.services() {
            let methods = service.methods();
            let unrouted = methods.filter(|method| !METHODS.values().any(|known| known == method));
            missing.extend(unrouted.map(|method| method.full_name().to_owned()));
        }
        assert_eq!(
            missing,
            [
                "etcdserverpb.KV.RangeStream",
                "quoinapipb.Move.Feed",
                "quoinapipb.Move.Announce"
            ]
        );
    }
}
