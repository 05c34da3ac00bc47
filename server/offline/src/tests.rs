//! A directory is made whole or not at all, and a member can be opened on it.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use prost::Message;
use quoin_proto::quoinapipb::MovePhase;
use quoin_state::moving::MoveMark;
use quoin_store::{
    backend::{self, Applied, Backend, EngineKind, MOVE_ROW, Table, Unlogged},
    mvcc::{Store, WriteTransaction},
};

use crate::{
    Founder, NewDirectory, OfflineError, Plan, Position, Source, StateExport, dispute::contradict,
    survivor::Survivor,
};

/// A state in memory with two keys and rows of another cluster's members.
fn state() -> Backend {
    state_of(&["a", "b"], |tx| {
        tx.put_row(Table::Members, &8u64.to_be_bytes(), b"");
        tx.put_row(Table::Lease, b"lease", b"row");
    })
}

fn state_of(keys: &[&'static str], more: impl FnOnce(&mut WriteTransaction)) -> Backend {
    let config = backend::Config::new("unused", EngineKind::Memory, backend::Identity::default());
    let backend = Backend::open(config, Arc::new(Unlogged)).unwrap();
    let store = Store::open(backend.clone()).unwrap();
    let mut tx = store.write();
    for key in keys {
        tx.put(
            (*key).into(),
            b"value",
            0,
            quoin_store::mvcc::Previous::Skip,
        )
        .unwrap();
        tx.end();
    }
    more(&mut tx);
    tx.commit((9, 4));
    backend
}

fn founder(directory: &Path, engine: &str, more: &[String]) -> Founder {
    let mut flags = vec![
        format!("--data-dir={}", directory.display()),
        "--name=m0".to_owned(),
        "--initial-cluster=m0=http://127.0.0.1:1,m1=http://127.0.0.1:2".to_owned(),
        "--initial-advertise-peer-urls=http://127.0.0.1:1".to_owned(),
        format!("--backend-engine={engine}"),
    ];
    flags.extend(more.iter().cloned());
    Founder::from_flags(&flags).unwrap()
}

const POSITION: Applied = Applied { index: 3, term: 2 };

#[test]
fn a_directory_holds_the_state_at_its_new_place() {
    for engine in ["sled", "redb"] {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("deep/data");
        let wal = root.path().join("wal");
        let founder = founder(&data, engine, &[format!("--wal-dir={}", wal.display())]);
        let mut new = NewDirectory::create(founder.clone()).unwrap();
        assert!(!data.join("member").exists());
        new.write_all(state().snapshot(), &mut |_| {}).unwrap();
        let made = new.finish(POSITION).unwrap();
        assert_eq!((made.applied, made.revision), (Some(POSITION), 3));
        assert_eq!(fs::read_dir(&data).unwrap().count(), 1);
        assert!(!wal.join("PARTIAL").exists() && !data.join("member/wal").exists());

        let owner = backend::Identity {
            cluster_id: founder.cluster_id(),
            member_id: founder.member_id(),
        };
        let config = backend::Config::new(data.join("member/backend"), founder.engine, owner);
        let backend = Backend::open(config, Arc::new(Unlogged)).unwrap();
        assert_eq!(backend.recovered(), made);
        let read = backend.read();
        assert!(read.rows(Table::Members).is_empty());
        assert_eq!(read.rows(Table::Lease).len(), 1);
        assert_eq!(Store::open(backend).unwrap().keys_count(), 2);
    }
}

#[test]
fn a_log_named_where_it_would_be_anyway_is_made_with_its_member() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    let wal = data.join("member/wal");
    let founder = founder(&data, "redb", &[format!("--wal-dir={}", wal.display())]);
    let mut new = NewDirectory::create(founder).unwrap();
    new.write_all(state().snapshot(), &mut |_| {}).unwrap();
    new.finish(POSITION).unwrap();
    assert!(wal.is_dir() && !wal.join("PARTIAL").exists());
}

