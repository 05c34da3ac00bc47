//! An archive works, loses its objects, refuses a new base, and works again.

use std::fs;

use quoin_tests::cluster::{Cluster, Options};

use super::observer::Observer;
use crate::support::put;

pub(super) async fn its_objects_are_lost(observer: &Observer) {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("--archive=file://{}", folder.path().display());
    let options = Options::new(1).flags([&url, "--archive-interval=100ms"]);
    let cluster = Cluster::start(options).await.unwrap();
    let member = observer.of(&cluster, 0);
    member.is("quoin_archive_revision", 1.0).await;
    put(&cluster, 0, "k", "v").await;
    member.is("quoin_archive_revision", 2.0).await;
    member.is("quoin_archive_bases_total", 1.0).await;
    member.rises("quoin_archive_segments_total").await;
    member.rises("quoin_archive_uploaded_bytes_total").await;
    member.is("quoin_archive_gaps_total", 0.0).await;
    member.is("quoin_archive_owner", 1.0).await;
    member
        .constant("quoin_archive_interval_seconds", 0.1..=0.1)
        .await;
    member
        .constant("quoin_archive_check_interval_seconds", 21_600.0..=21_600.0)
        .await;
    member
        .rises("quoin_archive_check_last_success_timestamp_seconds")
        .await;

    // A dangling link lists as an empty folder and takes no object, so the gap stays open. The
    // stopped member cannot make a new folder between the two steps.
    let mut entries = fs::read_dir(&folder).unwrap().map(|it| it.unwrap().path());
    let bases = entries.find(|path| path.is_dir()).unwrap().join("base");
    let process = cluster.member(0).unwrap().process.as_ref().unwrap();
    process.pause().unwrap();
    fs::remove_dir_all(&bases).unwrap();
    std::os::unix::fs::symlink("nowhere", &bases).unwrap();
    process.resume().unwrap();
    put(&cluster, 0, "k", "w").await;
    member.is("quoin_archive_gap_open", 1.0).await;
    member.rises("quoin_archive_failures_total").await;
    member.rises("quoin_archive_lag_seconds").await;

    fs::remove_file(&bases).unwrap();
    member.is("quoin_archive_gap_open", 0.0).await;
    member.is("quoin_archive_revision", 3.0).await;
    member.is("quoin_archive_lag_seconds", 0.0).await;
    member.is("quoin_archive_gaps_total", 1.0).await;

    // A file hides the archive from the guest until its first scrape.
    let links = tempfile::tempdir().unwrap();
    let [path, link] = ["archive", "link"].map(|name| links.path().join(name));
    fs::write(&path, "").unwrap();
    let url = format!("--archive=file://{}", path.display());
    let cluster = Cluster::start(Options::new(1).flags([&url])).await.unwrap();
    let guest = observer.of(&cluster, 0);
    guest.is("quoin_archive_check_failing", 0.0).await;
    std::os::unix::fs::symlink(&folder, &link).unwrap();
    fs::rename(link, path).unwrap();
    guest.is("quoin_archive_check_failing", 1.0).await;
}
