//! endpoint

use std::time::Instant;

use quoin_client::proto::etcdserverpb::alarm_request::AlarmAction;
use quoin_client::proto::etcdserverpb::{AlarmRequest, AlarmType, HashKvRequest};
use quoin_client::{Client, Get, ServerErrorKind};
use serde_json::json;

use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR, describe, is_outage};
use crate::flags::Flags;
use crate::output::{self, Format, Health, Reply, duration, plain};
use crate::targets::{Target, endpoints, report_status};

pub(super) async fn run(verb: &str, flags: Flags<'_>) -> Result<(), Failure> {
    match verb {
        "health" => health(flags).await,
        "status" if flags.switch("quoin-version")? => quoin_versions(flags).await,
        "status" => status(flags).await,
        _ => hash_kv(flags).await,
    }
}

async fn health(flags: Flags<'_>) -> Result<(), Failure> {
    let printer = connect::printer(flags)?;
    // No login here: a login that fails makes the endpoint unhealthy.
    let client = connect::build(flags, connect::config(flags, Patience::Short)?)?;
    let asked = endpoints(flags, &client)
        .await?
        .into_iter()
        .map(|target| check(&client, target));
    let checked = futures_util::future::join_all(asked).await;
    let suspects = checked.iter().filter(|(_, is_outage)| *is_outage);
    let suspects = suspects
        .map(|(health, _)| health.endpoint.clone())
        .collect();
    let list: Vec<_> = checked.into_iter().map(|(health, _)| health).collect();
    let unhealthy = list.iter().any(|health| !health.error.is_empty());
    if printer.format == Format::Simple {
        for health in list.iter().filter(|health| !health.error.is_empty()) {
            crate::complain(&format!(
                "{} is unhealthy: failed to commit proposal: {}",
                health.endpoint, health.error
            ));
        }
    }
    printer.print(&Reply::EndpointHealth(list))?;
    match unhealthy {
        true => Err(Failure::new(STATUS_ERROR, "unhealthy cluster").suspecting(suspects)),
        false => Ok(()),
    }
}

/// Healthy is who reads through the leader and has no alarm. Also returns whether the
/// read met an outage.
async fn check(cluster: &Client, target: Target) -> (Health, bool) {
    let started_at = Instant::now();
    let (client, endpoint) = (target.client(cluster).await, target.endpoint);
    let client = match client {
        Ok(client) => client,
        Err(error) => {
            let has_outage = is_outage(&error);
            let took = has_outage.then(|| duration(started_at.elapsed()));
            let health = Health {
                endpoint,
                healthy: false,
                took: took.unwrap_or_default(),
                error: describe(&error),
            };
            return (health, has_outage);
        }
    };
    let started_at = Instant::now();
    let read = client.get(Get::key("health")).await;
    let took = duration(started_at.elapsed());
    let has_outage = read.as_ref().is_err_and(is_outage);
    let error = match read {
        Ok(_) => alarms(&client).await,
        // Both refusals come after the read barrier.
        Err(error)
            if matches!(
                error.server_kind(),
                Some(ServerErrorKind::PermissionDenied | ServerErrorKind::Standby)
            ) =>
        {
            alarms(&client).await
        }
        Err(error) => describe(&error),
    };
    let health = Health {
        endpoint,
        healthy: error.is_empty(),
        took,
        error,
    };
    (health, has_outage)
}

/// What the alarms say against a member; empty if there are none.
async fn alarms(client: &Client) -> String {
    let request = AlarmRequest {
        action: AlarmAction::Get.into(),
        ..AlarmRequest::default()
    };
    match client.alarm(request).await {
        Ok(reply) if reply.alarms.is_empty() => String::new(),
        Ok(reply) => {
            let names = reply.alarms.iter().map(|alarm| match alarm.alarm() {
                AlarmType::Nospace => "NOSPACE ",
                AlarmType::Corrupt => "CORRUPT ",
                AlarmType::None => "UNKNOWN ",
            });
            format!("Active Alarm(s): {}", names.collect::<String>())
        }
        Err(_) => "Unable to fetch the alarm list".to_owned(),
    }
}

async fn status(flags: Flags<'_>) -> Result<(), Failure> {
    let printer = connect::printer(flags)?;
    let ask = async |member: Client| member.status_and_pending_upgrade().await;
    report_status(flags, true, ask, |list| {
        let is_pending = list.iter().any(|(_, (_, is_pending))| *is_pending);
        let list = list.into_iter().map(|(name, (status, _))| (name, status));
        printer.print(&Reply::EndpointStatus(list.collect()))?;
        if is_pending {
            crate::complain("Note: the upgrade is not finalized; see `quoinctl upgrade status`");
        }
        Ok(())
    })
    .await
}

async fn quoin_versions(flags: Flags<'_>) -> Result<(), Failure> {
    let printer = connect::printer(flags)?;
    let is_json = printer.is_json()?;
    let ask = async |member: Client| member.quoin_version().await;
    report_status(flags, true, ask, |list| {
        if is_json {
            let row = |(name, version)| json!({ "Endpoint": name, "QuoinVersion": version });
            return output::write_json(&list.into_iter().map(row).collect());
        }
        let rows = list.iter().map(|(name, version)| {
            let version = version.as_deref().unwrap_or("before 0.3.0, or etcd");
            vec![plain(name.as_bytes()), plain(version.as_bytes())]
        });
        let rows: Vec<_> = rows.collect();
        output::write(
            printer
                .rows(&["ENDPOINT", "QUOIN VERSION"], &rows)
                .as_bytes(),
        )
    })
    .await
}

async fn hash_kv(flags: Flags<'_>) -> Result<(), Failure> {
    let revision = flags.integer("rev")?;
    let printer = connect::printer(flags)?;
    let client = connect::client(flags, Patience::Short).await?;
    let mut list = Vec::new();
    let mut failure = None;
    for target in endpoints(flags, &client).await? {
        let request = HashKvRequest { revision };
        let ask = async { target.client(&client).await?.hash_kv(request).await };
        let (result, endpoint) = (ask.await, target.endpoint);
        match result {
            Ok(reply) => list.push((endpoint, reply)),
            Err(error) => {
                let words = describe(&error);
                let text = format!("Failed to get the hash of endpoint {endpoint} ({words})");
                crate::complain(&text);
                failure = Some(Failure::from(error));
            }
        }
    }
    printer.print(&Reply::EndpointHashKv(list))?;
    failure.map_or(Ok(()), Err)
}