/// A directory with these keys, in which a log ends at [`POSITION`] without an entry.
fn made(data: PathBuf, keys: &[&'static str]) -> Source {
    made_of(data, &state_of(keys, |_| {}))
}

fn made_of(data: PathBuf, state: &Backend) -> Source {
    let mut new = NewDirectory::create(founder(&data, "redb", &[])).unwrap();
    new.write_all(state.snapshot(), &mut |_| {}).unwrap();
    new.finish(POSITION).unwrap();
    Source {
        data_directory: data,
        wal_directory: None,
        key: None,
    }
}

#[test]
fn a_log_goes_on_from_the_checkpoint_that_it_begins_behind() {
    let root = tempfile::tempdir().unwrap();
    let survivor = Survivor::open(&made(root.path().join("data"), &["a"])).unwrap();
    let goes_on_from = |term, index| survivor.goes_on_from(Position { term, index });
    assert!(goes_on_from(POSITION.term, POSITION.index));
    assert!(!goes_on_from(POSITION.term, POSITION.index - 1));
    assert!(!goes_on_from(0, 0));
}

#[test]
fn a_state_from_before_its_log_is_not_defragmented() {
    let root = tempfile::tempdir().unwrap();
    let state = state_of(&["a"], |_| {});
    let (old, data) = (root.path().join("old"), root.path().join("data"));
    made_of(old.clone(), &state);
    let mut new = NewDirectory::create(founder(&data, "redb", &[])).unwrap();
    new.write_all(state.snapshot(), &mut |_| {}).unwrap();
    let mut later = POSITION;
    later.index += 1;
    new.finish(later).unwrap();
    let source = Source::parse(data.to_str().unwrap());
    crate::defragment_directory(&source).unwrap();
    fs::remove_dir_all(data.join("member/backend")).unwrap();
    fs::rename(old.join("member/backend"), data.join("member/backend")).unwrap();
    let error = crate::defragment_directory(&source).unwrap_err();
    let text = quoin_base::error_chain::error_chain(&error);
    assert!(text.contains("the last checkpoint is missing"), "{text}");
    fs::remove_file(data.join("member/backend/CURRENT")).unwrap();
    crate::defragment_directory(&source).unwrap_err();
    assert!(fs::read_dir(data.join("member/backend")).unwrap().count() > 0);
}

#[test]
fn an_export_knows_that_the_cluster_went_on_without_its_member() {
    use quoin_base::markers::{HALTED, TOLD_REMOVED};
    let root = tempfile::tempdir().unwrap();
    let source = made(root.path().join("data"), &["a"]);
    let export = || StateExport::open(&source, root.path(), &mut |_| {}).unwrap();
    assert!(!export().is_left_behind());
    for marker in [HALTED, TOLD_REMOVED] {
        let path = source.data_directory.join("member").join(marker);
        fs::write(&path, "").unwrap();
        assert!(export().is_left_behind(), "{marker}");
        fs::remove_file(path).unwrap();
    }
}

#[test]
fn clusters_made_of_different_states_at_one_place_have_different_tokens() {
    let root = tempfile::tempdir().unwrap();
    let token = |name: &str, keys: &[&'static str]| {
        let source = made(root.path().join(name), keys);
        let plan = Plan::make(&[source], root.path(), &mut |_| {}).unwrap();
        plan.default_token().unwrap()
    };
    let right = token("m0", &["a", "b"]);
    assert_eq!(right, token("m1", &["a", "b"]));
    assert_ne!(right, token("m2", &["a", "c"]));
}

#[test]
fn a_state_that_could_not_follow_its_log_to_the_end_contradicts_no_other() {
    let root = tempfile::tempdir().unwrap();
    let source = made(root.path().join("data"), &["a"]);
    let report = |replayed_count, digest: &str| {
        let mut report = Survivor::open(&source).unwrap().report;
        report.replayed_count = replayed_count;
        report.digest = digest.to_owned();
        report
    };
    let whole = report(5, "1@0");
    assert!(contradict(&whole, &report(5, "2@0")));
    assert!(!contradict(&whole, &report(5, "1@0")));
    assert!(!contradict(&whole, &report(4, "2@0")));
}

#[test]
fn want_of_room_for_a_copy_is_no_damage_of_the_state() {
    let told = |error: OfflineError| error.of_copy(Path::new("work")).to_string();
    let full = OfflineError::io("write", "copy")(io::ErrorKind::StorageFull.into());
    assert!(told(full).contains("choose another --work-dir"));
    let damaged = OfflineError::io("read", "state")(io::ErrorKind::Other.into());
    assert_eq!(told(damaged), "cannot read state");
}

#[test]
fn what_cannot_be_looked_at_is_not_called_absent() {
    let root = tempfile::tempdir().unwrap();
    // In place of a directory without permission, which root may read all the same.
    std::os::unix::fs::symlink("member", root.path().join("member")).unwrap();
    let source = Source {
        data_directory: root.path().to_owned(),
        wal_directory: None,
        key: None,
    };
    let text = Survivor::open(&source).unwrap_err().to_string();
    assert!(text.starts_with("cannot look at"), "{text}");
}

#[test]
fn what_is_there_is_never_touched_and_half_a_directory_never_stays() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    let wal = root.path().join("wal");
    let more = [format!("--wal-dir={}", wal.display())];
    let begin = || NewDirectory::create(founder(&data, "redb", &more));

    // Nothing but a piece of the stream, and a second one at the same time.
    let mut new = begin().unwrap();
    let chunk = state().snapshot().next_chunk().unwrap().unwrap();
    new.write(&chunk[..40]).unwrap();
    assert!(begin().unwrap_err().to_string().contains("another process"));
    assert!(new.finish(POSITION).is_err());
    assert!(!data.exists() && !wal.exists());

    // What a crash leaves is removed.
    fs::create_dir(&wal).unwrap();
    fs::create_dir_all(data.join("member.partial/backend")).unwrap();
    fs::write(data.join("member.partial/identity.json"), "{").unwrap();
    let mark = wal.join("PARTIAL");
    fs::write(&mark, data.as_os_str().as_encoded_bytes()).unwrap();
    fs::write(wal.join("0000000000000001.wal"), "").unwrap();
    let mut new = begin().unwrap();
    new.write_all(state().snapshot(), &mut |_| {}).unwrap();
    new.finish(POSITION).unwrap();

    // What is complete is not, even if its mark was not taken away.
    fs::write(&mark, data.as_os_str().as_encoded_bytes()).unwrap();
    let elsewhere = NewDirectory::create(founder(&root.path().join("other"), "redb", &more));
    let text = elsewhere.unwrap_err().to_string();
    assert!(text.contains("wal-dir"), "{text}");
    fs::remove_file(&mark).unwrap();
    let text = begin().unwrap_err().to_string();
    assert!(
        text.contains("data-dir") && text.contains("not empty"),
        "{text}"
    );
    fs::remove_dir_all(&data).unwrap();
    let text = begin().unwrap_err().to_string();
    assert!(
        text.contains("wal-dir") && text.contains("not empty"),
        "{text}"
    );
}

