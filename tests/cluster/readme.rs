//! The README's commands, and those that `quoin local` prints, work as pasted.
//!
//! A shell runs them in a directory whose name needs quoting. `cargo quick` is replaced by links
//! to the binaries under test; `server/packaging/check` runs the commands that compile.

use std::{
    env,
    ffi::OsString,
    fs,
    io::Write as _,
    net::{TcpListener, TcpStream},
    os::unix::fs::symlink,
    path::Path,
};

use quoin_tests::{binaries, process::Process, wait};

const README: &str = include_str!("../../README.md");

/// The README's blocks: a cluster, its client, the tests, the installation.
fn readme_commands() -> [&'static str; 4] {
    let blocks = README.split("```sh\n").skip(1);
    let blocks = blocks.map(|rest| rest.split_once("\n```").unwrap().0);
    blocks.collect::<Vec<_>>().try_into().unwrap()
}

#[test]
fn ci_runs_the_readmes_test_command() {
    let [_, _, tests, _] = readme_commands();
    assert!(include_str!("../../.ci/run").contains(&format!("\n{tests} ")));
}

/// One test, because both clusters search for ports from the same default.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_command_gives_a_cluster_that_survives_a_killed_member() {
    // Keeps out another run of the tests on this machine.
    let lock = fs::File::open(env::temp_dir()).unwrap();
    lock.lock().unwrap();
    let folder = tempfile::Builder::new().prefix("it's a $clone").tempdir();
    let folder = folder.unwrap();
    let clone = folder.path();
    fs::create_dir_all(clone.join("target/quick")).unwrap();
    // `quoin local` looks for quoinctl beside the link's target.
    for (name, binary) in [
        ("quoin", binaries::quoin()),
        ("quoinctl", binaries::quoinctl()),
    ] {
        symlink(binary.unwrap(), clone.join("target/quick").join(name)).unwrap();
    }
    let [first, client, ..] = readme_commands();
    let start = format!("exec {}", first.strip_prefix("cargo quick && ").unwrap());

    let mut plain = shell("plain", &start, clone);
    let said = output_with(&mut plain, "Ctrl-C").await;
    assert_eq!(run(client, clone).await, "OK\nhello\nworld\n");
    let saved = run(". quoin-local/env; quoinctl snapshot save backup.db", clone).await;
    assert!(saved.contains("Snapshot saved at backup.db"), "{saved}");
    let mut second = shell("second", &start, clone);
    output_with(&mut second, "another quoin local runs").await;

    // The default ports are busy now.
    let mut secure = shell("secure", &format!("{start} --tls"), clone);
    let said_secure = output_with(&mut secure, "Ctrl-C").await;
    assert!(said_secure.contains("2379 is in use"), "{said_secure}");
    assert!(said_secure.contains("ENDPOINTS=https://"), "{said_secure}");
    kill_and_restart(&mut secure, &said_secure, clone).await;
    browse_console(&said_secure, clone).await;
    let anonymous = ". quoin-local-tls/env; unset ETCDCTL_CERT ETCDCTL_KEY
        ! quoinctl get hello --dial-timeout=1s --command-timeout=1s";
    let refusal = run(anonymous, clone).await;
    assert!(refusal.contains("certificate"), "{refusal}");
    stop(secure).await;

    // A member whose port is taken stays down, and starts once it is free.
    stop(plain).await;
    let (_, address) = said.split_once("clients http://").unwrap();
    let taken = TcpListener::bind(address.split_once(' ').unwrap().0).unwrap();
    let mut plain = shell("again", &start, clone);
    let said = output_with(&mut plain, "kill -USR1").await;
    assert!(said.contains("cannot start m1: port"), "{said}");
    assert!(said.contains("from an earlier run"), "{said}");
    let address = taken.local_addr().unwrap();
    drop(taken);
    quoin_tests::ports::wait_closed("127.0.0.1", address.port());
    restart(&mut plain, ". quoin-local/env", clone).await;
    stop(plain).await;
}

