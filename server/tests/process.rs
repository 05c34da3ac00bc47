//! The binary as an operator meets it: exit status, output, signals.
//!
//! Real processes on ports the system gives; every wait is for a condition
//! with a deadline.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test stops at the first surprise"
)]

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(60);

fn quoin(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quoin"));
    command.args(arguments);
    command
}

fn output(arguments: &[&str]) -> (Option<i32>, String, String) {
    let Output {
        status,
        stdout,
        stderr,
    } = quoin(arguments).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (status.code(), text(stdout), text(stderr))
}

/// A port that the kernel gives to no other test, because a socket stays bound to it. That socket
/// does not listen, so Linux lets a member's listener share the port.
fn free_url() -> String {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket.set_reuseaddr(true).unwrap();
    let url = format!("http://{}", socket.local_addr().unwrap());
    if cfg!(target_os = "linux") {
        std::mem::forget(socket);
    }
    url
}

struct Member {
    child: Child,
    lines: mpsc::Receiver<String>,
    client_url: String,
    peer_url: String,
}

impl Member {
    fn start(directory: &std::path::Path, environment: &[(&str, &str)]) -> Self {
        let (client, peer) = (free_url(), free_url());
        let mut child = quoin(&[])
            .arg("--name=m")
            .arg(format!("--data-dir={}", directory.display()))
            .arg(format!("--listen-client-urls={client}"))
            .arg(format!("--advertise-client-urls={client}"))
            .arg(format!("--listen-peer-urls={peer}"))
            .arg(format!("--initial-advertise-peer-urls={peer}"))
            .envs(environment.iter().copied())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let stderr = BufReader::new(child.stderr.take().unwrap());
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in stderr.lines().map_while(Result::ok) {
                let _ = sender.send(line);
            }
        });
        Self {
            child,
            lines,
            client_url: client,
            peer_url: peer,
        }
    }

    /// Lines up to and including the first that contains `text`.
    fn lines_until(&self, text: &str) -> Vec<String> {
        let mut seen = Vec::new();
        loop {
            let line = self
                .lines
                .recv_timeout(DEADLINE)
                .unwrap_or_else(|_| panic!("{seen:#?}"));
            seen.push(line.clone());
            if line.contains(text) {
                return seen;
            }
        }
    }

    fn signal(&self, name: &str) {
        let pid = self.child.id().to_string();
        assert!(
            Command::new("kill")
                .args([name, &pid])
                .status()
                .unwrap()
                .success()
        );
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn the_version_is_the_api_version_on_the_first_line() {
    let (status, stdout, _) = output(&["--version"]);
    assert_eq!(status, Some(0));
    assert!(stdout.starts_with("etcd Version: 3.7."), "{stdout}");
    assert_eq!(stdout.lines().count(), 4);
    assert!(stdout.contains(concat!("quoin ", env!("CARGO_PKG_VERSION"))));
}

#[test]
fn syntax_exits_with_two_and_meaning_with_one() {
    let (status, _, stderr) = output(&["--foo"]);
    assert_eq!(status, Some(2));
    assert!(
        stderr.starts_with("flag provided but not defined: -foo\nUsage:\n"),
        "{stderr}"
    );
    let (status, _, stderr) = output(&["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"]);
    assert_eq!(status, Some(1));
    assert!(
        stderr.contains("\"msg\":\"failed to verify flags\""),
        "{stderr}"
    );
    assert!(stderr.contains("is greater than max version"), "{stderr}");
    let (status, stdout, stderr) = output(&["--help"]);
    assert_eq!(status, Some(0));
    assert!(stdout.contains("--initial-cluster-state") && stderr.starts_with("Usage:"));
}

#[test]
fn a_member_becomes_ready_and_dies_by_the_signal_it_got() {
    let directory = tempfile::tempdir().unwrap();
    for (name, number) in [("-TERM", 15), ("-INT", 2)] {
        let mut member = Member::start(
            &directory.path().join("d"),
            &[("ETCD_SNAPSHOT_COUNT", "0x100")],
        );
        let lines = member.lines_until("\"msg\":\"ready to serve client requests\"");
        for line in &lines {
            let fields: serde_json::Value = serde_json::from_str(line).unwrap();
            assert!(
                fields["ts"].is_string() && fields["caller"].is_string(),
                "{line}"
            );
            assert_ne!(fields["level"], "error", "{line}");
        }
        let all = lines.join("\n");
        assert!(
            all.contains("\"variable-name\":\"ETCD_SNAPSHOT_COUNT\""),
            "{all}"
        );
        assert!(all.contains("\"snapshot-count\":256,"), "{all}");
        assert!(all.contains("\"v2-deprecation\":\"write-only\""), "{all}");
        member.signal(name);
        member.lines_until("\"msg\":\"closed etcd server\"");
        assert_eq!(member.child.wait().unwrap().signal(), Some(number));
    }
}

/// A start reads as much as the disk holds, as fast as that answers.
#[cfg(debug_assertions)]
#[test]
fn a_signal_ends_a_start_that_waits_for_its_disk() {
    let directory = tempfile::tempdir().unwrap();
    let paused = "bootstrap-identity-after-write=pause";
    let environment = [(quoin_failpoint::VARIABLE, paused)];
    let mut member = Member::start(&directory.path().join("d"), &environment);
    member.lines_until("failpoint bootstrap-identity-after-write");
    member.signal("-TERM");
    // Its output ends with it.
    let rest = loop {
        if let Err(end) = member.lines.recv_timeout(DEADLINE) {
            break end;
        }
    };
    assert_eq!(rest, mpsc::RecvTimeoutError::Disconnected);
    assert_eq!(member.child.wait().unwrap().signal(), Some(15));
}

#[test]
fn a_local_cluster_shows_itself_and_keeps_its_data() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("c");
    // Two members need ports base, +1, +10, +11; taken ones are refused.
    let attempt = |base: u16| {
        quoin(&["local", "--members", "2", "--exit-after-demo"])
            .arg(format!("--base-port={base}"))
            .arg(format!("--directory={}", path.display()))
            .output()
            .unwrap()
    };
    let (base, first) = (0..10_u16)
        .map(|number| 20_011 + number * 100 + (std::process::id() % 83) as u16)
        .find_map(|base| {
            let run = attempt(base);
            if String::from_utf8_lossy(&run.stderr).contains("cannot be had") {
                fs::remove_dir_all(&path).unwrap();
                return None;
            }
            Some((base, run))
        })
        .unwrap();
    let text = String::from_utf8_lossy(&first.stdout).into_owned();
    assert!(
        first.status.success(),
        "{text}{}",
        String::from_utf8_lossy(&first.stderr)
    );
    assert!(text.contains("PUT quoin/hello = hello no. 1"), "{text}");
    let second = attempt(base);
    let text = String::from_utf8_lossy(&second.stdout).into_owned();
    assert!(
        text.contains("quoin/hello = hello no. 1") && text.contains("earlier run"),
        "{text}"
    );
    assert!(
        second.status.success(),
        "{}",
        String::from_utf8_lossy(&second.stderr)
    );
    let log = fs::read_to_string(path.join("m1.log")).unwrap();
    assert!(log.contains("server has already been initialized"));
}

