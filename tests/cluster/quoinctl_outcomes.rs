//! quoinctl reports no success that it did not have, and takes what its help shows.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::wait;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use crate::client_tls::{command, finish, succeed};
use crate::support::{get, put, revision};

fn aimed_at(cluster: &Cluster, line: &str) -> Command {
    command(&format!(
        "--endpoints={} --command-timeout=60s {line}",
        cluster.urls().join(",")
    ))
}

#[tokio::test]
async fn a_command_that_waited_for_its_lock_gets_its_keys_create_revision() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let held = put(&cluster, 0, "job/held", "").await;
    let mut waiter = aimed_at(&cluster, "lock job -- sh -c");
    let waiter = waiter.arg("echo $ETCD_LOCK_CREATE_REV $ETCD_LOCK_REV");
    let waiter = waiter.spawn().unwrap();
    let queued = wait::until("the waiter's key", wait::DEADLINE, async || {
        (revision(&cluster, 0).await > held)
            .then_some(())
            .ok_or("none")
    });
    queued.await.unwrap();
    succeed(&mut aimed_at(&cluster, "del job/held"));
    let said = String::from_utf8(waiter.wait_with_output().unwrap().stdout).unwrap();
    assert_eq!(said, format!("{} {}\n", held + 1, held + 2));
}

