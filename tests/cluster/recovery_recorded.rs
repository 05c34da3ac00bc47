//! The promise on stored data, for the marks of stopped members and the records of descent.

use std::{path::Path, sync::Arc};

use quoin_archive::{Owner, Storage, storage};
use quoin_offline::archive::{ArchiveError, Catalog, Target, choose};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{upgrade::unpack, wait};
use tempfile::TempDir;

use crate::client_tls::{command, succeed};
use crate::forks::wait_left;
use crate::managed::{MANAGED, wait_logged};
use crate::recover::{plan, recovered};
use crate::support::get;
use crate::wrong_data::{assert_refused, copy};

pub(crate) fn recording(name: &str) -> TempDir {
    let (folder, name) = (
        TempDir::new().unwrap(),
        format!("testdata/upgrade/{name}.tar.gz"),
    );
    unpack(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join(name),
        folder.path(),
    )
    .unwrap();
    folder
}

fn open(archive: &Path) -> Arc<dyn Storage> {
    storage::open(&format!("file://{}", archive.display()).parse().unwrap()).unwrap()
}

/// The place of the timeline that each revision means; `None` if the operator must name it.
fn places<const N: usize>(all: &[Catalog], revisions: [i64; N]) -> [Option<usize>; N] {
    revisions.map(|revision| {
        let chosen = choose(all.to_vec(), None, Target::Revision(revision));
        if let Err(ArchiveError::Disputed(_)) = chosen {
            return None;
        }
        let chosen = chosen.unwrap();
        all.iter().position(|it| it.id() == chosen.id())
    })
}

/// A clone of the second of two managed members has halted, and that member was then removed.
#[tokio::test]
async fn a_halted_and_a_removed_member_stay_out_and_can_be_recovered() {
    let folder = recording("v7-stopped");
    let (halted, removed) = (folder.path().join("halted"), folder.path().join("removed"));
    let mut clone = Cluster::prepare(Options::new(1)).unwrap();
    copy(&halted, &clone.member(0).unwrap().data);
    assert_refused(&mut clone, 0, &["HALTED", "answers at its peer URL"]).await;

    let mut former = Cluster::prepare(Options::new(1).flags([MANAGED])).unwrap();
    copy(&removed, &former.member(0).unwrap().data);
    former.start_all().unwrap();
    wait_logged(&former, "was just removed, and joins again in 60s").await;

    for source in [halted, removed.join("member.removed")] {
        let (mut cluster, _) = recovered(&[&source], &["--accept-missing-writes"]);
        cluster.start_all().unwrap();
        cluster.wait_ready().await.unwrap();
        assert_eq!(get(&cluster, 0, "key").await.unwrap(), "recorded");
    }
}

/// The other of two members was forced, and has told this one of its removal.
#[tokio::test]
async fn a_member_that_was_told_of_its_removal_stays_out() {
    let (folder, mut cluster) = (
        recording("v8-descent"),
        Cluster::prepare(Options::new(1)).unwrap(),
    );
    copy(
        &folder.path().join("told"),
        &cluster.member(0).unwrap().data,
    );
    cluster.start_all().unwrap();
    wait_left(&mut cluster, 0).await;
    wait_logged(&cluster, "a peer has told this member that it was removed").await;
}

/// A member with `--wal-dir` started twice. Its log was copied in between.
#[tokio::test]
async fn a_recorded_state_knows_its_separate_log() {
    let folder = recording("v8-separate-log");
    let flag = |name| format!("--wal-dir={}", folder.path().join(name).display());
    let mut cluster = Cluster::prepare(Options::new(1)).unwrap();
    copy(
        &folder.path().join("data"),
        &cluster.member(0).unwrap().data,
    );
    cluster.set_flags(0, &[&flag("earlier-log")]).unwrap();
    assert_refused(&mut cluster, 0, &["has last run with another log"]).await;
    cluster.set_flags(0, &[&flag("log")]).unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), "recorded");
}