/// Opens the printed address of the console as a browser does, which has no certificate.
async fn browse_console(said: &str, clone: &Path) {
    let (_, address) = said.split_once("console is at http://").unwrap();
    let (host, path) = address.lines().next().unwrap().split_once('/').unwrap();
    let ask = |start: &str, headers: &str, body: &str| {
        let mut socket = TcpStream::connect(host).unwrap();
        let length = body.len();
        let fixed = format!("Host: {host}\r\nConnection: close\r\nContent-Length: {length}");
        let request = format!("{start} HTTP/1.1\r\n{fixed}\r\n{headers}\r\n{body}");
        socket.write_all(request.as_bytes()).unwrap();
        std::io::read_to_string(socket).unwrap()
    };
    for start in ["GET /console/", "GET /console?key=", "GET /console?key=0"] {
        assert!(ask(start, "", "").starts_with("HTTP/1.1 403"), "{start}");
    }
    let redirect = ask(&format!("GET /{path}"), "", "");
    let (_, cookie) = redirect.split_once("Set-Cookie: ").unwrap();
    let cookie = format!("Cookie: a=b; {}\r\n", cookie.split_once(';').unwrap().0);
    assert!(ask("GET /console/", &cookie, "").contains("<html"));
    let call = |origin: &str, route: &str, body: &str| {
        let headers = format!("{cookie}Origin: {origin}\r\nX-Quoin-Console: 1\r\n");
        ask(&format!("POST /console/api/{route}"), &headers, body)
    };
    let (own, hello) = (format!("http://{host}"), r#"{"key":"aGVsbG8="}"#);
    let found = call(&own, "kv/range", hello);
    assert!(found.contains("d29ybGQ="), "{found}");
    let foreign = call("http://127.0.0.1:1", "kv/range", hello);
    assert!(foreign.starts_with("HTTP/1.1 403"), "{foreign}");
    let enable = ". quoin-local-tls/env; quoinctl user add root:pw; quoinctl auth enable";
    run(enable, clone).await;
    let login = call(
        &own,
        "auth/authenticate",
        r#"{"name":"root","password":"pw"}"#,
    );
    assert!(login.contains("\"token\""), "{login}");
}

/// Pastes every command of `said`, the last of which kills a member, and then the remedy.
async fn kill_and_restart(local: &mut Process, said: &str, clone: &Path) {
    let commands = commands_in(said);
    let pasted = run(&commands.join("\n"), clone).await;
    assert!(pasted.starts_with("OK\nhello\nworld\n"), "{pasted}");
    assert!(pasted.contains("m3"), "{pasted}");
    let said = output_with(local, "kill -USR1").await;
    assert!(said.contains("The others serve on. To start m1"), "{said}");
    let exports = commands.into_iter().filter(|it| it.starts_with("export "));
    let exports = exports.collect::<Vec<_>>().join("\n");
    run(&until_success(&exports, "put while down"), clone).await;
    restart(local, &exports, clone).await;
}

/// Pastes the last command that was printed, and waits until all three members are healthy.
async fn restart(local: &mut Process, exports: &str, clone: &Path) {
    run(commands_in(&local.output()).last().unwrap(), clone).await;
    output_with(local, "m1 runs again").await;
    let health = run(&until_success(exports, "endpoint health"), clone).await;
    assert!(health.matches("is healthy").count() >= 3, "{health}");
}

fn until_success(exports: &str, verb: &str) -> String {
    format!("{exports}\nuntil quoinctl {verb}; do sleep 0.1; done")
}

fn commands_in(said: &str) -> Vec<&str> {
    let lines = said.lines().filter_map(|line| line.strip_prefix("    "));
    lines.collect()
}

async fn output_with(process: &mut Process, text: &str) -> String {
    process.wait_output(text, wait::DEADLINE * 2).await.unwrap();
    process.output()
}

async fn stop(mut local: Process) {
    local.terminate().unwrap();
    local.wait_ended(wait::DEADLINE).await.unwrap();
}

async fn run(script: &str, clone: &Path) -> String {
    let _ = fs::remove_file(clone.join("paste.log"));
    let mut process = shell("paste", script, clone);
    let status = process.wait_ended(wait::DEADLINE * 2).await.unwrap();
    assert!(status.success(), "{script}\n{}", process.output());
    process.output()
}

fn shell(name: &str, script: &str, clone: &Path) -> Process {
    let script = format!("cd \"$0\"\n{script}");
    let arguments = [OsString::from("-ec"), script.into(), clone.into()];
    let log = clone.join(format!("{name}.log"));
    let environment = [("PATH".to_owned(), env::var("PATH").unwrap())];
    Process::spawn(name, Path::new("/bin/sh"), &arguments, &environment, &log).unwrap()
}