/// What member `c`, which asks the others of `peers` to let it join, ends with.
fn refusal_to_join(directory: &std::path::Path, peers: &str) -> String {
    let (client, peer) = (free_url(), free_url());
    let (status, _, stderr) = output(&[
        "--name=c",
        &format!("--data-dir={}", directory.display()),
        &format!("--listen-client-urls={client}"),
        &format!("--advertise-client-urls={client}"),
        &format!("--listen-peer-urls={peer}"),
        &format!("--initial-advertise-peer-urls={peer}"),
        &format!("--initial-cluster={peers},c={peer}"),
        "--initial-cluster-state=existing",
    ]);
    assert_eq!(status, Some(1), "{stderr}");
    let last = stderr.lines().last().unwrap();
    let fields: serde_json::Value = serde_json::from_str(last).unwrap();
    assert_eq!(fields["level"], "fatal", "{last}");
    assert_eq!(fields["msg"], "discovery failed", "{last}");
    fields["error"].as_str().unwrap().to_owned()
}

#[test]
fn a_member_that_cannot_join_says_why() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let silent = format!("a={}", free_url());
    let nobody = refusal_to_join(&path("c"), &silent);
    let text = "cannot fetch cluster info from peer urls: could not retrieve cluster information \
                from the given URLs";
    assert!(nobody.starts_with(text), "{nobody}");

    let ready = "\"msg\":\"ready to serve client requests\"";
    let (one, other) = (
        Member::start(&path("one"), &[]),
        Member::start(&path("other"), &[]),
    );
    one.lines_until(ready);
    other.lines_until(ready);
    // Nobody has added it.
    let uninvited = refusal_to_join(&path("c"), &format!("a={}", one.peer_url));
    assert!(
        uninvited.starts_with("error validating peerURLs {ClusterID:")
            && uninvited.contains("member count is unequal"),
        "{uninvited}"
    );
    let strangers = refusal_to_join(
        &path("c"),
        &format!("a={},b={}", one.peer_url, other.peer_url),
    );
    let text = "peers of --initial-cluster belong to different clusters: ";
    assert!(strangers.starts_with(text), "{strangers}");
}

