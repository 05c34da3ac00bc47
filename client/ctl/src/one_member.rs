//! Reaches one member at the client URLs that it advertises.

use std::time::Duration;

use futures_util::future::{join_all, select_ok};
use quoin_client::proto::etcdserverpb::{Member, MemberListRequest, StatusRequest};
use quoin_client::{Client, Error};
use tokio::time::timeout;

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

/// Runs `ask` at each member that `is_due`, all at once. Answers their ids, with `None` for a
/// member that has not answered within `limit`.
pub(crate) async fn ask_each<T>(
    cluster: &Client,
    is_due: impl Fn(&Member) -> bool,
    limit: Duration,
    ask: impl AsyncFn(Client) -> Option<T>,
) -> Result<Vec<(u64, Option<T>)>, Error> {
    let list = cluster.member_list(MemberListRequest::default()).await?;
    let cluster_id = list.header.unwrap_or_default().cluster_id;
    let due = list.members.iter().filter(|it| is_due(it));
    let answers = due.map(async |member| {
        let asked = async {
            ask(reach(cluster, member, cluster_id, Proof::Alive)
                .await
                .ok()?)
            .await
        };
        (member.id, timeout(limit, asked).await.ok().flatten())
    });
    Ok(join_all(answers).await)
}
