//! The scene of the archive's failpoints: a leader that uploads and expires under load.

use super::{
    alone::OwnCluster,
    deed::Case,
    lab::{Lab, Played},
    stirs,
};
use crate::{Result, archive::ArchiveDirectory};

/// Uses a lab of its own, because the check of the archive ends the load and the members.
pub(super) async fn archive(own: &mut OwnCluster, case: &Case) -> Result<Played> {
    let archive = ArchiveDirectory::create()?;
    let options = Lab::options()
        .flags([&own.engine_flag])
        .flags(archive.flags(1));
    let mut lab = Lab::open(options).await?;
    let played = strike(&mut lab, case).await;
    lab.counters.stop().await;
    let (url, cluster) = (lab.cluster.url(0), own.cluster.insert(lab.cluster));
    let played = played?;
    archive.check(cluster, &url).await.map(|()| played)
}

async fn strike(lab: &mut Lab, case: &Case) -> Result<Played> {
    let leader = lab.cluster.wait_leader().await?;
    // The first steps compact, change leases, and bring the leadership back.
    let stir = async |lab: &mut Lab, number: usize| stirs::step(lab, leader, number % 3).await;
    Ok(Played {
        struck_after: lab.strike(case, leader, stir).await?,
        recovery: lab.recover(case, leader).await?,
    })
}
