//! Key files, keyrings and sealed backups.

use std::{
    collections::HashSet,
    fs::{self, File},
    io::Write as _,
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use quoin_raft::Cipher as _;

use super::*;

fn reopen(directory: &Path, file: &KeyFile) -> Keyring {
    Keyring::open(directory, Some(file)).unwrap().unwrap()
}

#[test]
fn a_key_file_is_private_never_overwritten_and_read_as_editors_save_it() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("key");
    let first = create_key_file(&path).unwrap();
    let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(), 0o600);
    create_key_file(&path).unwrap_err();
    let text = fs::read_to_string(&path).unwrap();
    let secret = text.trim().rsplit(':').next().unwrap();
    assert!(!format!("{first:?}").contains(&format!("{:?}", first.newest().0)));

    fs::write(&path, format!("\u{feff}{} ", text.replace('\n', "\r\n"))).unwrap();
    assert_eq!(KeyFile::read(&path).unwrap().id(), first.id());
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    assert_ne!(rotate_key_file(&path).unwrap().id(), first.id());
    assert_eq!(mode(), 0o640);

    let cut = text.replace(secret, &secret[4..]);
    for (bad, reason) in [
        ("", "no key"),
        (&cut, "line 2"),
        (&text.repeat(999), "over"),
    ] {
        fs::write(&path, bad).unwrap();
        let error = KeyFile::read(&path).unwrap_err().to_string();
        assert!(
            error.contains(reason) && !error.contains(&secret[4..]),
            "{error}"
        );
    }
}

#[test]
fn every_changed_byte_and_another_context_fail_to_open() {
    let keyring = Keyring::new(&KeyFile::ephemeral());
    let sealed = keyring.seal(b"here", b"value");
    assert_eq!(keyring.open(b"here", &sealed).unwrap(), "value");
    keyring.open(b"there", &sealed).unwrap_err();
    for at in 0..sealed.len() {
        let mut changed = sealed.to_vec();
        changed[at] ^= 1;
        keyring.open(b"here", &changed).unwrap_err();
        keyring.open(b"here", &sealed[..at]).unwrap_err();
    }
}

#[test]
fn no_salt_and_counter_repeat_after_a_restart() {
    let (folder, file) = (tempfile::tempdir().unwrap(), KeyFile::ephemeral());
    Keyring::new(&file).save(folder.path(), true).unwrap();
    let mut nonces = HashSet::new();
    for _restart in 0..3 {
        let keyring = reopen(folder.path(), &file);
        for _ in 0..3 {
            assert!(nonces.insert(keyring.seal(b"entry 7", b"same").slice(4..28)));
        }
    }
}

#[test]
fn after_a_rotation_the_new_key_alone_opens_old_and_new_values() {
    let folder = tempfile::tempdir().unwrap();
    let (directory, path) = (folder.path(), folder.path().join("key"));
    let old = create_key_file(&path).unwrap();
    let keyring = Keyring::new(&old);
    keyring.save(directory, true).unwrap();
    let before = keyring.seal(b"", b"before");

    let foreign = keyring.rotate(directory, &KeyFile::ephemeral());
    assert!(matches!(foreign, Err(Error::WrongKey { .. })));
    let both = rotate_key_file(&path).unwrap();
    assert!(keyring.rotate(directory, &both).unwrap());
    assert!(!keyring.rotate(directory, &both).unwrap());
    let after = keyring.seal(b"", b"after");
    assert_ne!(before[..4], after[..4], "the data key is the same");

    let text = fs::read_to_string(&path).unwrap();
    fs::write(&path, text.lines().nth(1).unwrap()).unwrap();
    let keyring = reopen(directory, &KeyFile::read(&path).unwrap());
    assert_eq!(keyring.open(b"", &before).unwrap(), "before");
    assert_eq!(keyring.open(b"", &after).unwrap(), "after");
    let [stale, missing] = [Some(&old), None].map(|file| Keyring::open(directory, file));
    assert!(matches!(stale, Err(Error::WrongKey { key_id, .. }) if key_id == both.id()));
    assert!(matches!(missing, Err(Error::MissingKey { .. })));
}

#[test]
fn a_backup_reads_back_at_any_offset_and_shows_every_cut() {
    let (folder, key) = (tempfile::tempdir().unwrap(), KeyFile::ephemeral());
    let path = folder.path().join("backup");
    let open = |key| BackupReader::open(File::open(&path).unwrap(), &path, key);
    for length in [0, 1, 32 << 10, 40_000] {
        let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
        let mut writer = BackupWriter::new(File::create(&path).unwrap(), Some(&key)).unwrap();
        writer.write_all(&content).unwrap();
        writer.finish().unwrap();
        let reader = open(Some(&key)).unwrap();
        assert_eq!(reader.length(), length as u64);
        let mut tail = vec![0; length - length / 3];
        reader.read_exact_at(&mut tail, length as u64 / 3).unwrap();
        assert_eq!(tail, content[length / 3..]);
        reader.read_exact_at(&mut [0], length as u64).unwrap_err();
    }
    assert!(matches!(open(None), Err(Error::MissingKey { .. })));
    let sealed = fs::read(&path).unwrap();
    let chunk = (16 << 10) + 16;
    for end in [36, 36 + chunk, 36 + chunk + 16, sealed.len() - 1] {
        fs::write(&path, &sealed[..end]).unwrap();
        assert!(matches!(open(Some(&key)), Err(Error::Unreadable { .. })));
    }
    let mut swapped = sealed;
    swapped[36..36 + 2 * chunk].rotate_left(chunk);
    fs::write(&path, swapped).unwrap();
    let reader = open(Some(&key)).unwrap();
    reader.read_exact_at(&mut [0], 0).unwrap_err();
}
