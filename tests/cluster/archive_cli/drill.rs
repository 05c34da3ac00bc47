//! The drill of docs/backup.md runs as written, but on free ports.

use std::{env, ffi::OsString, os::unix::fs::symlink, path::Path};

use quoin_tests::{binaries, ports, process::Process, wait};

const PAGE: &str = include_str!("../../../docs/backup.md");

#[tokio::test]
async fn the_drill_runs_as_written() {
    let (_, section) = PAGE.split_once("### A drill").unwrap();
    let drill = section
        .split("```")
        .nth(1)
        .unwrap()
        .strip_prefix("sh")
        .unwrap();
    let port = || format!(":{}", ports::free().unwrap());
    let drill = drill
        .replace(":23790", &port())
        .replace(":23800 ", &(port() + " "));
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    symlink(binaries::quoin().unwrap(), folder.join("quoin")).unwrap();
    symlink(binaries::quoinctl().unwrap(), folder.join("quoinctl")).unwrap();
    // The traps end the member if the drill fails or hangs.
    let script = format!("cd \"$0\"; trap 'kill -9 $! || :' EXIT; trap 'exit 1' TERM{drill}");
    let arguments = [OsString::from("-ec"), script.into(), folder.into()];
    let path = [(
        "PATH".to_owned(),
        format!("{}:{}", folder.display(), env::var("PATH").unwrap()),
    )];
    let log = folder.join("drill.log");
    let mut shell = Process::spawn("drill", Path::new("/bin/sh"), &arguments, &path, &log).unwrap();
    let ended = shell.wait_ended(wait::DEADLINE * 4).await;
    if ended.is_err() {
        shell.terminate().unwrap();
        shell.wait_ended(wait::DEADLINE).await.unwrap();
    }
    let said = shell.output();
    assert!(
        ended.is_ok_and(|it| it.success()) && said.contains("\nblue\nhello\n"),
        "{said}"
    );
}
