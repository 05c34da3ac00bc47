//! Adoption and import of directories that etcd 3.7.3 and etcdutl made
//! (tests/testdata/etcd_file).

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
};

use quoin_base::config::{self, ServerConfig};
use quoin_store::{
    bbolt::{Database, ReadError},
    etcd_file::EtcdWal,
};
use rustix::fs::{FlockOperation, flock};
use tempfile::TempDir;

use super::*;
use crate::{
    adopt::{STEPS, adopt},
    identity::Ids,
};

const SEGMENT: &str = "member/wal/0000000000000000-0000000000000000.wal";
const ADOPT: &str = "--adopt-etcd-data";

fn recorded(name: &str) -> PathBuf {
    let testdata = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/testdata/etcd_file");
    testdata.join(name)
}

fn copy_of(name: &str) -> TempDir {
    let data = TempDir::new().unwrap();
    for (file, bytes) in files(&recorded(name)) {
        let path = data.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    data
}

/// All files below `root` by relative path.
fn files(root: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let (mut found, mut directories) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(directory) = directories.pop() {
        for path in fs::read_dir(directory)
            .unwrap()
            .map(|it| it.unwrap().path())
        {
            if path.is_dir() {
                directories.push(path);
            } else {
                let name = path.strip_prefix(root).unwrap().to_owned();
                found.insert(name, fs::read(path).unwrap());
            }
        }
    }
    found
}

fn config(data: &Path, flags: &[&str]) -> ServerConfig {
    let mut all = vec![format!("--data-dir={}", data.display())];
    all.extend(flags.iter().map(|flag| (*flag).to_owned()));
    config::load(&all, &[]).unwrap().config
}

fn founder(data: &Path) -> Founder {
    Founder::from_flags(&[format!("--data-dir={}", data.display())]).unwrap()
}

/// Exports a member's directory to `work/exported.db`; returns its revision.
fn export(data: &Path, wal: Option<&Path>, work: &Path) -> i64 {
    let source = Source {
        data_directory: data.to_owned(),
        wal_directory: wal.map(Path::to_owned),
        key: None,
    };
    let state = StateExport::open(&source, work, &mut |_| {}).unwrap();
    assert!(state.is_whole, "{:?}", state.damage);
    let mut out = File::create(work.join("exported.db")).unwrap();
    state.write(&mut out).unwrap();
    state.revision
}

fn revision(data: &Path) -> i64 {
    export(data, None, TempDir::new().unwrap().path())
}

/// The rows of a snapshot that are not about its cluster.
fn rows(snapshot: &Path) -> Vec<String> {
    let length = fs::metadata(snapshot).unwrap().len() - 32;
    let database = Database::open(File::open(snapshot).unwrap(), length).unwrap();
    let mut rows = Vec::new();
    for bucket in database.buckets().unwrap() {
        let name = String::from_utf8_lossy(bucket.name()).into_owned();
        let mut note = |key: &[u8], value: &[u8]| {
            let is_data = name.starts_with("auth") || ["key", "lease", "alarm"].contains(&&*name);
            if is_data || key == b"scheduledCompactRev" {
                rows.push(format!(
                    "{name} {} {}",
                    key.escape_ascii(),
                    value.escape_ascii()
                ));
            }
            Ok::<(), ReadError>(())
        };
        database.for_each(&bucket, &mut note).unwrap();
    }
    rows
}

fn plan(sources: &[&Path]) -> Result<EtcdPlan, EtcdError> {
    let sources: Vec<_> = sources.iter().map(|path| (path.into(), None)).collect();
    EtcdPlan::examine(&sources, HashCheck::IfPresent, None)
}

fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_replay_of_every_kind_of_request_stores_the_bytes_that_etcd_stored() {
    let (data, work) = (copy_of("moved/busy"), TempDir::new().unwrap());
    adopt_etcd_data(&config(data.path(), &[ADOPT])).unwrap();
    export(data.path(), None, work.path());
    let expected = rows(&recorded("moved/busy.db"));
    assert!(expected.len() > 15, "{expected:?}");
    assert_eq!(rows(&work.path().join("exported.db")), expected);
    let kept = files(&data.path().join("member.etcd"));
    assert!(kept == files(&recorded("moved/busy/member")));
    let stale = plan(&[&data.path().join("member.etcd")]).unwrap().proof();
    assert!(stale.unwrap_err().contains("lacks every later write"));
}

#[test]
fn an_adoption_that_is_cut_off_after_any_step_ends_whole_and_never_lets_etcd_start_stale() {
    for (done, has_wal_dir) in (0..=STEPS.len()).flat_map(|done| [(done, false), (done, true)]) {
        let (data, other) = (copy_of("killed"), TempDir::new().unwrap());
        let (data, wal) = (data.path(), other.path().join("wal"));
        let flag = format!("--wal-dir={}", wal.display());
        let mut flags = vec![ADOPT];
        if has_wal_dir {
            fs::rename(data.join("member/wal"), &wal).unwrap();
            flags.push(&flag);
        }
        adopt(&config(data, &flags), &STEPS[..done]).unwrap();
        let is_etcds = data.join("member/snap/db").exists();
        assert!(is_etcds || data.join("proxy").exists(), "{done}");
        // Once etcd's files have moved, the rest needs no flag.
        adopt_etcd_data(&config(data, &flags[usize::from(!is_etcds)..])).unwrap();
        let log = has_wal_dir.then_some(wal.as_path());
        assert_eq!(export(data, log, other.path()), 9, "{done}");
        let names = fs::read_dir(data)
            .unwrap()
            .map(|it| it.unwrap().file_name());
        let mut names: Vec<_> = names.collect();
        names.sort();
        assert_eq!(names, ["member", "member.etcd", "proxy"], "{done}");
        let kept = files(&data.join("member.etcd")).into_values();
        assert!(kept.eq(files(&recorded("killed")).into_values()), "{done}");
        assert_eq!(EtcdWal::list(&wal).unwrap().first_segment(), None);
    }
}

#[test]
fn what_an_interrupted_adoption_built_is_discarded_because_etcd_may_have_run_since() {
    let data = copy_of("moved/restored");
    let data = data.path();
    adopt(&config(data, &[]), &STEPS[..2]).unwrap();
    let replace = |name| {
        fs::remove_dir_all(data.join("member")).unwrap();
        fs::rename(copy_of(name).path().join("member"), data.join("member")).unwrap();
    };
    replace("moved/busy");
    adopt_etcd_data(&config(data, &[ADOPT])).unwrap();
    assert!(revision(data) > 9);
    // A later restore into the same directory keeps the files of both.
    replace("moved/restored");
    adopt_etcd_data(&config(data, &[])).unwrap();
    assert_eq!(revision(data), 9);
    assert!(data.join("member.etcd.2/snap/db").exists());
}

#[test]
fn a_directory_that_cannot_be_adopted_whole_is_left_as_it_is() {
    let refusal = |data: &TempDir, flags: &[&str]| {
        let before = files(data.path());
        let result = adopt_etcd_data(&config(data.path(), flags));
        assert!(files(data.path()) == before);
        result.map_or_else(|error| error.to_string(), |()| "left alone".to_owned())
    };
    for name in ["killed", "stopped", "moved/m1"] {
        assert_eq!(refusal(&copy_of(name), &[]), "left alone");
    }
    assert!(refusal(&copy_of("moved/m1"), &[ADOPT]).contains("has other members"));

    let data = copy_of("killed");
    let running = File::open(data.path().join("member/snap/db")).unwrap();
    flock(&running, FlockOperation::LockExclusive).unwrap();
    assert!(refusal(&data, &[ADOPT]).contains("in use by another process"));
    flock(&running, FlockOperation::Unlock).unwrap();
    assert!(refusal(&data, &[ADOPT, "--backend-engine=memory"]).contains("nothing on disk"));
    let segment = data.path().join(SEGMENT);
    flip(&segment, 1400);
    assert!(refusal(&data, &[ADOPT]).contains("cannot be read to its end"));
    fs::copy(recorded("moved/busy").join(SEGMENT), &segment).unwrap();
    assert!(refusal(&data, &[ADOPT]).contains("check --wal-dir"));
    let foreign = plan(&[data.path()]).map(|it| it.report());
    let foreign = foreign.unwrap_err().to_string();
    assert!(foreign.contains("no member in common"), "{foreign}");
    fs::remove_file(&segment).unwrap();
    assert!(refusal(&data, &[ADOPT]).contains("log was not found"));
}

#[test]
fn a_restored_database_does_not_take_another_clusters_log() {
    for other in ["killed", "moved/m1", "moved/busy"] {
        let data = copy_of("moved/restored");
        fs::copy(recorded(other).join(SEGMENT), data.path().join(SEGMENT)).unwrap();
        let refusal = plan(&[data.path()]).map(|it| it.report()).unwrap_err();
        assert!(refusal.to_string().contains("no member in common"));
    }
}

#[test]
fn members_that_etcdutl_restored_get_its_ids_and_the_origin_of_our_own_restore() {
    let cluster = [1, 2, 3].map(|it| format!("m{it}=http://127.0.0.1:2481{it}"));
    for number in [1, 2] {
        let (theirs, ours) = (copy_of(&format!("moved/restored{number}")), TempDir::new());
        adopt_etcd_data(&config(theirs.path(), &[])).unwrap();
        let ours = ours.unwrap();
        let flags = [
            format!("--data-dir={}", ours.path().display()),
            format!("--name=m{number}"),
            format!("--initial-advertise-peer-urls=http://127.0.0.1:2481{number}"),
            format!("--initial-cluster={}", cluster.join(",")),
            "--initial-cluster-token=restored".to_owned(),
        ];
        let source = EtcdSource::open(&recorded("small.db"), HashCheck::Required).unwrap();
        let founder = Founder::from_flags(&flags).unwrap();
        source.make(founder, Changes::default()).unwrap();
        let identity = |data: &TempDir| {
            let member = data.path().join("member");
            let origin = Ids::read_origin(&member).unwrap().fingerprint;
            (Ids::read(&member).unwrap().unwrap(), origin)
        };
        assert_eq!(identity(&theirs), identity(&ours));
    }
}

#[test]
fn the_freshest_directory_is_taken_and_proven_only_by_logs_that_meet_every_quorum() {
    let [m1, m2, m3] = ["m1", "m2", "m3"].map(|name| recorded("moved").join(name));
    let imported = |sources: &[&Path]| {
        let (plan, data) = (plan(sources).unwrap(), TempDir::new().unwrap());
        let is_proven = plan.proof().is_ok();
        let import = plan.make(&founder(data.path()), Changes::default(), false);
        let origin = Ids::read_origin(&data.path().join("member")).unwrap();
        (is_proven, import.unwrap().revision, origin.fingerprint)
    };
    let all = imported(&[&m3, &m1, &m2]);
    assert_eq!((all.0, all.1), (true, 6));
    assert_eq!(imported(&[&m2, &m3]), all);
    let behind = imported(&[&m3, &m3]);
    assert_eq!((behind.0, behind.1), (false, 4));
    let gap = plan(&[&m1]).unwrap().proof().unwrap_err();
    assert!(
        gap.contains("1 of 3 voters") && gap.contains("m3 ("),
        "{gap}"
    );

    // Neither a damaged log nor a damaged database is evidence.
    let damaged = copy_of("moved/m2");
    flip(&damaged.path().join(SEGMENT), 900);
    assert!(plan(&[&m3, damaged.path()]).unwrap().proof().is_err());
    fs::write(damaged.path().join("member/snap/db"), [7; 8192]).unwrap();
    let rest = plan(&[damaged.path(), &m1, &m3]).unwrap();
    assert!(rest.proof().is_ok() && rest.report()[2].contains("not usable"));
    for foreign in ["killed", "small.db"] {
        let error = plan(&[&m1, &recorded(foreign)]).unwrap_err().to_string();
        assert!(error.contains("another cluster"), "{error}");
    }
}

#[test]
fn options_of_an_import_apply_after_the_replay() {
    let data = TempDir::new().unwrap();
    let saved = EtcdSource::open(&recorded("moved/busy.db"), HashCheck::Required).unwrap();
    let changes = Changes {
        skipped_revisions: 1000,
        is_compacted: true,
    };
    let plan = plan(&[&recorded("moved/busy")]).unwrap();
    assert!(plan.proof().is_ok());
    // The put that etcd refused for its user must stay refused.
    plan.make(&founder(data.path()), changes, true).unwrap();
    assert_eq!(revision(data.path()), saved.import().revision + 1000);
}

#[test]
fn an_adoption_is_finished_only_if_it_moved_etcds_files_itself() {
    let data = copy_of("killed");
    let data = data.path();
    adopt(&config(data, &[ADOPT]), &STEPS[..1]).unwrap();
    fs::rename(data.join("member"), data.join("member.etcd")).unwrap();
    let error = adopt_etcd_data(&config(data, &[])).unwrap_err();
    assert!(error.to_string().contains("may be out of date"), "{error}");

    fs::rename(data.join("member.etcd"), data.join("member")).unwrap();
    adopt(&config(data, &[ADOPT]), &STEPS[..3]).unwrap();
    fs::create_dir(data.join("member")).unwrap();
    adopt_etcd_data(&config(data, &[])).unwrap();
    assert_eq!(revision(data), 9);
}

#[test]
fn links_that_an_adoption_would_break_are_refused() {
    let data = copy_of("killed");
    let data = data.path();
    std::os::unix::fs::symlink("member/wal", data.join("alias")).unwrap();
    let flag = format!("--wal-dir={}", data.join("alias").display());
    let error = adopt_etcd_data(&config(data, &[ADOPT, &flag])).unwrap_err();
    assert!(error.to_string().contains("leads into"), "{error}");
    fs::rename(data.join("member"), data.join("real")).unwrap();
    std::os::unix::fs::symlink("real", data.join("member")).unwrap();
    let error = adopt_etcd_data(&config(data, &[ADOPT])).unwrap_err();
    assert!(error.to_string().contains("symbolic link"), "{error}");
    assert!(!data.join("proxy").exists());
}

#[test]
fn a_resumed_adoption_replaces_no_log_of_which_it_has_no_copy() {
    let (data, etcd, quoin) = (
        copy_of("killed"),
        copy_of("moved/busy"),
        copy_of("moved/restored"),
    );
    let resume = |wal: &Path, steps| {
        let flag = format!("--wal-dir={}", wal.display());
        adopt(&config(data.path(), &[ADOPT, &flag]), steps)
    };
    adopt_etcd_data(&config(quoin.path(), &[])).unwrap();
    let own = data.path().join("log");
    fs::rename(data.path().join("member/wal"), &own).unwrap();
    resume(&own, &STEPS[..3]).unwrap();
    for other in [&etcd, &quoin].map(|it| it.path().join("member/wal")) {
        let before = files(&other);
        let refusal = resume(&other, &STEPS).unwrap_err().to_string();
        assert!(
            refusal.contains("has no copy") && files(&other) == before,
            "{refusal}"
        );
    }
    resume(&own, &STEPS).unwrap();
}
