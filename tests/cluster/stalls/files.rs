//! The files of a running member are deleted, moved or replaced.

use std::{fs, os::unix::fs::FileExt as _, path::Path, path::PathBuf, time::Duration};

use futures_util::future::join_all;
use quoin_proto::etcdserverpb::RangeRequest;
use quoin_tests::{
    cluster::{Cluster, Options, files_under},
    wait::{self, DEADLINE},
};

use crate::support::{get, incompressible, put, put_request};
use crate::{recovery_recorded::recording, wrong_data::copy};

const METADATA: &str = "member/backend/state-1/metadata";

/// A member that has made a checkpoint, and has seen the files of that since its start.
async fn member(engine: &str) -> Cluster {
    let flags = [format!("--backend-engine={engine}")];
    let mut cluster = Cluster::start(Options::new(1).flags(flags)).await.unwrap();
    put(&cluster, 0, "k", "old").await;
    cluster.terminate(0).await.unwrap();
    cluster.start_all().unwrap();
    put(&cluster, 0, "k", "new").await;
    cluster
}

async fn assert_stops(cluster: &mut Cluster, path: &Path) {
    let process = cluster.process(0).unwrap();
    let status = process.wait_ended(DEADLINE).await.unwrap();
    let last = process.output_end(1);
    assert_eq!(status.code(), Some(1), "{last}");
    let texts = [
        "fatal",
        "deleted, moved or replaced",
        path.to_str().unwrap(),
    ];
    assert!(texts.iter().all(|text| last.contains(text)), "{last}");
    cluster.kill(0).unwrap();
}

fn delete(path: &Path) {
    fs::remove_dir_all(path).unwrap();
}

fn delete_segments(directory: &Path) {
    let files = files_under(directory).into_iter();
    let segments = files.filter(|path| path.extension().is_some_and(|it| it == "wal"));
    segments.for_each(|path| fs::remove_file(path).unwrap());
}

fn delete_named(directory: &Path, prefix: &str) {
    let is_named = |path: &PathBuf| {
        path.file_name()
            .unwrap()
            .to_str()
            .unwrap()
            .starts_with(prefix)
    };
    let files = files_under(directory).into_iter().filter(is_named);
    files.for_each(|path| fs::remove_file(path).unwrap());
}

/// Puts a copy in the place of each file, so that no name is ever missing.
fn replace_files(directory: &Path) {
    for path in files_under(directory) {
        let copy = path.with_added_extension("copy");
        fs::copy(&path, &copy).unwrap();
        fs::rename(copy, path).unwrap();
    }
}

#[tokio::test]
async fn a_member_whose_files_are_deleted_or_replaced_stops_and_names_them() {
    let cases: [(_, _, fn(&Path)); 9] = [
        ("redb", "", delete),
        ("redb", "member/wal", delete),
        ("redb", "member/wal", delete_segments),
        ("redb", "member/wal", replace_files),
        ("redb", "member/backend", delete),
        ("redb", "member/backend", replace_files),
        ("sled", "member/backend/state-1/slabs", delete),
        ("sled", METADATA, |it| delete_named(it, "log_")),
        ("sled", METADATA, |it| delete_named(it, "snapshot_")),
    ];
    let run = async |(engine, part, harm): (&str, &str, fn(&Path))| {
        let mut cluster = member(engine).await;
        let path = cluster.member(0).unwrap().data.join(part);
        harm(&path);
        assert_stops(&mut cluster, &path).await;
    };
    join_all(cases.map(run)).await;
}

/// The recorded member has twice been started, given `key`, and stopped.
#[tokio::test]
async fn a_start_without_the_log_of_sled_names_it_and_changes_nothing() {
    let mut cluster = Cluster::prepare(Options::new(1).flags(["--backend-engine=sled"])).unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    copy(recording("v12-sled").path(), &data);
    let name = "log_0000000000000003";
    let (log, aside) = (
        data.join(METADATA).join(name),
        data.with_extension("log-aside"),
    );
    fs::rename(&log, &aside).unwrap();
    cluster.start_member(0).unwrap();
    let process = cluster.process(0).unwrap();
    assert_eq!(process.wait_ended(DEADLINE).await.unwrap().code(), Some(1));
    assert!(process.output_end(1).contains(name), "{}", process.output());
    cluster.kill(0).unwrap();

    fs::rename(aside, log).unwrap();
    cluster.start_member(0).unwrap();
    cluster.wait_ready().await.unwrap();
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), "recorded");
}

