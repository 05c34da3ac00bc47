//! The program `interop` on a machine without the programs that its cases need.

use std::process::Command;

#[test]
fn a_missing_release_fails_the_live_move_and_is_named() {
    let mut interop = Command::new(env!("CARGO_BIN_EXE_interop"));
    let empty = tempfile::tempdir().unwrap();
    let output = interop
        .arg("live-move")
        .env("PATH", empty.path())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("etcd 3.4 is not in PATH"), "{text}");
}
