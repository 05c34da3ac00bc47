//! The program alone. With this suite, `cargo test` also builds `quoinctl` in parallel with the
//! rest, where the cluster suite would otherwise wait for it.

use std::process::Command;

#[test]
fn the_version_is_the_release() {
    let expected = concat!("quoinctl version: ", env!("CARGO_PKG_VERSION"), "\n");
    for argument in ["version", "--version"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quoinctl"));
        let output = command.arg(argument).output().unwrap();
        assert!(output.stdout.starts_with(expected.as_bytes()), "{output:?}");
    }
}
