//! The CPU that the archive adds to a put, by the method of [`crate::compare::costs`].
//!
//! A round ends only when the archives have all its puts, so it includes their uploads.

use std::time::Instant;

use quoin_tests::cluster::Options;

use super::testbed::{Testbed, total, wait_archived, wait_at_rest};
use crate::report::figures::{Target, row};
use crate::{
    Result,
    compare::costs::{SLICE_PUTS_COUNT, cpu_seconds, idle_share, put_slices},
    compare::deployment::Deployment,
    error::ensure,
    progress::Progress,
};

/// Positions of the clusters.
const PLAIN: usize = 0;
const ARCHIVED: usize = 1;
const ENCRYPTED: usize = 2;
const SEALED: usize = 3;
const CONTROL: usize = 4;

/// A title, the cluster without an archive, the one compared with it, and the target.
const ROWS: [(&str, usize, usize, Target); 3] = [
    (
        "CPU added to a put, %",
        PLAIN,
        ARCHIVED,
        Target::AtMost(5.0),
    ),
    (
        "the same with encryption on both sides, %",
        ENCRYPTED,
        SEALED,
        Target::AtMost(5.0),
    ),
    (
        "control: two clusters without an archive, %",
        PLAIN,
        CONTROL,
        Target::None,
    ),
];

pub(super) async fn measure(testbed: &Testbed<'_>) -> Result<Vec<String>> {
    let (plain, sealed) = (testbed.archive()?, testbed.archive()?);
    let three = || Options::new(3);
    let clusters = [
        testbed.start(three(), None).await?,
        testbed.start(three(), Some(&plain)).await?,
        testbed.start(three().encrypted(), None).await?,
        testbed.start(three().encrypted(), Some(&sealed)).await?,
        testbed.start(three(), None).await?,
    ];
    // Of a cluster without an archive, so that the archive's timers count as its cost.
    let idle_share = idle_share(&clusters[..=PLAIN])?;
    let (count, slice) = (testbed.flags.rounds.get(), testbed.scaled(SLICE_PUTS_COUNT));
    let (mut progress, mut rounds) = (Progress::new(count), Vec::new());
    for number in 0..count {
        let micros = round(&clusters, idle_share, number, slice).await?;
        progress.step(&format!("CPU per put in us, by cluster: {micros:.1?}"));
        rounds.push(micros);
    }

    let mean = |of: usize| rounds.iter().map(|round| round[of]).sum::<f64>() / count as f64;
    let percent = |without: f64, with: f64| 100.0 * (with / without - 1.0);
    let mut rows = Vec::from(ROWS.map(|(title, without, with, target)| {
        let each: Vec<f64> = rounds
            .iter()
            .map(|it| percent(it[without], it[with]))
            .collect();
        let (without, with) = (mean(without), mean(with));
        let measured = format!("{with:.1} us against {without:.1} us; by round {each:.1?} %");
        row(title, &measured, percent(without, with), target)
    }));
    let archived = &clusters[ARCHIVED];
    let puts = crate::ready::revision(archived.endpoints[0]).await? - 1;
    let measured = format!(
        "{puts} puts in {} segments",
        total(archived, "segments").await?
    );
    let bytes = total(archived, "uploaded_bytes").await? / puts as f64;
    rows.push(row(
        "bytes uploaded per put",
        &measured,
        bytes,
        Target::None,
    ));
    Ok(rows)
}

/// The CPU per put of each cluster, in microseconds.
async fn round(
    clusters: &[Deployment],
    idle_share: f64,
    number: usize,
    slice_puts_count: u64,
) -> Result<Vec<f64>> {
    let (started, before) = (Instant::now(), cpu_seconds(clusters)?);
    let tallies = put_slices(clusters, number, slice_puts_count)?;
    let failed: u64 = tallies.iter().map(|tally| tally.errors_count).sum();
    ensure(failed == 0, || format!("{failed} puts failed"))?;
    wait_archived(&clusters[ARCHIVED]).await?;
    wait_archived(&clusters[SEALED]).await?;
    wait_at_rest(clusters).await?;
    let (elapsed, after) = (started.elapsed(), cpu_seconds(clusters)?);
    let micros = |at: usize| tallies[at].put_micros(after[at] - before[at], elapsed, idle_share);
    Ok((0..clusters.len()).map(micros).collect())
}
