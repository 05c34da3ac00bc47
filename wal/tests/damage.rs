//! Damaged bytes: in the middle they are reported with file and offset, in a
//! frame that may be unsynced they are cut, and arbitrary bytes never panic.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a failing test is the error path"
)]

mod harness;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use proptest::prelude::{ProptestConfig, any, prop_assert, proptest};
use quoin_wal::storage::{FaultyStorage, FileStorage};
use quoin_wal::{Error, Log, Position, Recovery};

use harness::{append, small_config};

type Files = Vec<(PathBuf, Vec<u8>)>;

const HEADER_BYTES: usize = 4096;

/// As [`closed_log`], but after a crash in the last frame's sync.
fn written_log() -> (Files, Files) {
    let (before, mut after) = closed_log();
    for (path, new) in &mut after {
        if let Some((_, old)) = before.iter().find(|it| it.0 == *path && is_segment(path)) {
            new[..HEADER_BYTES].copy_from_slice(&old[..HEADER_BYTES]);
        }
    }
    (before, after)
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "wal")
}

/// A log of several segments: its files before and after the last frame.
fn closed_log() -> (Files, Files) {
    let storage = FaultyStorage::new(0);
    let (log, _) = Log::open(Arc::new(storage.clone()), small_config("/log".as_ref())).unwrap();
    for start in (1..500).step_by(20) {
        append(&log, start..start + 20, 1);
    }
    let before = storage.files();
    append(&log, 501..503, 1);
    log.close().unwrap();
    (before, storage.files())
}

fn open(files: &[(PathBuf, Vec<u8>)]) -> Result<Recovery, Error> {
    let storage = FaultyStorage::new(0);
    for (path, content) in files {
        storage.overwrite(path, content);
    }
    let (log, recovery) = Log::open(Arc::new(storage), small_config("/log".as_ref()))?;
    if let (Some(first), Some(last)) = (recovery.first_index, recovery.last) {
        log.read(first..last.index + 1, usize::MAX)?;
    }
    log.close()?;
    Ok(recovery)
}

/// File and offset at which the last frame starts.
fn last_frame(before: &Files, after: &Files) -> (PathBuf, usize) {
    for ((path, old), (_, new)) in before.iter().zip(after) {
        if let Some(offset) = old.iter().zip(new).position(|(old, new)| old != new) {
            return (path.clone(), offset);
        }
    }
    panic!("the last append changed nothing");
}

/// etcd issue 14140: a flipped bit in the log made a member panic, or start from
/// something else than was written.
#[test]
fn a_flipped_bit_is_reported_where_it_is_or_cut_with_the_last_frame() {
    let (before, files) = written_log();
    let (tail, tail_offset) = last_frame(&before, &files);
    let whole = open(&files).unwrap();
    let cut = open(&before).unwrap();
    assert!(files.len() > 3, "more than one segment is wanted");
    let (mut corrupt_count, mut cut_count) = (0, 0);
    for file in 0..files.len() {
        let (path, content) = &files[file];
        for position in (0..content.len()).step_by(37) {
            let mut damaged = files.clone();
            damaged[file].1[position] ^= 1 << (position % 8);
            match open(&damaged) {
                Ok(recovery) if recovery == whole => {
                    let is_unused = (44..HEADER_BYTES).contains(&position)
                        || content[position..].iter().all(|byte| *byte == 0)
                        || path > &tail;
                    assert!(
                        is_unused,
                        "{} at {position} was not noticed",
                        path.display()
                    );
                }
                Ok(recovery) => {
                    assert_eq!((path, recovery.last), (&tail, cut.last));
                    assert!(position >= tail_offset);
                    cut_count += 1;
                }
                Err(Error::Corruption {
                    path: reported,
                    offset,
                    ..
                }) => {
                    assert_eq!(&reported, path);
                    assert!(offset <= position as u64);
                    corrupt_count += 1;
                }
                Err(error) => panic!("{error}"),
            }
        }
    }
    assert!(
        corrupt_count > 500 && cut_count > 1,
        "{corrupt_count} corrupt, {cut_count} cut"
    );
}

#[test]
fn a_torn_tail_is_reported_and_cut() {
    let (before, mut files) = written_log();
    let (tail, offset) = last_frame(&before, &files);
    let content = &mut files.iter_mut().find(|(path, _)| *path == tail).unwrap().1;
    content[offset + 64..offset + 72].fill(0);
    let torn = open(&files).unwrap().torn_tail.unwrap();
    assert_eq!((torn.path, torn.offset), (tail, offset as u64));
}

fn assert_whole_or_refused(files: &Files, what: &str) {
    match open(files) {
        Ok(recovery) => assert_eq!(recovery.last.unwrap().index, 502, "{what}"),
        Err(error) => assert!(matches!(error, Error::Corruption { .. }), "{error}"),
    }
}

#[test]
fn a_missing_segment_is_corruption() {
    let (before, files) = written_log();
    let (tail, _) = last_frame(&before, &files);
    for (missing, _) in files.iter().filter(|it| is_segment(&it.0) && it.0 <= tail) {
        for with_later in [false, missing != &files[0].0] {
            let mut left = files.clone();
            left.retain(|(path, _)| path < missing || path > missing && !with_later);
            let error = open(&left).unwrap_err();
            assert!(matches!(error, Error::Corruption { .. }), "{error}");
        }
    }
}

