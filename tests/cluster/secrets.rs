//! Scratch copies, key files and sealed backups keep values private; members show no password.

use std::{
    ffi::OsString,
    fs,
    os::unix::{fs::PermissionsExt as _, process::ExitStatusExt as _},
    path::{Path, PathBuf},
};

use quoin_tests::{
    binaries,
    cluster::{Cluster, Options, files_under},
    http, moving,
    process::Process,
    wait,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::{
    caller::Caller,
    client_tls::{command, finish, succeed},
    etcd_file::copy_recorded,
    support::put,
};

const SECRET: &str = "Zq7classifiedX9v";
/// A key in the database of the recorded etcd `killed`.
const ETCD_KEY: &str = "early1";
const KEY_VARIABLE: &str = "ETCDCTL_ENCRYPTION_KEY_FILE";

fn has(file: &Path, text: &str) -> bool {
    memchr::memmem::find(&fs::read(file).unwrap(), text.as_bytes()).is_some()
}

/// The files below `folder`, and those deleted there that `process` still has open.
fn files_of(process: &Process, folder: &Path) -> Vec<PathBuf> {
    let open = fs::read_dir(format!("/proc/{}/fd", process.id()));
    let open = open.into_iter().flatten().map(|it| it.unwrap().path());
    let is_below = |link: &PathBuf| link.read_link().is_ok_and(|it| it.starts_with(folder));
    let open = open.filter(|link| link.is_file() && is_below(link));
    open.chain(files_under(folder)).collect()
}

fn assert_sealed(process: &Process, folder: &Path, text: &str) {
    let files = files_of(process, folder);
    let is_large = |file: &PathBuf| file.metadata().unwrap().len() > 16 << 10;
    assert!(files.iter().any(is_large), "no state in {files:?}");
    for file in files {
        assert!(!has(&file, text), "{file:?} ({:?})", file.read_link());
    }
}

fn names(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// Starts quoinctl, and waits until it has paused at the failpoint that `armed` names.
async fn paused(line: &str, armed: &str, log: &Path) -> Process {
    let _ = fs::remove_file(log);
    let words: Vec<OsString> = line.split(' ').map(Into::into).collect();
    let variables = [(quoin_failpoint::VARIABLE.to_owned(), armed.to_owned())];
    let program = binaries::quoinctl().unwrap();
    let mut process = Process::spawn("quoinctl", &program, &words, &variables, log).unwrap();
    process
        .wait_output(": Pause", wait::DEADLINE)
        .await
        .unwrap();
    process
}

async fn end_by(mut process: Process, signal: Signal) {
    kill_process(Pid::from_raw(process.id() as i32).unwrap(), signal).unwrap();
    let status = process.wait_ended(wait::DEADLINE).await.unwrap();
    assert_eq!(
        status.signal(),
        Some(signal.as_raw()),
        "{}",
        process.output()
    );
}

#[tokio::test]
async fn a_working_copy_is_private_sealed_and_removed_however_the_verb_ends() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name).display().to_string();
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    put(&cluster, 0, SECRET, SECRET).await;
    let save = format!(
        "snapshot save {} --endpoints={}",
        file("db"),
        cluster.url(0)
    );
    succeed(&mut command(&save));
    cluster.terminate(0).await.unwrap();
    let data = &cluster.member(0).unwrap().data;
    let state = files_under(&data.join("member/backend"));
    assert!(state.iter().any(|file| has(file, SECRET)));
    let (data, work, log) = (data.display(), folder.path().join("work"), file("log"));
    fs::create_dir(&work).unwrap();
    let (copied, unpacked) = ("backend-export-before-read", "offline-place-before-sync");
    for (verb, point) in [
        (format!("recover --plan {data}"), copied),
        (
            format!("export --data-dir={data} --to-etcd={}", file("out")),
            copied,
        ),
        (format!("hashkv {}", file("db")), unpacked),
    ] {
        let line = format!("{verb} --work-dir={}", work.display());
        let armed = format!("{point}=pause");
        for signal in [Signal::INT, Signal::TERM] {
            let process = paused(&line, &armed, log.as_ref()).await;
            let [copy] = &names(&work)[..] else {
                panic!("{verb}: {:?}", names(&work))
            };
            assert_eq!(copy.metadata().unwrap().permissions().mode() & 0o77, 0);
            assert_sealed(&process, &work, SECRET);
            end_by(process, signal).await;
            assert_eq!(names(&work), [] as [PathBuf; 0], "{verb}");
        }
        // Another run leaves a copy alone while it is in use, and removes it once it is not.
        let process = paused(&line, &armed, log.as_ref()).await;
        succeed(&mut command(&line));
        end_by(process, Signal::KILL).await;
        assert_eq!(names(&work).len(), 1, "{verb}");
        succeed(&mut command(&line));
        assert_eq!(names(&work), [] as [PathBuf; 0], "{verb}");
    }
}

