//! etcd is restored with `--bump-revision`, as Kubernetes advises: before a migration, and in one.

use std::{fs, path::Path};

use quoin_proto::etcdserverpb::LeaseGrantRequest;
use quoin_tests::cluster::{Cluster, Options, refused};
use quoin_tests::{binaries, moving};

use super::operator::Operator;
use crate::etcd_files::releases::Release;
use crate::programs::same;
use crate::{Error, Result};

pub(super) async fn run(release: &Release, folder: &Path) -> Result<()> {
    let mut etcd = Cluster::start(release.options(1).place(folder)).await?;
    let (urls, file) = (etcd.urls(), folder.join("etcd.db").display().to_string());
    let ctl = |line: &[&str]| release.tools.ctl(&urls, line);
    for key in ["first", "second"] {
        ctl(&["put", key, "v"])?;
        ctl(&["snapshot", "save", &file])?;
        restore(release, &mut etcd, &file).await?;
    }
    let mut quoin = moving::start_follower(Options::new(1).place(folder), &urls).await?;
    let operator = Operator {
        quoinctl: binaries::quoinctl()?,
        flags: vec![format!("--endpoints={}", quoin.url(0))],
    };
    for line in [
        "put before v",
        "move cut --yes",
        "put after v",
        "move back --yes",
    ] {
        operator.run(line)?;
    }
    ctl(&["snapshot", "save", &file])?;
    operator.run("put lost v")?;
    quoin.kill_all()?;
    restore(release, &mut etcd, &file).await?;
    // These take etcd's Raft index beyond the one that it had.
    for id in 1..500 {
        let granted = etcd
            .lease(0)?
            .lease_grant(LeaseGrantRequest { id, ttl: 900 })
            .await;
        granted.map_err(refused("a grant"))?;
    }
    quoin.start_all()?;
    moving::wait_status(&quoin, "the restore", |it| {
        it.problem.contains("with a bump")
    })
    .await?;
    operator.run("move promote --yes")?;
    same(
        "the key that etcd has lost",
        "lost\nv",
        operator.run("get lost")?.trim(),
    )
}

async fn restore(release: &Release, etcd: &mut Cluster, file: &str) -> Result<()> {
    etcd.kill_all()?;
    fs::remove_dir_all(&etcd.member(0)?.data).map_err(Error::io("etcd's directory"))?;
    let flags = etcd.founding_flags(0)?;
    let mut line = vec![
        "snapshot",
        "restore",
        file,
        "--bump-revision=1000",
        "--mark-compacted",
    ];
    line.extend(flags.iter().map(String::as_str));
    release.tools.utl(&line)?;
    etcd.start_all()?;
    etcd.wait_ready().await
}
