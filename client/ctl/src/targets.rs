//! The members that a command asks one by one.

use quoin_client::proto::etcdserverpb::MemberListRequest;
use quoin_client::{Client, Error};

use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR, describe, is_outage};
use crate::flags::Flags;

/// An endpoint to ask about itself.
pub(crate) struct Target {
    pub(crate) endpoint: String,
    /// The cluster from whose member list it comes; `None` if the user named it.
    advertised_by: Option<u64>,
}

impl Target {
    /// A client for this endpoint alone. Credentials go to an advertised URL only if the same
    /// cluster answers there.
    pub(crate) async fn client(&self, cluster: &Client) -> Result<Client, Error> {
        match self.advertised_by {
            Some(cluster_id) => cluster.with_advertised(&self.endpoint, cluster_id).await,
            None => Ok(cluster.with_endpoints([&self.endpoint])?),
        }
    }
}

/// The endpoints to ask one by one: those given, or those of all members.
pub(crate) async fn endpoints(flags: Flags<'_>, client: &Client) -> Result<Vec<Target>, Failure> {
    targets(flags, client, true).await
}

async fn targets(
    flags: Flags<'_>,
    client: &Client,
    linearizable: bool,
) -> Result<Vec<Target>, Failure> {
    let target = |endpoint, advertised_by| Target {
        endpoint,
        advertised_by,
    };
    if !flags.switch("cluster")? {
        return Ok(client
            .endpoints()
            .map(|given| target(given.to_owned(), None))
            .collect());
    }
    let login = client.login().await;
    login.map_err(|error| Failure::from(error).with_status(STATUS_ERROR))?;
    let reply = client.member_list(MemberListRequest { linearizable }).await;
    let reply = reply.map_err(|error| {
        let words = describe(&error);
        let text = format!("failed to fetch endpoints from etcd cluster member list: {words}");
        Failure::new(STATUS_ERROR, text).because(&error)
    })?;
    let cluster_id = reply.header.unwrap_or_default().cluster_id;
    Ok(reply
        .members
        .into_iter()
        .flat_map(|member| member.client_urls)
        .map(|url| target(url, Some(cluster_id)))
        .collect())
}

/// Asks each endpoint, prints the answers, and fails if an endpoint gave none.
/// `linearizable` applies to the member list of `--cluster`.
pub(crate) async fn report_status<T>(
    flags: Flags<'_>,
    linearizable: bool,
    ask: impl AsyncFn(Client) -> Result<T, Error>,
    print: impl FnOnce(Vec<(String, T)>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let client = connect::client(flags, Patience::Short).await?;
    let mut list = Vec::new();
    let (mut failed, mut suspects) = (false, Vec::new());
    for target in targets(flags, &client, linearizable).await? {
        let ask = async { ask(target.client(&client).await?).await };
        let (result, endpoint) = (ask.await, target.endpoint);
        match result {
            Ok(reply) => list.push((endpoint, reply)),
            Err(error) => {
                failed = true;
                suspects.extend(is_outage(&error).then(|| endpoint.clone()));
                let words = describe(&error);
                let text = format!("Failed to get the status of endpoint {endpoint} ({words})");
                crate::complain(&text);
            }
        }
    }
    print(list)?;
    match failed {
        true => Err(Failure::new(STATUS_ERROR, "").suspecting(suspects)),
        false => Ok(()),
    }
}