#[tokio::test]
async fn an_import_or_adoption_with_a_key_writes_no_plain_text() {
    let folder = tempfile::tempdir().unwrap();
    let [key, old, new, log] = ["key", "old", "new", "log"].map(|it| folder.path().join(it));
    succeed(command("encryption new-key").arg(&key));
    let flag = format!("--encryption-key-file={}", key.display());
    copy_recorded("killed", &old);
    assert!(has(&old.join("member/snap/db"), ETCD_KEY));
    let line = format!(
        "import --from-etcd={} --data-dir={} {flag}",
        old.display(),
        new.display()
    );
    // The first hit is in the store that replays the log, the second in the new member.
    for actions in ["pause", "1*off->pause"] {
        let process = paused(&line, &format!("offline-place-before-sync={actions}"), &log).await;
        assert_sealed(&process, &new, ETCD_KEY);
        end_by(process, Signal::INT).await;
        assert_eq!(names(&new), [] as [PathBuf; 0]);
    }

    let options = Options::new(1).flags(["--adopt-etcd-data", &flag]);
    let mut cluster = Cluster::prepare(options).unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    copy_recorded("killed", &data);
    let armed = "offline-adopt-before-commit=pause".to_owned();
    let armed = [(quoin_failpoint::VARIABLE, armed)];
    cluster.start_member_with(0, &armed).unwrap();
    let process = cluster.process(0).unwrap();
    process
        .wait_output(": Pause", wait::DEADLINE)
        .await
        .unwrap();
    assert_sealed(process, &data.join("quoin.adopting"), ETCD_KEY);
}

#[tokio::test]
async fn the_key_variable_acts_like_the_flag_and_others_are_named() {
    let folder = tempfile::tempdir().unwrap();
    let [key, backup, new] = ["key", "backup", "new"].map(|it| folder.path().join(it));
    succeed(command("encryption new-key").arg(&key));
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    put(&cluster, 0, SECRET, SECRET).await;
    let save = format!(
        "snapshot save {} --endpoints={}",
        backup.display(),
        cluster.url(0)
    );
    let (status, _, errors) = finish(command(&save).env(KEY_VARIABLE, ""), "");
    assert!(
        status != 0 && errors.contains(KEY_VARIABLE) && !backup.exists(),
        "{errors}"
    );
    let (status, _, errors) = finish(command(&save).env(KEY_VARIABLE, &key), "");
    assert!(
        status == 0 && errors.contains("sealed with key"),
        "{errors}"
    );
    assert!(!has(&backup, SECRET));
    let restore = format!(
        "snapshot restore {} --data-dir={}",
        backup.display(),
        new.display()
    );
    succeed(command(&restore).env(KEY_VARIABLE, &key));
    assert!(new.join("member/keyring").exists());

    let mut misspelt = command(&save);
    misspelt
        .env("ETCDCTL_ENCRYPTION_KEY", SECRET)
        .env("ETCDCTL_API", "3");
    let (status, _, errors) = finish(misspelt.env("ETCDCTL_DIAL_TIMEOUT", "9s"), "");
    assert_eq!(status, 0);
    assert!(
        errors.contains("variable \"ETCDCTL_ENCRYPTION_KEY\": no effect"),
        "{errors}"
    );
    assert!(!errors.contains(SECRET));
}

#[tokio::test]
async fn an_interrupted_download_leaves_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let (work, log) = (folder.path().join("work"), folder.path().join("log"));
    fs::create_dir(&work).unwrap();
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    cluster.process(0).unwrap().pause().unwrap();
    let program = binaries::quoinctl().unwrap();
    for verb in ["snapshot save ", "export --to-etcd="] {
        let line = format!("{verb}{}/db --endpoints={}", work.display(), cluster.url(0));
        let words: Vec<OsString> = line.split(' ').map(Into::into).collect();
        let _ = fs::remove_file(&log);
        let mut process = Process::spawn("quoinctl", &program, &words, &[], &log).unwrap();
        let created = process.wait_output("created temporary db file", wait::DEADLINE);
        created.await.unwrap();
        assert_eq!(names(&work).len(), 1);
        end_by(process, Signal::INT).await;
        assert_eq!(names(&work), [] as [PathBuf; 0], "{verb}");
    }
}