#[tokio::test]
async fn a_command_whose_lock_is_lost_is_stopped_with_its_children() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    for is_paused in [true, false] {
        let script = "(trap '' TERM; (sleep 60; echo child >&2) &); echo began; sleep 60; \
                      echo parent >&2";
        let mut holder = aimed_at(&cluster, "lock --ttl=4 job -- sh -c")
            .arg(script)
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(holder.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "began");
        if is_paused {
            kill_process(Pid::from_child(&holder), Signal::STOP).unwrap();
            succeed(&mut aimed_at(&cluster, "lock job true"));
            kill_process(Pid::from_child(&holder), Signal::CONT).unwrap();
        } else {
            // A hangup leaves the command running, so it must leave its holder too.
            succeed(&mut aimed_at(&cluster, "get job/ --prefix"));
            kill_process(Pid::from_child(&holder), Signal::HUP).unwrap();
            succeed(&mut aimed_at(&cluster, "del job/ --prefix"));
        }
        let output = holder.wait_with_output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains("the command has ended"), "{said}");
        assert!(
            !said.contains("child") && !said.contains("parent"),
            "{said}"
        );
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_signal_lets_no_work_go_on_without_the_lock() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let run = |script: &str| {
        let mut holder = aimed_at(&cluster, "lock job -- sh -c");
        holder.arg(script).current_dir(&folder).spawn().unwrap()
    };
    run("(sleep 2; touch cleaned) & kill $PPID").wait().unwrap();
    assert!(folder.path().join("cleaned").exists());
    let mut waiting = run("kill $PPID; exec sleep 60");
    let mut notes = BufReader::new(waiting.stderr.take().unwrap()).lines();
    let note = notes.next().unwrap().unwrap();
    let advised = note.split('`').nth(1).expect(&note);
    Command::new("sh").args(["-c", advised]).status().unwrap();
    assert!(!waiting.wait().unwrap().success());
    let twice = run("(sleep 2; kill -9 $PPID; sleep 60; echo worker) & kill $PPID");
    assert_eq!(twice.wait_with_output().unwrap().stdout, b"");
    succeed(&mut aimed_at(&cluster, "del job/ --prefix"));
    // One worker has passed to init and ignores SIGTERM; the other has cleared its environment.
    let killed = run(
        "(trap '' TERM; (sleep 60; echo orphan) &); env -i sh -c 'sleep 60; echo child' & \
         trap 'echo stopped' TERM; sleep 2; kill -9 $PPID; wait",
    );
    assert_eq!(killed.wait_with_output().unwrap().stdout, b"stopped\n");
    succeed(&mut aimed_at(&cluster, "del job/ --prefix"));
    // The shell dies with the holder, and its worker has lost the badge, as below `su`.
    let both =
        run("bash -c 'ulimit -x unlimited; sleep 60; echo worker' & sleep 3; kill -9 $PPID $$");
    assert_eq!(both.wait_with_output().unwrap().stdout, b"");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn orphans_are_told_apart_without_their_environment() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let holder = aimed_at(&cluster, "lock job -- sh job");
    let program = holder.get_program().display();
    let nested = format!("{program} --endpoints={} lock inner --", cluster.url(0));
    let job = "$NESTED sh -c '(sleep 60; echo nested) &'; \
               (env -i sh -c 'sleep 60; echo worker' &); touch began; \
               until [ -e orphaned ]; do sleep 0.1; done; \
               bash -c \"ulimit -x unlimited; trap '' TERM; echo ready; \
               sleep 60; echo unmarked\"; :";
    fs::write(folder.path().join("job"), job).unwrap();
    // The holder inherits a child, which leaves an orphan of its own once the command runs.
    let wrapper = "(until [ -e began ]; do sleep 0.1; done; \
                   (timeout 60 sh -c 'until [ -e ended ]; do sleep 0.1; done; echo spared' &); \
                   touch orphaned) & exec \"$@\"";
    let mut holder = Command::new("sh")
        .args(["-c", wrapper, "sh"])
        .arg(holder.get_program())
        .args(holder.get_args())
        .env("NESTED", nested)
        .current_dir(&folder)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(holder.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "ready");
    succeed(&mut aimed_at(&cluster, "del job/ --prefix"));
    assert_eq!(holder.wait().unwrap().code(), Some(1));
    fs::write(folder.path().join("ended"), "").unwrap();
    assert_eq!(Vec::from_iter(lines.map(Result::unwrap)), ["spared"]);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_job_that_keeps_passing_its_work_to_a_child_does_not_escape() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    // It ends by itself after a minute, and then says so.
    let step = "[ $(date +%s) -lt $1 ] || exec echo escaped; sh step $1 &";
    fs::write(folder.path().join("step"), step).unwrap();
    for _ in 0..3 {
        let mut holder = aimed_at(&cluster, "lock job -- sh -c");
        holder.arg("sh step $(($(date +%s) + 60)); echo began; sleep 60");
        let mut holder = holder.current_dir(&folder).spawn().unwrap();
        let mut lines = BufReader::new(holder.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "began");
        succeed(&mut aimed_at(&cluster, "del job/ --prefix"));
        assert_eq!(holder.wait().unwrap().code(), Some(1));
        assert!(lines.next().is_none());
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_status_of_a_command_survives_an_ignored_sigchld() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let holder = aimed_at(&cluster, "lock job -- sh -c");
    let mut wrapper = Command::new("bash");
    wrapper
        .args(["-c", "trap '' CHLD; exec \"$@\" 'exit 7'", "bash"])
        .arg(holder.get_program())
        .args(holder.get_args());
    assert_eq!(wrapper.output().unwrap().status.code(), Some(7));
}

#[tokio::test]
async fn a_stream_gets_the_whole_snapshot_or_a_refusal() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let run = |line: &str| {
        aimed_at(&cluster, line)
            .current_dir(&folder)
            .output()
            .unwrap()
    };
    for line in ["export --to-etcd=-", "encryption new-key -", "defrag data"] {
        assert_eq!(run(line).status.code(), Some(128), "{line}");
    }
    for target in ["-", "/dev/fd/1"] {
        let saved = run(&format!("snapshot save {target}"));
        assert!(saved.status.success(), "{saved:?}");
        fs::write(folder.path().join("backup.db"), saved.stdout).unwrap();
        assert!(
            run("snapshot restore backup.db --data-dir=new")
                .status
                .success()
        );
        fs::remove_dir_all(folder.path().join("new")).unwrap();
    }
    let both = tempfile::tempfile().unwrap();
    let mut mixed = aimed_at(&cluster, "snapshot save -");
    mixed.stdout(both.try_clone().unwrap()).stderr(both);
    assert_eq!(mixed.status().unwrap().code(), Some(5));
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
}