#[test]
fn a_log_that_is_given_up_keeps_its_mark_to_the_end() {
    let root = tempfile::tempdir().unwrap();
    let (data, wal) = (root.path().join("data"), root.path().join("wal"));
    let more = [format!("--wal-dir={}", wal.display())];
    let begin = || NewDirectory::create(founder(&data, "redb", &more));
    let new = begin().unwrap();
    // Cannot be removed as a file: as if the process had been killed there.
    let rest = wal.join("rest");
    fs::create_dir(&rest).unwrap();
    drop(new);
    assert!(rest.exists() && wal.join("PARTIAL").exists());
    fs::remove_dir(&rest).unwrap();
    drop(begin().unwrap());
    assert_eq!(fs::read_dir(&wal).unwrap().count(), 0);
}

#[test]
fn the_roots_of_volumes_are_taken_and_their_lost_and_found_is_left_alone() {
    let root = tempfile::tempdir().unwrap();
    let (data, wal) = (root.path().join("data"), root.path().join("wal"));
    let found = [&data, &wal].map(|volume| volume.join("lost+found/#12"));
    for path in &found {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        // Cannot be opened, as the directory itself cannot by any user but root.
        std::os::unix::fs::symlink("nowhere", path).unwrap();
    }
    let more = [format!("--wal-dir={}", wal.display())];
    let begin = || NewDirectory::create(founder(&data, "redb", &more)).unwrap();
    drop(begin());
    let mut new = begin();
    new.write_all(state().snapshot(), &mut |_| {}).unwrap();
    new.finish(POSITION).unwrap();
    assert!(found.iter().all(|path| path.is_symlink()));
}

