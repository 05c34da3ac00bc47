//! archive list, verify and extract, and snapshot restore of an archive.

use std::{fs, os::unix::fs::MetadataExt, path::Path, process::Command};

use quoin_tests::{binaries, cluster::Options, process::Process, wait};

use super::fixture::Site;
use super::ownership::{BUMP, production};
use crate::client_tls::{command, finish};

#[tokio::test]
async fn a_sealed_archive_gives_private_files_and_one_state_for_all_members() {
    let mut site = Site::start(Options::new(1).encrypted()).await;
    let key = format!(
        "--encryption-key-file={}",
        site.cluster.key_file().unwrap().display()
    );
    site.write(&["put a confidential", "role add late"]).await;
    let extract = format!("archive extract archive sealed.db {key}");
    let with_role = wait::until("the role", wait::DEADLINE, async || {
        Some(site.json(&extract))
            .filter(|it| it["to"] != "2")
            .ok_or("not archived")
    });
    let point = with_role.await.unwrap();
    let [timeline, to] = ["timeline", "to"].map(|name| point[name].as_str().unwrap());
    let exact = format!("--timeline={timeline} --to={to}");
    site.says(
        "archive extract archive none.db",
        1,
        "--encryption-key-file",
    );
    site.run("encryption new-key other", 0);
    for verb in ["extract archive none.db", "verify archive"] {
        let line = format!("archive {verb} --encryption-key-file=other");
        site.says(&line, 1, "Next: give one --encryption-key-file");
    }
    site.says(
        &format!("archive extract archive plain.db --plain {key}"),
        0,
        "restore plain.db --bump-revision=1000000000 ",
    );
    for (name, is_plain) in [("sealed.db", false), ("plain.db", true)] {
        let content = fs::read(site.path(name)).unwrap();
        assert_eq!(
            memchr::memmem::find(&content, b"confidential").is_some(),
            is_plain
        );
        assert_eq!(site.path(name).metadata().unwrap().mode() & 0o777, 0o600);
    }
    assert_eq!(
        site.json(&format!("hashkv sealed.db {key}")),
        site.json("hashkv plain.db")
    );
    site.says(
        "snapshot restore plain.db --to=2",
        128,
        "only to an archive",
    );

    let said = site.restore(&key).await;
    assert!(
        said.contains(&exact) && said.contains("--bump-revision"),
        "{said}"
    );
    site.says("role list", 0, "late");
    site.write(&["put a newer"]).await;
    site.run(
        &format!("archive extract archive again.db --plain {key} {exact}"),
        0,
    );
    assert!(fs::read(site.path("again.db")).unwrap() == fs::read(site.path("plain.db")).unwrap());
    assert_eq!(site.json(&extract)["revision"], 3);
    assert_eq!(
        site.json(&format!("archive verify archive {key}"))["timelines"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
}

#[tokio::test]
async fn damage_is_an_error_that_names_the_last_revision_and_leaves_no_file() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put a 2", "put a 3", "put a 4"]).await;
    site.cluster.kill_all().unwrap();
    let [.., segment, _] = &site.objects("seg")[..] else {
        panic!("too few segments")
    };
    let whole = fs::read(segment).unwrap();
    let mut altered = whole.clone();
    altered[whole.len() / 2] ^= 1;
    for content in [Some(&altered[..]), Some(&whole[..whole.len() - 1]), None] {
        content
            .map_or_else(|| fs::remove_file(segment), |it| fs::write(segment, it))
            .unwrap();
        for line in [
            "archive verify archive",
            "archive extract archive a.db",
            "snapshot restore archive",
        ] {
            site.says(
                line,
                1,
                "the last revision that can be reached is 2\nNext: ",
            );
            assert_eq!(fs::read_dir(site.path("")).unwrap().count(), 1, "{line}");
        }
    }
    site.says(
        "archive list archive",
        0,
        "Problem: objects are missing between revisions 2 and 3",
    );
    site.says(
        "archive extract archive a.db --to=2",
        0,
        "Extracted revision 2 ",
    );

    fs::write(segment, altered).unwrap();
    site.says("archive verify archive", 1, ".seg, and its leader uploads");
    site.says("archive list missing", 1, "no directory \"missing\"");

    fs::write(segment, whole).unwrap();
    site.run("encryption new-key key", 0);
    for (flag, status, text) in [
        ("--to=0s", 0, "before the time that was asked for"),
        ("--to=4", 0, "--initial-cluster-token=NEW_TOKEN"),
        ("--to=5", 1, "ends at revision 4"),
        ("--to=2d", 1, "begins at revision 1"),
        ("--to=2999-01-01", 128, "in the future"),
        ("--to=", 128, "nor latest"),
        ("--timeline=", 1, "no timeline"),
        ("--encryption-key-file=key", 0, "are not sealed"),
    ] {
        site.says(
            &format!("archive extract archive a.db {flag}"),
            status,
            text,
        );
    }
    fs::remove_file(site.head()).unwrap();
    site.says(
        "archive verify archive",
        1,
        "where the archive ends\nNext: ",
    );
}

#[tokio::test]
async fn a_second_restore_must_pass_the_revisions_of_the_first() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put a 2", "put a 3"]).await;
    let bump = "--bump-revision=1000000000 --mark-compacted";
    let said = site
        .restore(&format!("{bump} --initial-cluster-token=new"))
        .await;
    assert!(!said.contains("Warning"), "{said}");
    site.says("history a --archive=archive", 0, "this timeline lacks them");
    for line in [
        &format!("snapshot restore archive {bump}"),
        "archive extract archive a.db",
    ] {
        site.says(&format!("{line} --to=2"), 0, "--bump-revision=2000000000 ");
    }
}

