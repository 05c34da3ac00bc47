//! A managed member's renames and deletions, with a separate log.

use std::fs;

use quoin_base::markers::{LOG_MARK, REMOVED_MEMBER};
use quoin_state::cluster::origin;

use super::*;

/// An applicant's directory, with a segment in its separate log.
fn with_log(root: &Path) -> (Directory, PathBuf) {
    let (data, wal) = (root.join("data"), root.join("wal"));
    let (member, segment) = (data.join("member"), wal.join("segment"));
    fs::create_dir_all(&member).unwrap();
    fs::create_dir_all(&wal).unwrap();
    fs::write(&segment, "entries").unwrap();
    (Directory { data, member, wal }, segment)
}

fn join(directory: &Directory, cluster_id: u64) {
    let ids = Ids {
        cluster_id,
        member_id: 1,
        joined: true,
    };
    fs::create_dir_all(&directory.member).unwrap();
    ids.write(&directory.member, &origin::inherited(1)).unwrap();
}

#[test]
fn an_interrupted_restore_discards_only_the_log_that_it_made_and_did_not_publish() {
    for (marked_for, is_published, stays) in [
        (None, false, true),
        (Some("other"), false, true),
        (Some(RESTORING), true, true),
        (Some(RESTORING), false, false),
        (Some("../data/quoin.restoring"), false, false),
    ] {
        let root = tempfile::tempdir().unwrap();
        let (directory, segment) = with_log(root.path());
        let staging = directory.begin_restore().unwrap();
        if let Some(data) = marked_for.map(|name| directory.data.join(name)) {
            fs::write(directory.wal.join(LOG_MARK), data.to_str().unwrap()).unwrap();
        }
        if is_published {
            join(&directory, 1);
        }
        directory.discard_restore().unwrap();
        assert_eq!((staging.exists(), segment.exists()), (false, stays));
        assert_eq!(directory.applicant_id().is_err(), stays);
    }
}

#[test]
fn a_removed_member_sets_aside_only_its_own_log() {
    let root = tempfile::tempdir().unwrap();
    let (mut directory, segment) = with_log(root.path());
    join(&directory, 1);
    directory.set_aside().unwrap();
    // As after a crash before the log's rename.
    let aside = directory.wal.join(REMOVED_MEMBER).join("segment");
    fs::rename(&aside, &segment).unwrap();
    directory.set_aside_log().unwrap();
    assert!(directory.applicant_id().is_ok() && aside.exists());
    // The next member's log has the same file names.
    fs::write(&segment, "later").unwrap();
    directory.set_aside_log().unwrap();
    assert_eq!(fs::read(&aside).unwrap(), b"entries");

    let (other, segment) = with_log(&root.path().join("other"));
    directory.wal.clone_from(&other.wal);
    directory.set_aside_log().unwrap();
    assert!(directory.applicant_id().is_err() && segment.exists());
    // The other member was removed too, and has a new log.
    join(&other, 2);
    other.set_aside().unwrap();
    fs::write(&segment, "new").unwrap();
    directory.set_aside_log().unwrap();
    assert!(directory.applicant_id().is_err() && segment.exists());
    join(&directory, 1);
    directory.delete_removed().unwrap();
    assert!(other.wal.join("member.removed/segment").exists());
}

#[test]
fn further_removals_keep_the_earlier_data_beside_its_own_log() {
    let root = tempfile::tempdir().unwrap();
    let (directory, segment) = with_log(root.path());
    for text in ["first", "second", "third"] {
        join(&directory, 0xa);
        fs::write(&segment, text).unwrap();
        directory.set_aside().unwrap();
    }
    directory.delete_removed().unwrap();
    let kept = directory.all_set_aside();
    assert_eq!(kept.len(), 2);
    let expected = [
        ("member.removed.a", "first"),
        ("member.removed.a.2", "second"),
    ];
    for (source, (name, text)) in kept.into_iter().zip(expected) {
        assert_eq!(source.data_directory, directory.data.join(name));
        let segment = source.wal_directory.unwrap().join("segment");
        assert_eq!(fs::read_to_string(segment).unwrap(), text);
    }
}

#[test]
fn a_restore_does_not_replace_a_member_that_has_appeared_meanwhile() {
    let root = tempfile::tempdir().unwrap();
    let (directory, _) = with_log(root.path());
    fs::create_dir(directory.begin_restore().unwrap().join("member")).unwrap();
    join(&directory, 1);
    assert!(directory.publish_restore().is_err());
    assert!(ids_in(&directory.member).unwrap().is_some());
}

#[test]
fn a_restore_does_not_replace_a_log_in_the_members_directory() {
    let root = tempfile::tempdir().unwrap();
    let (directory, _) = with_log(root.path());
    fs::create_dir(directory.begin_restore().unwrap().join("member")).unwrap();
    let segment = directory.member.join("wal/0000000000000001.wal");
    fs::create_dir_all(segment.parent().unwrap()).unwrap();
    fs::write(&segment, "entries").unwrap();
    let refusal = directory.publish_restore().unwrap_err().to_string();
    assert!(refusal.contains("holds a log"), "{refusal}");
    assert!(segment.exists());
}
