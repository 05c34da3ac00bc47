//! Members that are made anew or left alone: a cluster for each case.

use std::{
    fs,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use quoin_proto::etcdserverpb::{PutRequest, RangeRequest};
use quoin_tests::{
    binaries,
    cluster::{Cluster, Options, refused},
    wait,
};

use super::{
    counters::Counters,
    deed::{Case, Deed},
    lab::{FLAGS, Played, STRIKE_DEADLINE, never},
};
use crate::{Error, Result, logs::panics};

/// Values that fill the first segment soon.
const VALUE_BYTES: usize = 64 << 10;

/// The cluster of one case. It outlives the scene, so that it can be kept if that fails.
pub(super) struct OwnCluster {
    pub(super) engine_flag: String,
    /// The one that was made last.
    pub(super) cluster: Option<Cluster>,
}

impl OwnCluster {
    pub(super) fn new(engine: &str) -> Self {
        Self {
            engine_flag: format!("--backend-engine={engine}"),
            cluster: None,
        }
    }

    pub(super) fn prepare(&mut self, options: Options) -> Result<&mut Cluster> {
        let cluster = Cluster::prepare(options.flags([&self.engine_flag]))?;
        Ok(self.cluster.insert(cluster))
    }

    pub(super) async fn start(&mut self, options: Options) -> Result<&mut Cluster> {
        let cluster = self.prepare(options)?;
        cluster.start_all()?;
        cluster.wait_ready().await?;
        Ok(cluster)
    }
}

fn armed(case: &Case) -> [(&'static str, String); 1] {
    [(quoin_failpoint::VARIABLE, case.variable())]
}

/// A member starts for the first time, and is written to.
pub(super) async fn founding(own: &mut OwnCluster, case: &Case) -> Result<Played> {
    let options = Options::new(1).flags(FLAGS);
    let options = options.flags([format!("--wal-segment-bytes={}", 4 << 20)]);
    let cluster = own.prepare(options)?;
    let began = Instant::now();
    cluster.start_member_with(0, &armed(case))?;
    if case.point.name.starts_with("wal-extend-") {
        outgrow_first_segment(cluster).await?;
    }
    let mut counters = Counters::start(&cluster.urls(), VALUE_BYTES);
    wait_struck(cluster, 0, case, began).await?;
    let struck_after = began.elapsed();
    if case.deed == Deed::Kill {
        cluster.process(0)?.wait_ended(wait::DEADLINE).await?;
    }
    let healed = Instant::now();
    serve_again(cluster, 0).await?;
    let recovery = healed.elapsed();
    counters.wait_acknowledged(12).await?;
    counters.stop().await;
    // And so it stays.
    cluster.kill(0)?;
    serve_again(cluster, 0).await?;
    kept(counters.broken_promises(cluster, 0).await?)?;
    Ok(Played {
        struck_after,
        recovery,
    })
}

/// Writes more than the first segment holds, before the log has asked for the next one. With small
/// writes, the writer extends a segment only if it outruns the preallocator.
async fn outgrow_first_segment(cluster: &mut Cluster) -> Result<()> {
    cluster.wait_ready().await?;
    let put = PutRequest {
        key: "large".into(),
        value: vec![0; 1 << 20].into(),
        ..PutRequest::default()
    };
    // The failpoint may end the member before it answers.
    let _ = cluster.kv(0)?.put(put).await;
    Ok(())
}

/// A member of three that lost the others goes on alone.
pub(super) async fn force(own: &mut OwnCluster, case: &Case) -> Result<Played> {
    let cluster = own.start(Options::new(3).flags(FLAGS)).await?;
    put(cluster, 0, "early").await?;
    cluster.kill_all()?;
    cluster.set_flags(0, &["--force-new-cluster"])?;
    let played = start_struck(cluster, case).await?;
    let members = cluster.members(0).await?.len();
    if members != 1 || !has(cluster, 0, "early").await? {
        let text = format!("{members} members, or what was acknowledged is gone");
        return Err(Error::malformed("--force-new-cluster", text));
    }
    put(cluster, 0, "late").await?;
    Ok(played)
}

/// Starts the first member with the point armed, and again if that ends it, until it serves.
pub(super) async fn start_struck(cluster: &mut Cluster, case: &Case) -> Result<Played> {
    let began = Instant::now();
    cluster.start_member_with(0, &armed(case))?;
    wait_struck(cluster, 0, case, began).await?;
    let struck_after = began.elapsed();
    if case.deed != Deed::Delay {
        cluster.process(0)?.wait_ended(wait::DEADLINE).await?;
    }
    let healed = Instant::now();
    serve_again(cluster, 0).await?;
    Ok(Played {
        struck_after,
        recovery: healed.elapsed(),
    })
}

/// A directory is made from a snapshot file, and a member started on it.
pub(super) async fn offline(own: &mut OwnCluster, case: &Case) -> Result<Played> {
    let snapshot = saved_snapshot(own).await?;
    let engine_flag = own.engine_flag.clone();
    let made = own.prepare(Options::new(1))?;
    let file = snapshot_path(made)?;
    fs::write(&file, snapshot).map_err(Error::io("snapshot file"))?;
    let flags = made.founding_flags(0)?;
    let mut line = vec!["snapshot", "restore", &file, &engine_flag];
    line.extend(flags.iter().map(String::as_str));
    let began = Instant::now();
    let (is_done, text) = quoinctl(&line, &armed(case)).await?;
    if !text.contains(&case.proof()) {
        return Err(never(case, began));
    }
    let struck_after = began.elapsed();
    if is_done != (case.deed == Deed::Delay) {
        return Err(Error::malformed(
            "snapshot restore",
            format!("{is_done}: {text}"),
        ));
    }
    let healed = Instant::now();
    if !is_done {
        let (is_done, text) = quoinctl(&line, &[]).await?;
        let is_made = Path::new(&made.member(0)?.data).join("member").is_dir();
        let is_there = is_made && text.contains("not empty");
        if !(is_done || is_there) {
            return Err(Error::malformed("snapshot restore, once more", text));
        }
    }
    serve_again(made, 0).await?;
    let recovery = healed.elapsed();
    if !has(made, 0, "kept").await? {
        return Err(Error::malformed("snapshot restore", "the key is gone"));
    }
    put(made, 0, "late").await?;
    Ok(Played {
        struck_after,
        recovery,
    })
}

/// The snapshot file of a store with the key `kept`.
async fn saved_snapshot(own: &mut OwnCluster) -> Result<Vec<u8>> {
    let source = own.start(Options::new(1)).await?;
    put(source, 0, "kept").await?;
    let file = snapshot_path(source)?;
    let endpoint = format!("--endpoints={}", source.url(0));
    let (saved, text) = quoinctl(&["snapshot", "save", &file, &endpoint], &[]).await?;
    if !saved {
        return Err(Error::malformed("snapshot save", text));
    }
    fs::read(file).map_err(Error::io("snapshot file"))
}

fn snapshot_path(cluster: &Cluster) -> Result<String> {
    let file = cluster.member(0)?.log.with_extension("snapshot");
    Ok(file.display().to_string())
}

/// Whether it succeeded, and what it said on stderr.
async fn quoinctl(line: &[&str], variables: &[(&str, String)]) -> Result<(bool, String)> {
    let mut command = tokio::process::Command::new(binaries::quoinctl()?);
    command.args(line).stdin(Stdio::null()).kill_on_drop(true);
    command.envs(variables.iter().map(|(name, value)| (name, value)));
    let output = tokio::time::timeout(STRIKE_DEADLINE, command.output()).await;
    let late = |_elapsed| Error::malformed("quoinctl", "no end in time");
    let output = output.map_err(late)?.map_err(Error::io("quoinctl"))?;
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    Ok((output.status.success(), text))
}

async fn wait_struck(
    cluster: &mut Cluster,
    member: usize,
    case: &Case,
    began: Instant,
) -> Result<()> {
    let proof = case.proof();
    while !cluster.process(member)?.output().contains(&proof) {
        if began.elapsed() > STRIKE_DEADLINE {
            return Err(never(case, began));
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

/// Starts a member as often as an error ends it, until it serves.
async fn serve_again(cluster: &mut Cluster, member: usize) -> Result<()> {
    let mut starts = 0;
    loop {
        let has_ended = match cluster.process(member) {
            Ok(process) => process.ended().is_some(),
            Err(_) => true,
        };
        if has_ended {
            cluster.kill(member)?;
            cluster.start_member(member)?;
            starts += 1;
        }
        match cluster.wait_member_ready(member).await {
            Err(Error::Ended { .. }) if starts < 3 => {}
            ready => return ready.and_then(|()| kept(panics(&cluster.logs()))),
        }
    }
}

pub(super) async fn put(cluster: &Cluster, member: usize, key: &str) -> Result<()> {
    let put = PutRequest {
        key: key.to_owned().into(),
        value: "value".into(),
        ..PutRequest::default()
    };
    let done = cluster.kv(member)?.put(put).await;
    done.map(drop).map_err(refused("put"))
}

pub(super) async fn has(cluster: &Cluster, member: usize, key: &str) -> Result<bool> {
    let range = RangeRequest {
        key: key.to_owned().into(),
        ..RangeRequest::default()
    };
    let found = cluster.kv(member)?.range(range).await;
    Ok(found.map_err(refused("range"))?.into_inner().count == 1)
}

fn kept(broken: Vec<String>) -> Result<()> {
    if broken.is_empty() {
        return Ok(());
    }
    Err(Error::malformed("a member of its own", broken.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failpoints::all_cases;

    #[tokio::test]
    async fn a_cluster_is_given_the_engine_and_is_there_to_be_kept_if_it_does_not_start() {
        let case = all_cases()[0];
        let [mut forced, mut restored] = ["unheard-of"; 2].map(OwnCluster::new);
        force(&mut forced, &case).await.unwrap_err();
        offline(&mut restored, &case).await.unwrap_err();
        for own in [forced, restored] {
            let logs = format!("{:?}", own.cluster.unwrap().logs());
            assert!(logs.contains("unheard-of"), "{logs}");
        }
    }
}
