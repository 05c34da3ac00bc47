//! The command that lock and watch run.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Stdio};

use tokio::signal::unix::{SignalKind, signal};

/// What lock and watch run. It has no input, as with etcdctl: that of this process belongs
/// to an interactive watch, or to the loop of a script.
pub(crate) fn program(words: &[Vec<u8>]) -> Command {
    // If the parent has left SIGCHLD ignored, the kernel discards the command's exit status. A
    // handler ends that, and outlives its stream.
    drop(signal(SignalKind::child()));
    let mut words = words.iter().map(|word| OsStr::from_bytes(word));
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).stdin(Stdio::null());
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn programs_have_no_input() {
        let words = ["readlink", "/proc/self/fd/0"].map(|word| word.as_bytes().to_vec());
        let child = program(&words).stdout(Stdio::piped()).spawn().unwrap();
        let output = child.wait_with_output().unwrap();
        assert_eq!(output.stdout, b"/dev/null\n");
    }
}
