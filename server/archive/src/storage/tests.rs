//! The contract for memory and directories, and what only a directory promises.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime};

use super::directory::{Directory, TEMPORARY_PREFIX};
use super::{Memory, Storage, contract};

#[test]
fn memory_keeps_the_contract() {
    contract::check(&Memory::default(), 5, 100).unwrap();
}

#[test]
fn a_directory_keeps_the_contract_in_private_files() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().join("new/archive");
    contract::check(&Directory::new(root.clone()), 5, (2 << 20) + 1).unwrap();
    let modes =
        ["..", ".", "a", "a/object"].map(|name| root.join(name).metadata().unwrap().mode() & 0o777);
    assert_eq!(modes, [0o700, 0o700, 0o700, 0o600]);
    assert_eq!(root.read_dir().unwrap().count(), 3, "a temporary is left");
}

#[test]
fn a_listing_goes_on_over_several_steps() {
    let folder = tempfile::tempdir().unwrap();
    for name in 0..600 {
        fs::create_dir(folder.path().join(name.to_string())).unwrap();
    }
    let storage = Directory::new(folder.path().into());
    assert_eq!(storage.folders().unwrap().len(), 600);
}

#[test]
fn an_upload_removes_only_old_temporaries() {
    let folder = tempfile::tempdir().unwrap();
    let files = [
        (TEMPORARY_PREFIX, 7200),
        (TEMPORARY_PREFIX, 60),
        ("other", 7200),
    ];
    let paths = files.map(|(prefix, age)| {
        let path = folder.path().join(format!("{prefix}{age}"));
        let modified = SystemTime::now() - Duration::from_secs(age);
        File::create(&path).unwrap().set_modified(modified).unwrap();
        path
    });
    Directory::new(folder.path().into()).create("a/b").unwrap();
    assert_eq!(paths.map(|path| path.exists()), [false, true, true]);
}

#[test]
fn a_file_in_place_of_a_folder_is_a_failure_and_not_an_empty_archive() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("a"), "").unwrap();
    assert!(Directory::new(folder.path().join("a")).folders().is_err());
    let storage = Directory::new(folder.path().into());
    assert!(storage.exists("a/b").is_err());
    assert!(storage.create("a/b").unwrap().finish().is_err());
    assert_eq!(folder.path().read_dir().unwrap().count(), 1);
}

#[test]
fn an_object_belongs_to_the_owner_of_its_folder_also_if_root_writes_it() {
    let folder = tempfile::tempdir().unwrap();
    // Only root can give the folder away. For other users, both owners are their own.
    let _ = std::os::unix::fs::chown(folder.path(), Some(4321), Some(4321));
    let storage = Directory::new(folder.path().to_owned());
    let owner = |name| folder.path().join(name).metadata().unwrap().uid();
    for _new_and_replaced in 0..2 {
        storage.create("owner.json").unwrap().finish().unwrap();
        assert_eq!(owner("owner.json"), owner("."));
    }
}