/// Two of three founders were bootstrapped twice. The logs do not overlap, and have no epochs.
#[test]
fn two_recorded_foundings_are_told_apart() {
    let folder = recording("v8-foundings");
    let plan = plan(&[&folder.path().join("first"), &folder.path().join("second")]);
    assert!(plan.to_string().contains("have forked"), "{plan}");
}

/// A member restored itself with a clock that was ten minutes slow.
#[test]
fn a_recorded_timeline_knows_that_its_clock_was_slow() {
    let folder = recording("v8-descent");
    let all = Catalog::read_all(&open(&folder.path().join("slow"))).unwrap();
    let latest = all[1].dated().map(|it| it.time).max();
    assert!(latest.is_some());
    assert_eq!(
        [all[0].overtaken_time, all[1].overtaken_time],
        [latest, None]
    );
}

/// Production was forced while a standby followed it. The standby was promoted at revision 3.
#[test]
fn a_recorded_standby_knows_how_far_it_followed_and_doubts_its_source() {
    let folder = recording("v8-standby");
    let all = Catalog::read_all(&open(folder.path())).unwrap();
    let facts = all
        .iter()
        .map(|it| (it.followed_until, it.is_parent_presumed()));
    assert_eq!(
        Vec::from_iter(facts),
        [(None, false), (Some(4), true), (None, false)]
    );
}

/// The second and the third timeline were restored from the first, and the fourth from the third.
/// The operator then named the third again, and restored it once more without starting that.
#[test]
fn every_field_of_the_owner_of_0_8_0_is_read() {
    let folder = recording("v7-owners");
    let storage = open(folder.path());
    let owner = Owner::read(&*storage).unwrap().unwrap();
    let counts = [
        owner.line.len(),
        owner.undone_line.len(),
        owner.disputed.len(),
    ];
    assert_eq!(counts, [3, 4, 1]);
    assert_eq!(owner.heir.unwrap().origin, Some(5_339_911_141_304_060_630));
    let all = Catalog::read_all(&storage).unwrap();
    assert_eq!(places(&all, [2, 103, 203]), [Some(0), None, Some(2)]);
}

/// `saved.db` is of the first timeline. A drill restored itself, and the file was restored into
/// `restored`. A copy of that, `data`, took the archive over. A last restore was never started.
#[tokio::test]
async fn a_recorded_file_and_the_directory_made_from_it_name_their_timeline() {
    let folder = recording("v8-descent");
    let archive = folder.path().join("archive");
    let storage = open(&archive);
    let all = Catalog::read_all(&storage).unwrap();
    let revisions = [2, 1_000_000_003, 2_000_000_003];
    assert_eq!(places(&all, revisions), [Some(0), None, Some(2)]);
    assert!(all[2].has_source());
    let heir = Owner::read(&*storage).unwrap().unwrap().heir.unwrap();
    assert!(
        heir.has_claimant(&*storage, 11_423_199_287_723_545_802)
            .unwrap()
    );

    let flag = format!("--archive=file://{}", archive.display());
    let prepare = || Cluster::prepare(Options::new(1).flags([&flag])).unwrap();
    let mut clusters = [(); 3].map(|()| prepare());
    let member = clusters[0].founding_flags(0).unwrap().join(" ");
    succeed(command(&format!("snapshot restore saved.db {member}")).current_dir(&folder));
    for (cluster, name) in clusters[1..].iter().zip(["restored", "data"]) {
        copy(&folder.path().join(name), &cluster.member(0).unwrap().data);
    }
    for (cluster, value) in clusters.iter_mut().zip(["production", "production", "new"]) {
        cluster.start_all().unwrap();
        cluster.wait_ready().await.unwrap();
        assert_eq!(get(cluster, 0, "who").await.unwrap(), value);
    }
    let children_count = || {
        let parents = Catalog::read_all(&storage)
            .unwrap()
            .into_iter()
            .filter_map(|it| it.parent);
        parents.filter(|it| it.timeline == all[0].id()).count()
    };
    let found = wait::until_true("two more children", wait::DEADLINE, || {
        children_count() == 4
    });
    found.await.unwrap();
}