#[tokio::test]
async fn one_older_slab_of_sled_stops_a_running_member_and_its_next_start() {
    let flags = ["--backend-engine=sled"];
    let mut cluster = Cluster::start(Options::new(1).flags(flags)).await.unwrap();
    let slabs = cluster
        .member(0)
        .unwrap()
        .data
        .join(METADATA)
        .with_file_name("slabs");
    for at in 0..300 {
        let mut request = put_request(&format!("k{at}"), "");
        request.value = incompressible(at, 10_000).into();
        cluster.kv(0).unwrap().put(request).await.unwrap();
    }
    cluster.terminate(0).await.unwrap();
    cluster.start_all().unwrap();
    put(&cluster, 0, "k", "v").await;

    // As in an older copy, each slot is intact and holds another leaf.
    let files = files_under(&slabs).into_iter();
    let slab = files.max_by_key(|it| it.metadata().unwrap().len()).unwrap();
    let slot_bytes = slab.file_name().unwrap().to_str().unwrap().parse().unwrap();
    let mut slots = fs::read(&slab).unwrap();
    slots.rotate_left(slot_bytes);
    let file = fs::File::options().write(true).open(&slab).unwrap();
    file.write_all_at(&slots, 0).unwrap();
    let mut client = cluster.kv(0).unwrap();
    let all = RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..RangeRequest::default()
    };
    tokio::spawn(async move { client.range(all).await });
    assert_stops(&mut cluster, &slab).await;

    cluster.start_member(0).unwrap();
    let process = cluster.process(0).unwrap();
    assert_eq!(process.wait_ended(DEADLINE).await.unwrap().code(), Some(1));
    let last = process.output_end(1);
    assert!(last.contains("of different times"), "{last}");
}

fn segments(cluster: &Cluster) -> Vec<PathBuf> {
    let mut files = files_under(&cluster.member(0).unwrap().data);
    files.retain(|path| path.extension().is_some_and(|it| it == "wal"));
    files.sort();
    files
}

#[tokio::test]
async fn a_member_whose_log_is_truncated_stops() {
    let run = async |(kept, is_extended): (u64, bool)| {
        let mut cluster = member("redb").await;
        let segment = segments(&cluster).pop().unwrap();
        let file = fs::File::options().write(true).open(segment).unwrap();
        let length = file.metadata().unwrap().len();
        file.set_len(kept).unwrap();
        // As by the next write.
        if is_extended {
            file.set_len(length).unwrap();
        }
        let process = cluster.process(0).unwrap();
        let status = process.wait_ended(DEADLINE).await.unwrap();
        let last = process.output_end(1);
        assert_eq!(status.code(), Some(1), "{last}");
        assert!(last.contains(".wal was truncated"), "{last}");
        cluster.kill(0).unwrap();
    };
    join_all([(0, true), (4096, false)].map(run)).await;
}

#[tokio::test]
async fn an_emptied_backend_is_reported_before_the_next_scrub_is_due() {
    let run = async |(engine, part): (&str, &str)| {
        let cluster = member(engine).await;
        let member = cluster.member(0).unwrap();
        let files = files_under(&member.data.join("member/backend")).into_iter();
        for path in files.filter(|it| it.to_str().unwrap().contains(part)) {
            fs::File::create(path).unwrap();
        }
        // The first regular scrub is a minute after the start.
        let reported = wait::until(part, Duration::from_secs(40), async || {
            let port = member.client_port;
            let value = quoin_tests::http::metric(port, "quoin_backend_damaged").await;
            matches!(value, Ok(1.0))
                .then_some(())
                .ok_or(format!("{value:?}"))
        });
        reported.await.unwrap();
    };
    let cases = [
        ("redb", "/state.redb"),
        ("redb", "/blocks"),
        ("sled", "/slabs/"),
    ];
    join_all(cases.map(run)).await;
}