#[test]
fn settings_without_effect_are_named_once_and_memory_is_locked_or_named() {
    let directory = tempfile::tempdir().unwrap();
    let environment = [
        ("ETCD_FEATURE_GATES", "AllAlpha=true"),
        ("ETCD_PRE_VOTE", "false"),
        ("ETCD_MEMORY_MLOCK", "true"),
    ];
    let member = Member::start(&directory.path().join("d"), &environment);
    let mut lines = member.lines_until("\"msg\":\"ready to serve client requests\"");
    assert!(lines.iter().any(|line| line.contains("\"pre-vote\":true")));
    lines.retain(|line| line.contains("no effect"));
    assert_eq!(lines.len(), 1, "{lines:?}");
    let warning: serde_json::Value = serde_json::from_str(&lines[0]).unwrap();
    assert_eq!(warning["level"], "warn");
    let status = fs::read_to_string(format!("/proc/{}/status", member.child.id()));
    let status = status.unwrap_or_default();
    let locked = status.lines().find_map(|line| line.strip_prefix("VmLck:"));
    let is_locked = locked.is_some_and(|size| size.trim() != "0 kB");
    let named = "pre-vote,LeaseCheckpointPersist,PriorityRequest,SetMemberLocalAddr";
    let unless_locked = if is_locked { "" } else { ",memory-mlock" };
    assert_eq!(warning["settings"], format!("{named}{unless_locked}"));
}

#[test]
fn a_full_log_file_becomes_a_compressed_backup_named_in_local_time() {
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("m.log");
    fs::write(&log, vec![b'\n'; 1 << 20]).unwrap();
    let outputs = format!("stderr,file://{}", log.display());
    let rules = r#"{"maxsize": 1, "compress": true, "localtime": true}"#;
    let environment = [
        ("ETCD_LOG_OUTPUTS", outputs.as_str()),
        ("ETCD_ENABLE_LOG_ROTATION", "true"),
        ("ETCD_LOG_ROTATION_CONFIG_JSON", rules),
        ("TZ", "WEST+09:30"),
    ];
    let local_name = || {
        let time = std::time::SystemTime::now() - Duration::from_secs(9 * 3600 + 1800);
        let text = quoin_server::telemetry::logs::utc(time).replace(':', "-");
        format!("m-{}.log.gz", &text[..23])
    };
    let earliest = local_name();
    let member = Member::start(&directory.path().join("d"), &environment);
    member.lines_until("\"msg\":\"ready to serve client requests\"");
    assert!(fs::read_to_string(&log).unwrap().starts_with("{\"level\""));
    let deadline = std::time::Instant::now() + DEADLINE;
    let backup = loop {
        let entries = fs::read_dir(directory.path()).unwrap();
        let mut names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        if let Some(name) = names.find(|name| name.ends_with(".gz")) {
            break name;
        }
        assert!(std::time::Instant::now() < deadline, "no backup");
        std::thread::sleep(Duration::from_millis(10));
    };
    assert!((earliest..=local_name()).contains(&backup), "{backup}");
}

#[test]
fn the_gate_reports_not_serving_during_a_defragmentation() {
    let directory = tempfile::tempdir().unwrap();
    let environment = [("ETCD_FEATURE_GATES", "StopGRPCServiceOnDefrag=true")];
    let member = Member::start(&directory.path().join("d"), &environment);
    member.lines_until("\"msg\":\"ready to serve client requests\"");
    let mut gateway = TcpStream::connect(&member.client_url["http://".len()..]).unwrap();
    let request = "POST /v3/maintenance/defragment HTTP/1.1\r\nHost: localhost\r\n\
                   Content-Length: 2\r\n\r\n{}";
    gateway.write_all(request.as_bytes()).unwrap();
    member.lines_until("\"status\":\"NOT_SERVING\"");
    member.lines_until("\"status\":\"SERVING\"");
}
