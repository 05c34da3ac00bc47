//! The redb engine under a failed sync, a failed read and a damaged record of free pages.

use std::os::fd::OwnedFd;

use super::*;

#[test]
fn a_failed_background_sync_fails_the_commit() {
    let storage = redb::backends::InMemoryBackend::new();
    let mut engine = RedbEngine::new(Database::builder().create_with_backend(storage).unwrap());
    engine.commit(b"first").unwrap();
    // A pipe cannot be synced.
    let (_reader, writer) = io::pipe().unwrap();
    engine.behind = Some(WriteBehind::new(OwnedFd::from(writer).into()));
    engine.write_behind().unwrap();
    assert!(engine.commit(b"second").is_err());
    assert!(matches!(engine.commit(b"third"), Err(Error::Closed)));
}

#[test]
fn nothing_is_committed_on_a_damaged_system_tree_that_redb_has_to_read() {
    type Step = fn(&dyn Engine) -> Result<(), Error>;
    let steps: [Option<Step>; 3] = [None, Some(|it| it.commit(b"2")), Some(|it| it.reclaim())];
    for step in steps {
        let directory = tempfile::tempdir().unwrap();
        let (directory, opener) = (directory.path(), RedbOpener { cache_bytes_max: 0 });
        opener.create(directory).unwrap().commit(b"1").unwrap();
        let engine = opener.open(directory).unwrap();
        engine.commit(b"1").unwrap();
        let path = directory.join(FILE_NAME);
        let mut bytes = std::fs::read(&path).unwrap();
        // Only the allocator's bitmaps have such runs.
        for page in bytes.chunks_mut(4096).skip(1) {
            if let Some(at) = page.windows(8).position(|it| it == [0xff; 8]) {
                page[at] ^= 1;
            }
        }
        std::fs::write(&path, bytes).unwrap();
        if let Some(step) = step {
            let error = step(&*engine).unwrap_err();
            let text = quoin_base::error_chain::error_chain(&error);
            assert!(text.contains("start the member again"), "{text}");
            assert!(!error.is_damage());
        }
        drop(engine);
        // A commit would have given the tree sound checksums.
        let file = Arc::new(UncachedFile::open(&path).unwrap());
        assert!(redb_system::is_damaged(&file).unwrap());
        let engine = opener.open(directory).unwrap();
        assert_eq!(engine.meta().unwrap().unwrap(), &b"1"[..]);
        engine.commit(b"2").unwrap();
    }
}

#[test]
fn an_engine_that_was_only_read_leaves_the_commits_of_its_file_alone() {
    let directory = tempfile::tempdir().unwrap();
    let (directory, opener) = (directory.path(), RedbOpener { cache_bytes_max: 0 });
    opener.create(directory).unwrap().commit(b"1").unwrap();
    // Before the commit slots lies the flag that says whether the file is open.
    let commits = || {
        std::fs::read(directory.join(FILE_NAME))
            .unwrap()
            .split_off(64)
    };
    let before = commits();
    for _ in 0..2 {
        let engine = opener.open(directory).unwrap();
        assert_eq!(engine.meta().unwrap().unwrap(), &b"1"[..]);
    }
    assert!(commits() == before);
}

#[test]
fn a_failed_read_leaves_the_engine_open() {
    let directory = tempfile::tempdir().unwrap();
    let (directory, opener) = (directory.path(), RedbOpener { cache_bytes_max: 0 });
    let engine = opener.create(directory).unwrap();
    engine.commit(b"1").unwrap();
    let path = directory.join(FILE_NAME);
    let whole = std::fs::read(&path).unwrap();
    std::fs::write(&path, b"").unwrap();
    assert!(matches!(engine.meta(), Err(Error::Engine { .. })));
    std::fs::write(&path, whole).unwrap();
    assert_eq!(engine.meta().unwrap().unwrap(), &b"1"[..]);
    engine.commit(b"2").unwrap();
}

#[test]
fn an_earlier_io_error_is_no_damage() {
    assert!(!failed("scan")(redb::Error::PreviousIo).is_damage());
}
