//! Records data directories of the build at hand, and upgrades between builds.
//!
//! `record` writes the recordings that later builds are tested with. `rolling`
//! starts a cluster with one build and restarts its members one by one with
//! another, while writers go on, finalizes, and enables authentication: see docs/testing.md.
#![expect(clippy::print_stdout, reason = "a command prints its results")]

use std::path::{Path, PathBuf};

use clap::{Parser, Subcommand};
use quoin_proto::etcdserverpb::{
    AlarmRequest, AuthStatusRequest, TxnRequest, auth_client::AuthClient,
    maintenance_client::MaintenanceClient,
};
use quoin_proto::quoinapipb::{
    FinalizeRequest, UpgradeStatusRequest, upgrade_client::UpgradeClient,
};
use quoin_tests::{
    Error, Result,
    cluster::{Cluster, Options, refused},
    nested,
    upgrade::{self, moves, users},
    wait,
    workload::{self, Load},
};

/// Records data directories and upgrades between builds.
#[derive(Debug, Parser)]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Writes recordings of the build of `QUOIN_BIN_DIR`.
    Record {
        /// Start of the file names: a version of the formats.
        name: String,
        /// Where to.
        folder: PathBuf,
    },
    /// Writes a recording of a member with users and authentication on.
    RecordUsers {
        /// The archive to write.
        archive: PathBuf,
    },
    /// Restarts three members one by one with another binary under load, once
    /// with each engine.
    Rolling {
        /// The older server.
        #[arg(long)]
        from: PathBuf,
        /// The newer server.
        #[arg(long)]
        to: PathBuf,
    },
    /// Upgrades a migration and a standby in each phase, to the build of `QUOIN_BIN_DIR`.
    Moves {
        /// The older server, with failpoints.
        #[arg(long)]
        from: PathBuf,
        /// The source of the migrations.
        #[arg(long, default_value = "etcd")]
        etcd: PathBuf,
    },
}

/// Acknowledged writes between two restarts.
const WRITES_BETWEEN: usize = 300;

#[tokio::main]
async fn main() -> Result<()> {
    match Arguments::parse().verb {
        Verb::Record { name, folder } => record(&name, &folder).await,
        Verb::RecordUsers { archive } => users::record(&archive).await,
        Verb::Moves { from, etcd } => {
            for stop in moves::stops() {
                println!("{stop:?}");
                moves::upgrade_at(stop, &from, &etcd).await?;
            }
            moves::roll_standby_back(&from).await
        }
        Verb::Rolling { from, to } => {
            for engine in ["sled", "redb"] {
                rolling(&from, &to, engine).await?;
            }
            Ok(())
        }
    }
}

async fn record(name: &str, folder: &Path) -> Result<()> {
    for engine in ["sled", "redb"] {
        let flags = [format!("--backend-engine={engine}")];
        upgrade::record(folder, &format!("{name}-{engine}"), 1, &flags).await?;
    }
    upgrade::record(
        folder,
        &format!("{name}-cluster"),
        upgrade::HOSTS.len(),
        &[],
    )
    .await
}

async fn rolling(from: &Path, to: &Path, engine: &str) -> Result<()> {
    let flags = [
        format!("--backend-engine={engine}"),
        "--snapshot-count=500".into(),
        "--state-digest-interval=200ms".into(),
        "--bcrypt-cost=4".into(),
    ];
    let options = Options::new(3).binary(Some(from.to_owned())).flags(flags);
    let mut cluster = Cluster::start(options).await?;
    let mut auth = AuthClient::new(cluster.channel(0)?);
    let had_auth = auth.auth_status(AuthStatusRequest {}).await.is_ok();
    let mut load = Load::start(&cluster.urls())?;
    let reads = load.read_along();
    load.wait_acknowledged(WRITES_BETWEEN).await?;
    cluster.set_binary(to.to_owned());
    for position in 0..cluster.members_count() {
        if position > 0 && !had_auth {
            check_refused(&cluster, position).await?;
        }
        if position > 0 {
            send_deep_txn(&cluster).await?;
        }
        cluster.terminate(position).await?;
        cluster.start_member(position)?;
        cluster.wait_member_ready(position).await?;
        load.wait_acknowledged(WRITES_BETWEEN).await?;
        println!("{engine}: m{position} runs {}", to.display());
    }
    let mut upgrade = UpgradeClient::new(cluster.channel(0)?);
    let status = upgrade.status(UpgradeStatusRequest {}).await;
    let is_pending = status.is_ok_and(|it| it.get_ref().level < it.get_ref().release_level);
    if is_pending {
        if had_auth {
            check_rollback(&mut cluster, from).await?;
        }
        wait::until("the finalization", wait::DEADLINE, async || {
            upgrade.finalize(FinalizeRequest {}).await
        })
        .await?;
        load.wait_acknowledged(WRITES_BETWEEN).await?;
        println!("{engine}: the upgrade is finalized");
    }
    let history = load.stop().await;
    let leader = cluster.wait_leader().await?;
    let index = cluster.status(leader).await?.raft_applied_index;
    for position in 0..cluster.members_count() {
        cluster.wait_applied(position, index).await?;
        let broken = history.broken_promises(&workload::found(&cluster, position).await?);
        if !broken.is_empty() {
            return Err(Error::malformed(engine, broken.join("\n")));
        }
    }
    println!(
        "{engine}: {} acknowledged writes are on all members; reads: {reads:?}",
        history.acknowledged_count()
    );
    check_enabled(&cluster).await?;
    println!("{engine}: all members enforce authentication; no alarm was raised");
    if !had_auth || is_pending {
        check_no_way_back(&mut cluster, from).await?;
        println!("{engine}: the older server refuses the directories");
    }
    Ok(())
}

