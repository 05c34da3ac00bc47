//! The commands under "Three hosts" in docs/install.md form a cluster that serves.
//!
//! A shell runs them as the page has them, but on loopback addresses, free ports and temporary
//! directories. Only Linux answers on every address of 127.0.0.0/8.
#![cfg(target_os = "linux")]

use std::{env, ffi::OsString, path::Path};

use quoin_tests::{binaries, ports::Reservation, process::Process, wait};

const PAGE: &str = include_str!("../../docs/install.md");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_for_three_hosts_form_a_cluster() {
    let (_, section) = PAGE.split_once("## Three hosts").unwrap();
    let ports = Reservation::pair().unwrap();
    let section = section
        .replace("10.0.0.", "127.71.5.")
        .replace(":2379", ":CLIENT_PORT")
        .replace(":2380", &format!(":{}", ports[1].port()))
        .replace(":CLIENT_PORT", &format!(":{}", ports[0].port()));
    let blocks = section.split("```sh\n").skip(1);
    let mut blocks = blocks.map(|rest| rest.split_once("```").unwrap().0);
    let (start, check) = (blocks.next().unwrap(), blocks.next().unwrap());

    let folder = tempfile::tempdir().unwrap();
    let mut members = [1, 2, 3].map(|number| {
        let name = format!("m{number}");
        let script = start
            .replace(
                "NAME=m1 HOST=127.71.5.1",
                &format!("NAME={name} HOST=127.71.5.{number}"),
            )
            .replace("\nquoin ", "\nexec quoin ")
            .replace("/var/lib/quoin", &name);
        shell(&name, &script, folder.path())
    });
    for member in &mut members {
        let ready = member.wait_output("ready to serve client requests", wait::DEADLINE);
        ready.await.unwrap();
    }

    let mut client = shell("check", check, folder.path());
    let status = client.wait_ended(wait::DEADLINE).await.unwrap();
    let output = client.output();
    assert!(status.success(), "{output}");
    assert_eq!(output.matches("is healthy").count(), 3, "{output}");
    assert!(output.ends_with("OK\ngreeting\nhello\n"), "{output}");
}

/// Runs `script` in `folder`, with the binaries under test first in `PATH`.
fn shell(name: &str, script: &str, folder: &Path) -> Process {
    let quoinctl = binaries::quoinctl().unwrap();
    let programs = quoinctl.parent().unwrap().display();
    let path = format!("{programs}:{}", env::var("PATH").unwrap());
    let script = format!("cd '{}'\n{script}", folder.display());
    let arguments = ["-ec", &script].map(OsString::from);
    let log = folder.join(format!("{name}.log"));
    let environment = [("PATH".to_owned(), path)];
    Process::spawn(name, Path::new("/bin/sh"), &arguments, &environment, &log).unwrap()
}
