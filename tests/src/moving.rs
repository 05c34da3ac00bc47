//! Clusters that follow a source, and the calls of the service `Move`.
//!
//! The calls go to one member and carry no token. With users, they need a cluster with mutual TLS
//! whose client certificate names a user with the role root.

use std::time::Duration;

use quoin_proto::quoinapipb::{
    MovePhase, MoveRequest, MoveResponse, MoveStatusRequest, MoveStatusResponse,
    move_client::MoveClient, move_request::Verb,
};
use tonic::{Request, metadata::MetadataValue};

use crate::{
    Error, Result,
    cluster::{Cluster, Options, refused},
    wait,
};

/// The value of `QUOIN_FAILPOINTS` with which a follower takes a Quoin for an etcd.
pub const AS_ETCD: &str = "move-service-status=error(x)";

/// The timeout for a phase or a lag. It covers an election, a seed and the mirror's quiet period.
pub const DEADLINE: Duration = Duration::from_secs(90);

/// Options for a Quoin that a follower takes for an etcd.
#[must_use]
pub fn as_etcd(options: Options) -> Options {
    options.variable("QUOIN_FAILPOINTS", AS_ETCD)
}

/// Options for a cluster that follows the source at `urls`, with a cluster token of its own.
#[must_use]
pub fn following(options: Options, urls: &[String]) -> Options {
    let follow = format!("--follow={}", urls.join(","));
    options.flags([follow.as_str(), "--initial-cluster-token=follower"])
}

/// Starts a cluster that follows the source at `urls`, and waits until it has seeded itself.
///
/// # Errors
/// A member does not start, or does not follow in time.
pub async fn start_follower(options: Options, urls: &[String]) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(following(options, urls))?;
    cluster.start_all()?;
    let seeded = wait_phase(&cluster, MovePhase::Following).await;
    seeded.inspect_err(|_| cluster.report())?;
    Ok(cluster)
}

/// A request without force and with an hour's way back. Its limit on the pause is high, so that a
/// loaded machine does not make the verb fall back.
#[must_use]
pub fn request(verb: Verb) -> MoveRequest {
    MoveRequest {
        verb: verb.into(),
        way_back_seconds: 3600,
        pause_millis_max: 20_000,
        ..MoveRequest::default()
    }
}

/// Runs a verb through one member, whatever its outcome.
///
/// # Errors
/// The call fails.
pub async fn act(cluster: &Cluster, position: usize, request: MoveRequest) -> Result<MoveResponse> {
    let mut client = MoveClient::new(cluster.channel(position)?);
    let what = request.verb().as_str_name();
    let reply = client.act(request).await;
    Ok(reply.map_err(refused(what))?.into_inner())
}

/// Asks for reverse replication after the cut in `request`.
#[must_use]
pub fn replicating(mut request: Request<MoveRequest>) -> Request<MoveRequest> {
    let value = MetadataValue::from_static("true");
    request
        .metadata_mut()
        .insert(quoin_proto::REVERSE_REPLICATION_KEY, value);
    request
}

/// Runs a verb that must do its work.
///
/// # Errors
/// The call fails, or the verb is not done; the error lists the findings.
pub async fn complete(
    cluster: &Cluster,
    position: usize,
    request: MoveRequest,
) -> Result<MoveResponse> {
    let what = request.verb().as_str_name();
    let response = act(cluster, position, request).await?;
    match response.is_done {
        true => Ok(response),
        false => Err(Error::malformed(what, findings(&response))),
    }
}

/// The findings of a verb, each on a line as `KIND: text`.
#[must_use]
pub fn findings(response: &MoveResponse) -> String {
    let all = response.findings.iter();
    let lines = all.map(|finding| format!("{}: {}", finding.kind().as_str_name(), finding.text));
    lines.collect::<Vec<_>>().join("\n")
}

/// The move's status, asked of one member.
///
/// # Errors
/// The call fails.
pub async fn status(cluster: &Cluster, position: usize) -> Result<MoveStatusResponse> {
    let mut client = MoveClient::new(cluster.channel(position)?);
    let reply = client.status(MoveStatusRequest {}).await;
    Ok(reply.map_err(refused("move status"))?.into_inner())
}

/// Waits until each running member has reported `phase`.
///
/// # Errors
/// The deadline passes.
pub async fn wait_phase(cluster: &Cluster, phase: MovePhase) -> Result<MoveStatusResponse> {
    let what = phase.as_str_name();
    wait_status(cluster, what, |status| status.phase() == phase).await
}

/// Waits until each running member has reported a status that meets `condition`; returns the last.
///
/// # Errors
/// The deadline passes, or no member runs.
pub async fn wait_status(
    cluster: &Cluster,
    what: &str,
    condition: impl Fn(&MoveStatusResponse) -> bool,
) -> Result<MoveStatusResponse> {
    let mut last = None;
    for position in cluster.running() {
        let met = wait::until(what, DEADLINE, async || {
            match status(cluster, position).await {
                Ok(status) if condition(&status) => Ok(status),
                other => Err(format!("m{position}: {other:?}")),
            }
        });
        last = Some(met.await?);
    }
    last.ok_or_else(|| Error::malformed("cluster", "no member runs"))
}