/// A member can return to the older server, and prevents the finalization while it runs that.
async fn check_rollback(cluster: &mut Cluster, older: &Path) -> Result<()> {
    let restart = async |cluster: &mut Cluster, binary| {
        cluster.terminate(2).await?;
        cluster.set_member_binary(2, binary)?;
        cluster.start_member(2)?;
        cluster.wait_member_ready(2).await
    };
    restart(cluster, Some(older.to_owned())).await?;
    let mut upgrade = UpgradeClient::new(cluster.channel(0)?);
    match upgrade.finalize(FinalizeRequest {}).await {
        Err(status) if status.message().contains("m2 (") => {
            println!("refused: {}", status.message())
        }
        other => return Err(Error::malformed("a mixed cluster", format!("{other:?}"))),
    }
    restart(cluster, None).await
}

/// An upgraded member refuses a transaction that an older one cannot decode. Were it proposed,
/// the older member would stop, and the upgrade with it.
async fn send_deep_txn(cluster: &Cluster) -> Result<()> {
    let request = TxnRequest {
        success: vec![nested::unreached(100)],
        ..TxnRequest::default()
    };
    match cluster.kv(0)?.txn(request).await {
        Ok(_) => println!("all members apply deeply nested transactions"),
        Err(status) if status.code() == tonic::Code::FailedPrecondition => {
            println!("refused: {}", status.message());
        }
        Err(status) => return Err(refused("a deeply nested transaction")(status)),
    }
    Ok(())
}

/// An upgraded member refuses to add a user, and names the member at `outdated`.
async fn check_refused(cluster: &Cluster, outdated: usize) -> Result<()> {
    match users::enable(cluster, 0).await {
        Err(Error::Refused { message, .. }) if message.contains(&format!("m{outdated} (")) => {
            println!("refused: {message}");
            Ok(())
        }
        other => Err(Error::malformed("a mixed cluster", format!("{other:?}"))),
    }
}

/// Authentication can be enabled, and no member has differed from the others on the way.
async fn check_enabled(cluster: &Cluster) -> Result<()> {
    users::enable(cluster, 0).await?;
    for position in 0..cluster.members_count() {
        users::check_enforced(cluster, position).await?;
    }
    let root = users::Token::of(cluster, 0, users::ROOT).await?;
    let mut maintenance = MaintenanceClient::new(root.channel(cluster, 0)?);
    let reply = maintenance.alarm(AlarmRequest::default()).await;
    match &reply.map_err(refused("alarm list"))?.get_ref().alarms[..] {
        [] => Ok(()),
        alarms => Err(Error::malformed("alarms", format!("{alarms:?}"))),
    }
}

/// The older server exits on newer formats: in a directory with them in its checkpoint, and in one
/// that may have them in its log only.
async fn check_no_way_back(cluster: &mut Cluster, older: &Path) -> Result<()> {
    cluster.set_binary(older.to_owned());
    cluster.kill(0)?;
    cluster.terminate(1).await?;
    for position in [0, 1] {
        cluster.start_member(position)?;
        let process = cluster.process(position)?;
        process.wait_ended(wait::DEADLINE).await?;
        let last = process.output_end(1);
        if !last.contains("version") && !last.contains("need a later release") {
            return Err(Error::malformed(older, last));
        }
        println!("m{position}: {}", last.trim());
    }
    Ok(())
}
