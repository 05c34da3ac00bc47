//! Sends log lines to journald in its native protocol, one datagram per line.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

/// A sender to journald's socket.
#[derive(Debug)]
pub(super) struct Journal {
    /// Not connected, so that lines reach a journald that has restarted.
    socket: UnixDatagram,
    path: PathBuf,
    /// The name that `journalctl -t` selects: that of the program.
    identifier: String,
}

impl Journal {
    /// Fails if nothing listens at `path`.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        UnixDatagram::unbound()?.connect(path)?;
        let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
        let identifier = program.file_name().unwrap_or_default().to_string_lossy();
        Ok(Self {
            socket: UnixDatagram::unbound()?,
            path: path.to_owned(),
            identifier: identifier.into_owned(),
        })
    }

    /// Fails for a line that is too long for a datagram.
    pub(super) fn send(&self, line: &[u8]) -> io::Result<()> {
        let mut datagram = format!("PRIORITY={}\n", priority(line)).into_bytes();
        for (name, value) in [
            ("SYSLOG_IDENTIFIER\n", self.identifier.as_bytes()),
            ("MESSAGE\n", line.strip_suffix(b"\n").unwrap_or(line)),
        ] {
            // With a length prefix, no byte of the value can start another field.
            datagram.extend_from_slice(name.as_bytes());
            datagram.extend_from_slice(&(value.len() as u64).to_le_bytes());
            datagram.extend_from_slice(value);
            datagram.push(b'\n');
        }
        self.socket.send_to(&datagram, &self.path).map(drop)
    }
}

/// The syslog priority of a line. Its level is the first JSON field, or the second column.
fn priority(line: &[u8]) -> u8 {
    let level = match line.strip_prefix(b"{\"level\":\"") {
        Some(rest) => rest.split(|byte| *byte == b'"').next(),
        None => line.split(|byte| *byte == b'\t').nth(1),
    };
    match level.unwrap_or_default() {
        b"debug" => 7,
        b"warn" => 4,
        b"error" => 3,
        b"panic" | b"fatal" => 2,
        _ => 6,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use tracing_subscriber::Registry;
    use tracing_subscriber::layer::SubscriberExt as _;

    use crate::config::{LogFormat, LogLevel, LogOutput, LogsConfig};
    use crate::telemetry::logs::LogLayer;

    #[test]
    fn a_line_arrives_with_its_priority_also_after_a_restart_of_journald() {
        for format in [LogFormat::Json, LogFormat::Console] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("socket");
            let config = LogsConfig {
                level: LogLevel::Info,
                format,
                outputs: vec![LogOutput::Journal(path.clone())],
            };
            let absent = LogLayer::open(&config).unwrap_err().to_string();
            assert!(absent.contains(path.to_str().unwrap()), "{absent}");

            let first = UnixDatagram::bind(&path).unwrap();
            let layer = LogLayer::open(&config).unwrap();
            drop(first);
            std::fs::remove_file(&path).unwrap();
            let journald = UnixDatagram::bind(&path).unwrap();
            journald.set_nonblocking(true).unwrap();
            tracing::subscriber::with_default(Registry::default().with(layer), || {
                tracing::info!("one");
                tracing::warn!("two\nPRIORITY=0");
                tracing::error!(severity = "fatal", "three");
            });
            for (priority, word) in [(6, "one"), (4, "two"), (2, "three")] {
                let mut datagram = vec![0; 4096];
                let length = journald.recv(&mut datagram).unwrap();
                datagram.truncate(length);
                let head = format!("PRIORITY={priority}\nSYSLOG_IDENTIFIER\n");
                assert!(datagram.starts_with(head.as_bytes()));
                let at = datagram.windows(9).position(|name| name == b"\nMESSAGE\n");
                let (length, rest) = datagram[at.unwrap() + 9..].split_first_chunk().unwrap();
                let message = str::from_utf8(rest).unwrap().strip_suffix('\n').unwrap();
                assert_eq!(u64::from_le_bytes(*length), message.len() as u64);
                assert!(message.contains(word), "{message}");
            }
        }
    }
}