#[test]
fn a_rotation_says_that_copies_of_the_key_file_are_outdated() {
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    succeed(command("encryption new-key").arg(&key));
    let said = succeed(command("encryption rotate").arg(&key));
    assert!(said.contains("earlier copies lack the new key"), "{said}");
}

#[tokio::test]
async fn a_backup_of_a_cluster_in_the_variable_comes_from_its_leader() {
    let folder = tempfile::tempdir().unwrap();
    let options = Options::new(3).flags(crate::support::CALM);
    let mut cluster = Cluster::start(options).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    cluster.kill((leader + 1) % 3).unwrap();
    let (all, save) = (
        cluster.urls().join(","),
        format!("snapshot save {}/db", folder.path().display()),
    );
    let (status, _, errors) = finish(command(&save).env("ETCDCTL_ENDPOINTS", &all), "");
    assert!(
        status == 0 && errors.contains(&cluster.url(leader)),
        "{errors}"
    );
    let (status, _, errors) = finish(command(&save).arg(format!("--endpoints={all}")), "");
    assert!(
        status != 0 && errors.contains("one selected node"),
        "{errors}"
    );
}

#[tokio::test]
async fn the_password_of_a_source_reaches_no_log_status_or_debug_page() {
    let source = Cluster::start(Options::new(1).flags(["--bcrypt-cost=4"]))
        .await
        .unwrap();
    let root = Caller::new(&source, 0).enable_auth().await;
    root.ok(
        "Auth.UserChangePassword",
        json!({"name": "root", "password": SECRET}),
    )
    .await;
    let (both, wrong) = (format!("root:{SECRET}"), format!("root:={SECRET}"));
    for (way, settings) in [
        ("joined", &[("user", both.as_str())][..]),
        ("joined", &[("user", "root"), ("password", SECRET)]),
        ("apart", &[("user", wrong.as_str())]),
        ("apart", &[("user", "root"), ("password", SECRET)]),
        ("variable", &[("user", both.as_str())]),
        ("variable", &[("user", "root"), ("password", SECRET)]),
        ("file", &[("user", both.as_str())]),
        ("file", &[("user", "root"), ("password", SECRET)]),
    ] {
        let mut cluster = start_follower(&source, way, settings);
        let tried = wait::until("a login", moving::DEADLINE, async || {
            let status = format!("{:?}", moving::status(&cluster, 0).await);
            let ends = ["user name is empty", "authentication failed"];
            match ends.iter().any(|text| status.contains(text)) {
                true => Ok(status),
                false => Err(status),
            }
        });
        let mut texts = vec![tried.await.unwrap()];
        for path in ["/debug/vars", "/debug/pprof/cmdline", "/metrics"] {
            let (status, page) = http::get(cluster.member(0).unwrap().client_port, path)
                .await
                .unwrap();
            assert_eq!(status, 200, "{path}");
            texts.push(page);
        }
        texts.push(cluster.process(0).unwrap().output());
        let mut lines = texts.iter().flat_map(|text| text.lines());
        assert_eq!(lines.find(|line| line.contains(SECRET)), None, "{way}");
    }
}

/// Starts a member at the level debug that gets its `--follow-*` settings in one `way`.
fn start_follower(source: &Cluster, way: &str, settings: &[(&str, &str)]) -> Cluster {
    let options = moving::following(Options::new(1), &source.urls());
    let mut options = options.flags(["--log-level=debug"]);
    for (name, value) in settings {
        options = match way {
            "joined" => options.flags([format!("--follow-{name}={value}")]),
            "apart" => options.flags([format!("--follow-{name}").as_str(), value]),
            "variable" => options.variable(&format!("ETCD_FOLLOW_{}", name.to_uppercase()), *value),
            _ => options,
        };
    }
    let mut cluster = Cluster::prepare(options).unwrap();
    if way == "file" {
        let member = cluster.member(0).unwrap();
        let mut file = json!({
            "data-dir": member.data,
            "listen-client-urls": member.client_url(),
            "advertise-client-urls": member.client_url(),
            "listen-peer-urls": member.peer_url(),
            "initial-advertise-peer-urls": member.peer_url(),
            "initial-cluster": format!("default={}", member.peer_url()),
            "log-level": "debug",
            "follow": source.url(0),
        });
        for (name, value) in settings {
            file[format!("follow-{name}")] = json!(value);
        }
        let path = member.log.with_extension("yaml");
        fs::write(&path, file.to_string()).unwrap();
        cluster
            .set_flags(0, &[&format!("--config-file={}", path.display())])
            .unwrap();
    }
    cluster.start_all().unwrap();
    cluster
}