#[tokio::test]
async fn a_stalled_read_shows_progress_and_a_signal_removes_the_work() {
    let mut site = Site::start(Options::new(1)).await;
    site.cluster.kill_all().unwrap();
    // Opening a pipe without a writer hangs, as a file on a lost mount does.
    let head = &site.head();
    fs::remove_file(head).unwrap();
    assert!(Command::new("mkfifo").arg(head).status().unwrap().success());
    let (archive, data) = (site.path("archive"), site.path("data"));
    let arguments = [
        Path::new("snapshot"),
        Path::new("restore"),
        &archive,
        Path::new("--data-dir"),
        &data,
    ]
    .map(Into::into);
    let binary = binaries::quoinctl().unwrap();
    let mut restore =
        Process::spawn("restore", &binary, &arguments, &[], &site.path("log")).unwrap();
    restore
        .wait_output("listing the archive: ", wait::DEADLINE)
        .await
        .unwrap();
    assert_eq!(fs::read_dir(&data).unwrap().count(), 1);
    restore.terminate().unwrap();
    restore.wait_ended(wait::DEADLINE).await.unwrap();
    assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
}

#[test]
fn an_invalid_url_is_not_repeated() {
    for verb in ["archive list", "archive verify", "snapshot restore"] {
        for url in [
            "s3://id:hunter2@bucket",
            "s3:/id:hunter2@bucket",
            "file:///a?token=hunter2",
        ] {
            let (status, _, errors) = finish(&mut command(&format!("{verb} {url}")), "");
            assert!(status == 128 && !errors.contains("hunter2"), "{errors}");
        }
    }
}

#[tokio::test]
async fn an_heir_that_died_between_its_base_and_its_claim_is_restored_like_an_owner() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    let mut heir = site.prepare_other(&[]);
    let member = heir.founding_flags(0).unwrap().join(" ");
    let restore = format!("snapshot restore archive {member} {BUMP}");
    site.run(&format!("{restore} --take-over"), 0);
    // The third head is the one after the base.
    let dies = "archive-before-head=2*off->1*kill".to_owned();
    heir.start_member_with(0, &[("QUOIN_FAILPOINTS", dies)])
        .unwrap();
    let ids = site.wait_roles(&["former owner", "owner"]).await;
    heir.kill_all().unwrap();
    fs::remove_dir_all(&heir.member(0).unwrap().data).unwrap();
    site.says(&restore, 0, &ids[1]);
}