#[test]
fn the_directory_of_an_etcd_is_named_as_such() {
    let root = tempfile::tempdir().unwrap();
    let (etcd, new) = (root.path().join("etcd"), root.path().join("new"));
    let wal = etcd.join("member/wal");
    fs::create_dir_all(&wal).unwrap();
    fs::write(wal.join("0000000000000000-0000000000000000.wal"), "").unwrap();
    let as_log = [format!("--wal-dir={}", wal.display())];
    let errors = [
        NewDirectory::create(founder(&etcd, "redb", &[])).unwrap_err(),
        NewDirectory::create(founder(&new, "redb", &as_log)).unwrap_err(),
        Survivor::open(&Source::parse(etcd.to_str().unwrap())).unwrap_err(),
    ];
    for error in errors {
        assert!(matches!(error, OfflineError::EtcdData { .. }), "{error}");
    }
}

#[test]
fn a_log_whose_copy_was_broken_off_proves_nothing() {
    let root = tempfile::tempdir().unwrap();
    let sources = [made(root.path().join("data"), &["a"])];
    let plan = || Plan::make(&sources, root.path(), &mut |_| {}).unwrap();
    assert!(plan().verdict().is_complete());
    let path = root.path().join("data/member/wal/0000000000000001.wal");
    let mut segment = fs::read(&path).unwrap();
    let end = segment.iter().rposition(|byte| *byte != 0).unwrap();
    for reason in ["was truncated", "like an unfinished copy"] {
        fs::write(&path, &segment[..(end + 1).next_multiple_of(8) + 8]).unwrap();
        let cut = plan();
        assert!(!cut.verdict().is_complete());
        let damage = cut.reports().next().unwrap().damage.join("; ");
        assert!(damage.contains(reason), "{damage}");
        // Releases before 0.12.0 wrote no watermark.
        segment[44..4096].fill(0);
    }
}

#[test]
fn restored_directories_that_never_served_prove_nothing_together() {
    let root = tempfile::tempdir().unwrap();
    let sources = [0, 1].map(|it| {
        let data = root.path().join(format!("m{it}"));
        let url = format!("--initial-advertise-peer-urls=http://127.0.0.1:{}", it + 1);
        let flags = [format!("--name=m{it}"), url];
        let mut new = NewDirectory::create(founder(&data, "redb", &flags)).unwrap();
        new.write_all(state().snapshot(), &mut |_| {}).unwrap();
        new.finish(POSITION).unwrap();
        Source::parse(data.to_str().unwrap())
    });
    let plan = Plan::make(&sources, root.path(), &mut |_| {}).unwrap();
    assert!(!plan.verdict().is_complete());
}

#[test]
fn directories_of_different_origins_are_not_planned_together() {
    let root = tempfile::tempdir().unwrap();
    let (one, other) = (root.path().join("m0"), root.path().join("m1"));
    let as_other = [
        "--name=m1".to_owned(),
        "--initial-advertise-peer-urls=http://127.0.0.1:2".to_owned(),
    ];
    let mut new = NewDirectory::create(founder(&other, "redb", &as_other)).unwrap();
    new.name_source(Path::new("/tuesday.db"));
    new.write_all(state().snapshot(), &mut |_| {}).unwrap();
    new.finish(POSITION).unwrap();
    let sources = [made(one, &["a"]), Source::parse(other.to_str().unwrap())];
    let error = Plan::make(&sources, root.path(), &mut |_| {}).unwrap_err();
    assert!(error.to_string().contains("from /tuesday.db"), "{error}");
}

#[test]
fn flags_that_do_not_fit_together_are_refused_with_the_servers_text() {
    let refused = |flags: &[&str]| {
        let flags: Vec<String> = flags.iter().map(|&flag| flag.to_owned()).collect();
        Founder::from_flags(&flags).unwrap_err().to_string()
    };
    let text = refused(&["--name=zz", "--initial-cluster=m0=http://127.0.0.1:1"]);
    assert!(text.contains("couldn't find local name \"zz\""), "{text}");
    let text = refused(&["--backend-engine=memory"]);
    assert!(text.contains("keeps nothing"), "{text}");
    let text = refused(&["--data-dir=new", "--wal-dir=new/member/log"]);
    assert!(text.contains("outside of it"), "{text}");
    let text = refused(&["--initial-cluster=m0=127.0.0.1"]);
    assert!(text.contains("scheme"), "{text}");
}

