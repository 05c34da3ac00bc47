//! The steps of the case: the storage's contract, refusals, large bases, expiry, and a disaster.

use std::{process::Command, time::Duration};

use quoin_archive::{Timeline, storage::contract};
use quoin_proto::etcdserverpb::PutRequest;
use quoin_tests::cluster::{Cluster, Options, refused};
use quoin_tests::{archive::Disaster, binaries, http, wait};

use super::seaweed::{SECRET, Seaweed, variables};
use crate::programs::{STEP_DEADLINE, Tell, output, same};
use crate::{Error, Result};

const OUTAGE: Duration = Duration::from_secs(60);

/// More than two parts of an upload.
const LARGE_BYTES: usize = (10 << 20) + 1;

/// More than a page of a listing.
const OBJECTS_COUNT: usize = 1010;

/// Runs the case on Quoin.
///
/// # Errors
/// SeaweedFS cannot be had, or a step fails.
pub async fn run(tell: Tell<'_>) -> Result<()> {
    tell("starting SeaweedFS");
    let mut server = Seaweed::start().await?;
    let storage = server.storage("backups/the%20contract/a+b")?;
    contract::check(&*storage, OBJECTS_COUNT, LARGE_BYTES).map_err(Error::io("the contract"))?;
    tell("the bucket keeps the contract of a storage");
    check_refusal(
        &server.url("backups/refused"),
        "wrong-secret",
        "SignatureDoesNotMatch",
    )
    .await?;
    check_refusal(&server.url("missing/refused"), SECRET, "NoSuchBucket").await?;
    tell("a wrong secret and a missing bucket are reported, without the secret");
    check_expiry(&server).await?;
    tell("bases of three parts are uploaded, expire, and verify");

    let disaster = Disaster {
        url: server.url("backups/disaster"),
        options: options(3, SECRET).encrypted(),
    };
    let outage = async {
        server.stop().await?;
        tell("SeaweedFS is stopped for a minute, under load");
        tokio::time::sleep(OUTAGE).await;
        server.start_again().await?;
        tell("SeaweedFS is back");
        Ok(())
    };
    tell(&disaster.run(outage).await?);
    Ok(())
}

/// The member serves and logs `code`, and `quoinctl` fails with it.
async fn check_refusal(url: &str, secret: &str, code: &str) -> Result<()> {
    let flags = [&format!("--archive={url}"), "--log-level=debug"];
    let mut cluster = Cluster::start(options(1, secret).flags(flags)).await?;
    cluster
        .process(0)?
        .wait_output(code, wait::DEADLINE)
        .await?;
    put(&cluster, 1).await?;
    let listed = quoinctl("list", url, secret)?
        .output()
        .map_err(Error::io("quoinctl"))?;
    let message = String::from_utf8_lossy(&listed.stderr);
    same(
        &message,
        (false, true),
        (listed.status.success(), message.contains(code)),
    )?;
    let printed = cluster.process(0)?.output() + &message;
    same("the secret is printed", false, printed.contains(secret))
}

async fn check_expiry(server: &Seaweed) -> Result<()> {
    let (url, storage) = (
        server.url("backups/expiry"),
        server.storage("backups/expiry")?,
    );
    let mut cluster = Cluster::start(options(1, SECRET).flags([
        &format!("--archive={url}"),
        "--archive-interval=200ms",
        "--archive-base-interval=2s",
        "--archive-retention=3s",
    ]))
    .await?;
    put_archived(&cluster).await?;
    for _ in 0..LARGE_BYTES.div_ceil(1 << 20) {
        put(&cluster, 1 << 20).await?;
    }
    let failed = |error: quoin_archive::Error| Error::malformed("expiry", format!("{error:?}"));
    let timelines = Timeline::all(&storage).map_err(failed)?;
    same("timelines", 1, timelines.len())?;
    let revision = wait::until("the small bases to expire", STEP_DEADLINE, async || {
        let revision = put_archived(&cluster).await?;
        let bases = timelines[0].bases().map_err(failed)?;
        let is_large = bases.first().map(|base| base.bytes >= LARGE_BYTES as u64);
        same("the oldest base is large", Some(true), is_large).map(|()| revision)
    })
    .await?;
    cluster.kill_all()?;
    output(&mut quoinctl("verify", &url, SECRET)?)?;
    let listed = output(&mut quoinctl("list", &url, SECRET)?)?;
    let has_end = listed.contains(timelines[0].id()) && listed.contains(&format!(" {revision}"));
    same(&format!("revision {revision} in {listed}"), true, has_end)
}

fn options(members_count: usize, secret: &str) -> Options {
    let mut options = Options::new(members_count);
    options.environment.extend(variables(secret));
    options
}

fn quoinctl(verb: &str, url: &str, secret: &str) -> Result<Command> {
    let mut command = Command::new(binaries::quoinctl()?);
    command.args(["archive", verb, url]).envs(variables(secret));
    Ok(command)
}

async fn put_archived(cluster: &Cluster) -> Result<i64> {
    let (revision, port) = (put(cluster, 1).await?, cluster.member(0)?.client_port);
    wait::until("a put to be archived", STEP_DEADLINE, async || {
        let archived = http::metric(port, "quoin_archive_revision").await?;
        same("revision", revision, archived as i64).map(|()| revision)
    })
    .await
}

/// Puts a value that does not compress, and returns its revision.
async fn put(cluster: &Cluster, bytes: usize) -> Result<i64> {
    let mut value = vec![0_u8; bytes];
    rand::fill(&mut value[..]);
    let request = PutRequest {
        key: "key".into(),
        value: value.into(),
        ..PutRequest::default()
    };
    let reply = cluster.kv(0)?.put(request).await.map_err(refused("put"))?;
    Ok(reply.into_inner().header.unwrap_or_default().revision)
}