#[tokio::test]
async fn a_lost_file_that_the_next_start_needs_is_written_again() {
    let mut cluster = member("redb").await;
    let directory = cluster.member(0).unwrap().data.join("member");
    let paths = ["identity.json", "START", "wal/STARTS"].map(|it| directory.join(it));
    let contents = || paths.each_ref().map(|path| fs::read(path).ok());
    let whole = contents();
    let harms: [fn(&PathBuf); 5] = [
        |path| fs::remove_file(path).unwrap(),
        |path| fs::write(path, "").unwrap(),
        |path| fs::write(path, &fs::read(path).unwrap()[..9]).unwrap(),
        |path| fs::write(path, vec![0; fs::read(path).unwrap().len()]).unwrap(),
        |path| fs::write(path, r#"{"format":1,"cluster_id":"a","member_id":"b"}"#).unwrap(),
    ];
    for harm in harms {
        paths.iter().for_each(harm);
        wait::until_true("the files", DEADLINE, || contents() == whole)
            .await
            .unwrap();
    }
    let current = directory.join("backend/CURRENT");
    let text = fs::read(&current).unwrap();
    fs::write(&current, "").unwrap();
    wait::until_true("CURRENT", DEADLINE, || fs::read(&current).unwrap() == text)
        .await
        .unwrap();
    // The list as it was before this start.
    let starts = fs::read_to_string(&paths[2]).unwrap();
    fs::write(&paths[2], starts.split_once('\n').unwrap().1).unwrap();
    wait::until_true("the list of starts", DEADLINE, || contents() == whole)
        .await
        .unwrap();
    cluster.kill(0).unwrap();
    cluster.start_all().unwrap();
    assert_eq!(get(&cluster, 0, "k").await.unwrap(), "new");
}

#[tokio::test]
async fn a_file_that_the_next_start_could_not_read_is_reported() {
    let cluster = member("redb").await;
    let member = cluster.member(0).unwrap();
    // Unlike a mode, this stops root too.
    fs::create_dir(member.data.join("member/keyring")).unwrap();
    let reported = wait::until("the report", DEADLINE, async || {
        let name = "quoin_start_file_failing";
        let value = quoin_tests::http::metric(member.client_port, name).await;
        matches!(value, Ok(1.0))
            .then_some(())
            .ok_or(format!("{value:?}"))
    });
    reported.await.unwrap();
}

#[tokio::test]
async fn a_data_directory_that_is_moved_and_put_back_has_every_acknowledged_write() {
    let mut cluster = member("redb").await;
    let data = cluster.member(0).unwrap().data.clone();
    let aside = data.with_extension("aside");
    fs::rename(&data, &aside).unwrap();
    let (mut kv, mut count) = (cluster.kv(0).unwrap(), 0);
    let refused = wait::until("a refused put", DEADLINE, async || {
        let request = put_request(&format!("k{}", count + 1), "v");
        let Err(status) = kv.put(request).await else {
            count += 1;
            return Err("acknowledged");
        };
        Ok(status)
    });
    refused.await.unwrap();
    assert_stops(&mut cluster, &data).await;

    fs::rename(&aside, &data).unwrap();
    cluster.start_all().unwrap();
    assert_eq!(get(&cluster, 0, "k").await.unwrap(), "new");
    assert!(count == 0 || get(&cluster, 0, &format!("k{count}")).await.is_some());
}

#[tokio::test]
async fn a_volume_that_arrives_under_a_running_member_is_left_as_it_is() {
    let run = async |has_separate_log: bool| {
        let log = tempfile::tempdir().unwrap();
        let mut cluster = member("redb").await;
        cluster.terminate(0).await.unwrap();
        let data = cluster.member(0).unwrap().data.clone();
        let volume = data.with_extension("volume");
        fs::rename(&data, &volume).unwrap();
        let contents = |directory: &Path| {
            let mut files = files_under(directory);
            files.sort();
            Vec::from_iter(
                files
                    .iter()
                    .map(|it| crc32fast::hash(&fs::read(it).unwrap())),
            )
        };
        let before = contents(&volume);
        if has_separate_log {
            let flag = format!("--wal-dir={}", log.path().display());
            cluster.set_flags(0, &[&flag]).unwrap();
        }
        cluster.start_all().unwrap();
        put(&cluster, 0, "k", "stray").await;

        // Like a mount, this leaves the member no moment in which its directory is missing.
        cluster.process(0).unwrap().pause().unwrap();
        fs::rename(&data, data.with_extension("hidden")).unwrap();
        fs::rename(&volume, &data).unwrap();
        cluster.process(0).unwrap().resume().unwrap();
        assert_stops(&mut cluster, &data).await;
        assert_eq!(contents(&data), before);
        cluster.set_flags(0, &[]).unwrap();
        cluster.start_all().unwrap();
        assert_eq!(get(&cluster, 0, "k").await.unwrap(), "new");
    };
    join_all([false, true].map(run)).await;
}

#[tokio::test]
async fn a_managed_member_that_waits_stops_when_its_volume_arrives() {
    let mut cluster = Cluster::prepare(Options::new(3).flags(["--manage-membership"])).unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    cluster.start_member(0).unwrap();
    let waits = wait::until_true("the enrolment", DEADLINE, || data.join("member").exists());
    waits.await.unwrap();
    cluster.process(0).unwrap().pause().unwrap();
    fs::rename(&data, data.with_extension("hidden")).unwrap();
    fs::create_dir(&data).unwrap();
    cluster.process(0).unwrap().resume().unwrap();
    assert_stops(&mut cluster, &data).await;
}

#[tokio::test]
async fn a_relative_data_directory_is_the_one_that_its_path_named_at_the_start() {
    let folder = tempfile::tempdir().unwrap();
    let mount = folder.path().join("mount");
    let wrapper = crate::support::server_in(&mount);
    let options = Options::new(1).binary(Some(wrapper));
    let mut cluster = Cluster::start(options.flags(["--data-dir=relative"]))
        .await
        .unwrap();

    // Like a mount over it, this leaves the member in a working directory that has lost its path.
    fs::rename(&mount, folder.path().join("hidden")).unwrap();
    assert_stops(&mut cluster, Path::new("relative")).await;
}
