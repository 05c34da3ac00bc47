//! The commands at the head of docs/moving.md, taken from the page.

use std::{ffi::OsString, path::Path};

use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{binaries, moving, process::Process};

use super::support::refusal;
use crate::support::put;

#[tokio::test]
async fn the_five_commands_run_as_written() {
    let page = include_str!("../../../docs/moving.md").replace("\\\n", "");
    let blocks = page.split("\n## ").nth(1).unwrap().split("```sh\n").skip(1);
    let commands: Vec<_> = blocks
        .flat_map(|it| it.split("```").next().unwrap().lines())
        .collect();
    assert_eq!(commands.len(), 5);

    let etcd = Cluster::start(moving::as_etcd(Options::new(1)))
        .await
        .unwrap();
    put(&etcd, 0, "hello", "world").await;
    // The page has fixed ports, so each run takes loopback addresses of its own.
    let [high, low] = etcd.member(0).unwrap().client_port.to_be_bytes();
    let host = |n: u8| format!("127.{high}.{low}.{n}");
    let (folder, programs) = (
        tempfile::tempdir().unwrap(),
        [binaries::quoin(), binaries::quoinctl()],
    );
    let path = programs
        .map(|it| it.unwrap().parent().unwrap().display().to_string())
        .join(":");
    let run = |log: &str, n: u8, command: &str| {
        let members = [1, 2, 3]
            .map(|n| format!("q{n}=http://{}:2480", host(n)))
            .join(",");
        let variables = [
            ("PATH", path.clone()),
            ("OLD", etcd.url(0)),
            ("NEW", members),
            ("NAME", format!("q{n}")),
            ("HOST", host(n)),
            ("ETCD_ELECTION_TIMEOUT", "3000".to_owned()),
        ];
        let script = format!("cd '{}' && exec {command}", folder.path().display());
        Process::spawn(
            log,
            Path::new("/bin/sh"),
            &["-c", &script].map(OsString::from),
            &variables.map(|(name, value)| (name.to_owned(), value)),
            &folder.path().join(log),
        )
        .unwrap()
    };

    let _members = [1, 2, 3].map(|n| run(&format!("member{n}"), n, commands[0]));
    let (put, mut output) = (
        "quoinctl --endpoints=$HOST:2479 put hello again --prev-kv",
        String::new(),
    );
    for command in commands[1..].iter().chain([&put]) {
        let mut process = run("quoinctl", 1, command);
        let status = process.wait_ended(moving::DEADLINE).await.unwrap();
        output = process.output();
        assert!(status.success(), "{command}: {output}");
    }
    assert!(output.ends_with("hello\nworld\n"), "{output}");
    assert_eq!(refusal(&etcd).await, "etcdserver: corrupt cluster");
}
