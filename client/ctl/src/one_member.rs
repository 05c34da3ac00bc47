//! Reaches one member at the client URLs that it advertises.

use futures_util::future::select_ok;
use quoin_client::Client;
use quoin_client::proto::etcdserverpb::{Member, MemberListRequest, StatusRequest};

use crate::failure::{Failure, STATUS_ERROR, describe};

/// What the member must show.
#[derive(Clone, Copy)]
pub(crate) enum Proof {
    /// It answers, as a learner does too.
    Alive,
    /// It serves a linearizable read.
    Quorum,
}

/// A client for `member` alone, if that very member gives `proof`.
pub(crate) async fn reach(
    cluster: &Client,
    member: &Member,
    cluster_id: u64,
    proof: Proof,
) -> Result<Client, Failure> {
    let unhealthy = |text: String| Failure::new(STATUS_ERROR, text);
    if member.client_urls.is_empty() {
        return Err(unhealthy("it has published no client URLs".to_owned()));
    }
    let probes = member.client_urls.iter().map(|url| {
        Box::pin(async move {
            let failed = |error| unhealthy(format!("{url:?}: {}", describe(&error)));
            let client = cluster
                .with_advertised(url, cluster_id)
                .await
                .map_err(failed)?;
            let header = match proof {
                Proof::Alive => client.status(StatusRequest {}).await.map(|it| it.header),
                Proof::Quorum => {
                    let request = MemberListRequest { linearizable: true };
                    client.member_list(request).await.map(|it| it.header)
                }
            };
            let header = header.map_err(failed)?.unwrap_or_default();
            match (header.cluster_id, header.member_id) == (cluster_id, member.id) {
                true => Ok(client),
                false => Err(unhealthy(format!("another member answers at {url:?}"))),
            }
        })
    });
    Ok(select_ok(probes).await?.0)
}
