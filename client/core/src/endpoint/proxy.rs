//! Finds a restore behind etcd's grpc-proxy.
//!
//! The proxy answers a probe itself, without a header, and its connection outlives the cluster. An
//! empty transaction goes through it, and shows the cluster's id and whether the token still works.

use std::sync::Weak;
use std::time::Duration;

use quoin_proto::etcdserverpb::{TxnRequest, kv_client::KvClient};

use crate::connection::Connection;
use crate::error::Error;
use crate::retry::Core;

const LOOK_TIME_MAX: Duration = Duration::from_secs(3);

/// Runs beside the probe, because one slow member behind the proxy is no reason to leave it.
pub(super) fn look_behind(core: Weak<Core>, connection: Connection) {
    tokio::spawn(async move {
        let core = core.upgrade()?;
        let _only_look = core.proxy_look.try_lock().ok()?;
        let id = tokio::time::timeout(LOOK_TIME_MAX, cluster_id(&core, &connection)).await;
        // The watchers then resume, and find the other cluster too.
        (connection.note_cluster_id(id.ok()??)).then(|| connection.leave())
    });
}

async fn cluster_id(core: &Core, connection: &Connection) -> Option<u64> {
    core.token.carry_over(core, connection).await;
    let mut renewals_count = 0;
    loop {
        let (request, generation) = core.token.request(core, connection).await.ok()?;
        let mut client = KvClient::new(connection.clone());
        let error = match client.txn(request.map(|()| TxnRequest::default())).await {
            Ok(reply) => return Some(reply.get_ref().header?.cluster_id),
            Err(status) => Error::from_status(connection.endpoint(), status),
        };
        if !error.is_of_token() || !core.renew_token(generation, &mut renewals_count).await {
            return None;
        }
    }
}