#[tokio::test]
async fn members_go_by_name_and_one_that_hangs_fails_no_command() {
    let options = Options::new(3).flags(["--strict-reconfig-check=false"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let [next, hung] = [1, 2].map(|it| cluster.member((leader + it) % 3).unwrap().name.clone());
    cluster.process((leader + 2) % 3).unwrap().pause().unwrap();
    for _ in 0..6 {
        assert!(succeed(&mut aimed_at(&cluster, "lease grant 1m30s")).contains("TTL(90s)"));
    }
    succeed(&mut aimed_at(&cluster, &format!("move-leader {next}")));
    succeed(&mut aimed_at(&cluster, &format!("member remove {hung}")));
    let list = succeed(&mut aimed_at(&cluster, "member list"));
    assert!(list.contains(&next) && !list.contains(&hung), "{list}");
}

#[tokio::test]
async fn the_transaction_in_the_help_runs() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    put(&cluster, 0, "/app/colour", "blue").await;
    let help = succeed(&mut command("txn --help"));
    let input = &help[help.find("  value(").unwrap()..help.find("End the input").unwrap()];
    let (status, _, errors) = finish(&mut aimed_at(&cluster, "txn"), input);
    assert_eq!(status, 0, "{errors}");
    assert_eq!(get(&cluster, 0, "/app/colour").await.unwrap(), "green");
}

/// Waits until the lock's command runs. It succeeds once the file is dropped.
fn hold(cluster: &Cluster, line: &str) -> (Child, NamedTempFile) {
    let running = NamedTempFile::new().unwrap();
    let mut holder = aimed_at(cluster, &format!("{line} -- sh -c"));
    let holder = holder.arg(r#"echo began; while [ -e "$0" ]; do sleep 0.05; done"#);
    let mut holder = holder.arg(running.path()).spawn().unwrap();
    let mut lines = BufReader::new(holder.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "began");
    (holder, running)
}

#[tokio::test]
async fn a_lock_that_a_late_answer_shows_to_be_lost_is_no_success() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let (holder, running) = hold(&cluster, "lock --ttl=600 job");
    cluster.kill(0).unwrap();
    fs::remove_dir_all(&cluster.member(0).unwrap().data).unwrap();
    drop(running);
    // The outage outlasts two attempts at the last check.
    tokio::time::sleep(std::time::Duration::from_millis(4500)).await;
    cluster.start_all().unwrap();
    let output = holder.wait_with_output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    // On a busy machine, the member may start too late to answer.
    let is_lost = said.contains("the lock was lost") && output.status.code() == Some(1);
    assert!(is_lost || said.contains("another holder may"), "{said}");
}

#[tokio::test]
async fn a_command_whose_lock_cannot_be_confirmed_fails() {
    let options = Options::new(1).flags(["--bcrypt-cost=4"]);
    let cluster = Cluster::start(options).await.unwrap();
    for line in [
        "user add root:pw",
        "user grant-role root root",
        "user add app:pw",
        "role add app",
        "role grant-permission app readwrite job/ --prefix",
        "user grant-role app app",
        "auth enable",
    ] {
        succeed(&mut aimed_at(&cluster, line));
    }
    let (ending, running) = hold(&cluster, "--user=app:pw lock job/ends");
    let (lasting, _running) = hold(&cluster, "--user=app:pw lock job/lasts");
    for line in ["user revoke-role app app", "del job/ --prefix"] {
        succeed(&mut aimed_at(&cluster, &format!("--user=root:pw {line}")));
    }
    drop(running);
    for holder in [ending, lasting] {
        let output = holder.wait_with_output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains("another holder may have run"), "{said}");
    }
}