#[test]
fn the_default_initial_cluster_follows_the_name() {
    let flags = [
        "--name=a",
        "--initial-cluster=default=http://localhost:2380",
    ];
    let config = quoin_base::config::load(&flags.map(str::to_owned), &[])
        .unwrap()
        .config;
    assert_eq!(config.initial_cluster_text(), "a=http://localhost:2380");
    let flags = [flags[0], flags[1], "--data-dir=d"].map(str::to_owned);
    let restore = Founder::from_flags(&flags).unwrap_err();
    assert!(restore.to_string().contains("couldn't find local name"));
}

#[test]
fn a_partial_copy_is_refused_and_a_recovered_follower_keeps_its_phase() {
    for phase in [MovePhase::Seeding, MovePhase::Following] {
        let root = tempfile::tempdir().unwrap();
        let mark = MoveMark {
            phase: phase.into(),
            ..MoveMark::default()
        }
        .encode_to_vec();
        let state = state_of(&["a"], |tx| tx.put_row(Table::Meta, MOVE_ROW, &mark));
        let source = made_of(root.path().join("old"), &state);
        let exported = StateExport::open(&source, root.path(), &mut |_| {});
        let plan = Plan::make(&[source], root.path(), &mut |_| {}).unwrap();
        assert_eq!(plan.verdict().is_complete(), phase == MovePhase::Following);
        let (new, token) = (
            root.path().join("new"),
            "--initial-cluster-token=new".into(),
        );
        let recovered = plan.apply(founder(&new, "redb", &[token]), true, &mut |_| {});
        if phase == MovePhase::Seeding {
            assert!(matches!(exported, Err(OfflineError::Seeding { .. })));
            assert!(matches!(recovered, Err(OfflineError::Seeding { .. })));
            continue;
        }
        let mut file = Vec::new();
        exported.unwrap().write(&mut file).unwrap();
        assert!(!file.windows(MOVE_ROW.len()).any(|part| part == MOVE_ROW));
        recovered.unwrap();
        let new = Source::parse(new.to_str().unwrap());
        let plan = Plan::make(&[new], root.path(), &mut |_| {}).unwrap();
        let (_, state) = plan.into_state().unwrap();
        assert_eq!(
            state.backend.read().row(Table::Meta, MOVE_ROW),
            Some(mark.into())
        );
    }
}

#[test]
fn data_without_ancestry_or_of_another_cluster_is_never_redundant() {
    use crate::redundancy::{Contents, KeepReason};
    let (root, backend) = (tempfile::tempdir().unwrap(), state_of(&["a"], |_| {}));
    let source = made_of(root.path().join("data"), &backend);
    let contents = Contents::read(&source, root.path(), &mut |_| {}).unwrap();
    let (live, id) = (Store::open(backend).unwrap(), contents.cluster_id);
    let reasons = [id, !id].map(|it| contents.check_redundant(it, &live.read()).unwrap_err());
    assert_eq!(reasons, [KeepReason::Unknown, KeepReason::OtherCluster(id)]);
}

#[test]
fn only_a_working_copy_with_a_free_lock_is_removed() {
    let root = tempfile::tempdir().unwrap();
    let used = crate::scratch::Scratch::create(root.path()).unwrap();
    let files = ["quoin-scratch-a/LOCK", "quoin-scratch-b/file", "other/LOCK"];
    let files = files.map(|it| root.path().join(it));
    for file in &files {
        fs::create_dir(file.parent().unwrap()).unwrap();
        fs::write(file, "").unwrap();
    }
    crate::scratch::Scratch::create(root.path()).unwrap();
    assert_eq!(files.map(|it| it.exists()), [false, true, true]);
    assert!(used.path_of("LOCK").exists());
}

#[test]
fn a_working_copy_in_the_data_directory_bars_no_restore() {
    let data = tempfile::tempdir().unwrap();
    let used = crate::scratch::Scratch::create(data.path()).unwrap();
    crate::place::MemberPlace::claim(data.path()).unwrap();
    assert!(used.path_of("LOCK").exists());
}

#[test]
fn a_log_directory_that_was_given_up_bars_no_restore() {
    let data = tempfile::tempdir().unwrap();
    crate::place::LogPlace::claim(&data.path().join("wal"), data.path()).unwrap();
    crate::place::MemberPlace::claim(data.path()).unwrap();
}