/// Frames begin at multiples of 8, so the cuts include those between two frames.
#[test]
fn a_truncated_file_never_opens_without_its_entries() {
    let (before, files) = written_log();
    let (tail, _) = last_frame(&before, &files);
    for (file, (path, content)) in files.iter().enumerate() {
        for length in (0..content.len()).step_by(if *path == tail { 8 } else { 97 }) {
            let mut damaged = files.clone();
            damaged[file].1.truncate(length);
            assert_whole_or_refused(&damaged, &format!("{path:?} at {length}"));
        }
    }
}

#[test]
fn a_closed_log_never_opens_with_a_zeroed_end() {
    let (_, files) = closed_log();
    for (file, (path, content)) in files.iter().enumerate() {
        for offset in (512..content.len()).step_by(72) {
            let mut damaged = files.clone();
            damaged[file].1[offset..].fill(0);
            assert_whole_or_refused(&damaged, &format!("{path:?} at {offset}"));
        }
    }
}

#[test]
fn the_watermark_of_an_idle_log_reaches_its_last_frame() {
    let storage = FaultyStorage::new(0);
    let (log, _) = Log::open(Arc::new(storage.clone()), small_config("/log".as_ref())).unwrap();
    append(&log, 1..2, 1);
    let before = storage.files().remove(0).1;
    append(&log, 2..3, 1);
    let is_noticed = (0..600).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(100));
        let mut files = storage.files();
        files[0].1[HEADER_BYTES..].copy_from_slice(&before[HEADER_BYTES..]);
        open(&files).is_err_and(|it| it.to_string().contains("a frame that was synced"))
    });
    assert!(is_noticed);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_bytes_never_panic(
        bytes in proptest::collection::vec(any::<u8>(), 0..9000),
        keeps_header in any::<bool>(),
    ) {
        let (path, content) = golden_like();
        let mut damaged = if keeps_header { content[..HEADER_BYTES].to_vec() } else { Vec::new() };
        damaged.extend_from_slice(&bytes);
        let _outcome = open(&[(path, damaged)]);
    }

    #[test]
    fn rearranged_bytes_never_panic(
        moves in proptest::collection::vec((any::<u16>(), any::<u16>(), any::<u16>()), 1..8),
    ) {
        let (path, mut content) = golden_like();
        for (from, to, length) in moves {
            let from = from as usize % content.len();
            let to = to as usize % content.len();
            let length = (length as usize % 600).min(content.len() - from.max(to));
            content.copy_within(from..from + length, to);
        }
        if let Err(error) = open(&[(path, content)]) {
            let is_corruption = matches!(error, Error::Corruption { .. });
            prop_assert!(is_corruption, "{error}");
        }
    }
}

/// The first segment of a log, full of small frames.
fn golden_like() -> (PathBuf, Vec<u8>) {
    static CONTENT: std::sync::OnceLock<Vec<u8>> = std::sync::OnceLock::new();
    let path = Path::new("/log/0000000000000001.wal").to_path_buf();
    let content = CONTENT.get_or_init(|| {
        let storage = FaultyStorage::new(0);
        let opened = Log::open(Arc::new(storage.clone()), small_config("/log".as_ref()));
        let (log, _) = opened.unwrap();
        for index in 1..30 {
            append(&log, index..index + 1, 1);
        }
        log.close().unwrap();
        storage
            .files()
            .into_iter()
            .find(|(found, _)| *found == path)
            .unwrap()
            .1
    });
    (path, content.clone())
}

#[test]
fn an_open_log_notices_a_cut_segment_whether_it_grows_before_or_afterwards() {
    for is_cut_first in [false, true] {
        let (storage, config) = (FaultyStorage::new(0), small_config("/log".as_ref()));
        let prepared_bytes = config.first_segment_bytes;
        let (log, _) = Log::open(Arc::new(storage.clone()), config).unwrap();
        let paths = storage.files().into_iter().map(|it| it.0);
        let first = paths.filter(|it| is_segment(it)).min().unwrap();
        let grow = || {
            let (waiter, mut large) = (harness::Waiter::new(), harness::entry(1, 1));
            large.payload = vec![1; 20 << 10].into();
            log.append(&[large], waiter.completion());
            waiter.wait()
        };
        let noticed = if is_cut_first {
            storage.set_length(&first, prepared_bytes - 1).unwrap();
            grow()
        } else {
            grow().unwrap();
            log.check_files().unwrap();
            storage.set_length(&first, prepared_bytes + 1).unwrap();
            log.check_files()
        };
        assert!(matches!(noticed, Err(Error::Emptied { path }) if path == first));
    }
}

