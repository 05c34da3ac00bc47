//! Reading passwords from standard input, without echo if that is a terminal.
//!
//! Input is read byte by byte and unbuffered: what follows the password's line belongs to
//! the command, for example the lines of a transaction.

use std::io::{self, IsTerminal};

use rustix::process::{Signal, getpid, kill_process};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

/// Prints `prompt` and reads one line. The prompt goes to standard output, as in etcdctl.
pub(crate) fn ask(prompt: &str) -> io::Result<String> {
    let print = |text: &str| {
        let written = crate::output::write(text.as_bytes());
        written.map_err(|failure| io::Error::other(failure.text))
    };
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        print(prompt)?;
        let line = read_line(None);
        print("\n")?;
        return line;
    }
    let normal = tcgetattr(&stdin)?;
    let mut hidden = normal.clone();
    // Ctrl-C ends the line instead of the process, so that echo is restored first.
    let interrupt = normal.special_codes[SpecialCodeIndex::VINTR];
    hidden.local_modes -= LocalModes::ECHO | LocalModes::ECHONL | LocalModes::ISIG;
    hidden.special_codes[SpecialCodeIndex::VEOL] = interrupt;
    tcsetattr(&stdin, OptionalActions::Now, &hidden)?;
    let line = print(prompt).and_then(|()| read_line(Some(interrupt)));
    tcsetattr(&stdin, OptionalActions::Now, &normal)?;
    print("\n")?;
    if line
        .as_ref()
        .is_err_and(|error| error.kind() == io::ErrorKind::Interrupted)
    {
        kill_process(getpid(), Signal::INT)?;
    }
    line
}

/// The first word of the next line, for `--interactive=false`.
pub(crate) fn read_word() -> io::Result<String> {
    let line = read_line(None)?;
    Ok(line
        .split_whitespace()
        .next()
        .unwrap_or_default()
        .to_owned())
}

/// One line without the spaces around it. Fails at the byte `interrupt`.
fn read_line(interrupt: Option<u8>) -> io::Result<String> {
    let mut line = Vec::new();
    let mut byte = [0];
    while rustix::io::retry_on_intr(|| rustix::io::read(io::stdin(), &mut byte))? == 1 {
        match byte {
            [b'\n'] => break,
            [byte] if Some(byte) == interrupt => return Err(io::ErrorKind::Interrupted.into()),
            _ if line.len() == LINE_BYTES_MAX => {
                let text = format!("the password is longer than {LINE_BYTES_MAX} bytes");
                return Err(io::Error::other(text));
            }
            [byte] => line.push(byte),
        }
    }
    let line = String::from_utf8(line);
    let line = line.map_err(|_| io::Error::other("the password is not UTF-8"))?;
    Ok(line.trim().to_owned())
}

/// The longest line of a terminal. Servers accept passwords of up to 72 bytes.
const LINE_BYTES_MAX: usize = 4096;