#[test]
fn an_open_log_notices_an_older_copy_of_its_segment_although_it_appends_to_that() {
    for appended_count in [0, 1] {
        let directory = tempfile::tempdir().unwrap();
        let (log, _) = Log::open(Arc::new(FileStorage), small_config(directory.path())).unwrap();
        append(&log, 1..3, 1);
        let files = std::fs::read_dir(&directory).unwrap();
        let paths = files.map(|it| it.unwrap().path());
        let first = paths.filter(|it| is_segment(it)).min().unwrap();
        let older = std::fs::read(&first).unwrap();
        append(&log, 3..5, 1);
        log.check_files().unwrap();
        std::fs::write(&first, older).unwrap();
        (0..appended_count).for_each(|_| append(&log, 5..7, 1));
        assert!(matches!(log.check_files(), Err(Error::Emptied { path }) if path == first));
    }
}

#[test]
fn an_open_log_sets_segments_aside_that_were_copied_in() {
    let directory = tempfile::tempdir().unwrap();
    let open = || Log::open(Arc::new(FileStorage), small_config(directory.path()));
    let (log, _) = open().unwrap();
    let first = directory.path().join("0000000000000001.wal");
    append(&log, 1..3, 1);
    let older = std::fs::read(&first).unwrap();
    // Segments are recycled in order, so the first is done with once the second is gone.
    let second = first.with_file_name("0000000000000002.wal");
    let mut next = 3;
    while first.exists() || second.exists() {
        assert!(next < 100_000, "the segments are never purged");
        append(&log, next..next + 10, 1);
        next += 10;
        log.purge_to(Position {
            index: next - 2,
            term: 1,
        });
        log.check_files().unwrap();
    }
    std::fs::write(&first, &older).unwrap();
    log.check_files().unwrap();
    assert_eq!(std::fs::read(first.with_extension("stale")).unwrap(), older);
    // A log that was begun anew has lower numbers than its earlier copies.
    std::fs::write(first.with_file_name("00000000000fffff.wal"), &older).unwrap();
    log.check_files().unwrap();
    log.close().unwrap();
    let (log, _) = open().unwrap();
    assert_eq!(log.read(next - 1..next, usize::MAX).unwrap().len(), 1);
    let stale = std::fs::read_dir(&directory).unwrap();
    let stale =
        stale.filter(|it| it.as_ref().unwrap().path().extension() == Some("stale".as_ref()));
    assert_eq!(stale.count(), 2);
}

#[test]
fn a_spare_that_was_deleted_is_replaced_by_a_new_file() {
    let directory = tempfile::tempdir().unwrap();
    let (log, _) = Log::open(Arc::new(FileStorage), small_config(directory.path())).unwrap();
    let (mut next, mut deleted_count) = (1, 0);
    while deleted_count < 10 {
        assert!(next < 300_000, "the segments are never recycled");
        append(&log, next..next + 100, 1);
        next += 100;
        log.purge_to(Position {
            index: next - 20,
            term: 1,
        });
        for path in std::fs::read_dir(&directory).unwrap() {
            let path = path.unwrap().path();
            let is_spare = path.extension() == Some("spare".as_ref());
            deleted_count += usize::from(is_spare && std::fs::remove_file(path).is_ok());
        }
    }
    log.close().unwrap();
}

#[test]
fn a_spare_of_another_log_does_not_become_the_segment_of_its_number() {
    let [other, own] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let open = |it: &tempfile::TempDir| Log::open(Arc::new(FileStorage), small_config(it.path()));
    let (log, _) = open(&other).unwrap();
    let mut next = 1;
    while !other.path().join("0000000000000005.wal").exists() {
        append(&log, next..next + 10, 1);
        next += 10;
    }
    log.close().unwrap();
    open(&own).unwrap().0.close().unwrap();
    let spare = |number: u64| own.path().join(format!("{number:016x}.spare"));
    // The one that the log prepares next.
    let number = (2..4).find(|it| !spare(*it).with_extension("wal").exists());
    let number = number.unwrap();
    let segment = other.path().join(format!("{number:016x}.wal"));
    std::fs::copy(segment, spare(number)).unwrap();
    let (log, _) = open(&own).unwrap();
    let mut next = 1;
    while !spare(number).with_extension("wal").exists() {
        append(&log, next..next + 1, 2);
        next += 1;
    }
    log.close().unwrap();
    let (_, recovery) = open(&own).unwrap();
    assert_eq!(recovery.last.map_or(0, |it| it.index), next - 1);
}

#[test]
fn a_spare_that_is_a_link_to_a_live_segment_is_not_written() {
    let directory = tempfile::tempdir().unwrap();
    let open = || Log::open(Arc::new(FileStorage), small_config(directory.path()));
    let segment = |number: u64| directory.path().join(format!("{number:016x}.wal"));
    let (log, _) = open().unwrap();
    append(&log, 1..11, 1);
    log.close().unwrap();
    std::fs::hard_link(segment(1), segment(0).with_extension("spare")).unwrap();
    let (log, _) = open().unwrap();
    let mut next = 11;
    while !segment(4).exists() {
        append(&log, next..next + 10, 1);
        next += 10;
    }
    log.close().unwrap();
    let (_, recovery) = open().unwrap();
    assert_eq!(recovery.last.map(|it| it.index), Some(next - 1));
}
