//! Holds client connections until the member is ready, and lets inspections pass.
//!
//! A gRPC client sends its calls to every member that has finished the TLS or HTTP/2 handshake. So
//! a held connection gets no byte, as if it were still in the kernel's backlog.

use quoin_proto::{INSPECTION_PROTOCOL, INSPECTION_SETTING};
use tokio::io::AsyncReadExt as _;
use tokio_util::sync::CancellationToken;

use super::{opening::Io, rewind::Rewind};

/// The bytes that are read from a held connection, to find its mark or its end. A ClientHello fits.
const HELD_BYTES_MAX: usize = 16 << 10;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const SETTINGS: u8 = 4;
const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];

/// Returns the connection with all its bytes once it may be served; `None` if the client gave up.
pub(super) async fn pass(
    mut socket: Box<dyn Io>,
    ready: &CancellationToken,
) -> Option<Box<dyn Io>> {
    let mut held = Vec::new();
    while !ready.is_cancelled() && !is_inspection(&held) {
        let mut rest = (&mut socket).take((HELD_BYTES_MAX - held.len()) as u64);
        let has_room = rest.limit() > 0;
        tokio::select! {
            read = rest.read_buf(&mut held), if has_room => {
                read.ok().filter(|it| *it > 0)?;
            }
            () = ready.cancelled() => {}
        }
    }
    Some(match held.is_empty() {
        true => socket,
        false => Box::new(Rewind::after(held, socket)),
    })
}

/// The mark grants nothing: `Context::admit` refuses every call for data until the member is ready.
fn is_inspection(start: &[u8]) -> bool {
    if let Some([0, 0, length, SETTINGS, 0, 0, 0, 0, 0, rest @ ..]) = start.strip_prefix(PREFACE) {
        let (settings, _) = rest.as_chunks::<6>();
        return settings.iter().take(usize::from(*length) / 6).any(|it| {
            it[..2] == MAX_CONCURRENT_STREAMS && it[2..] == INSPECTION_SETTING.to_be_bytes()
        });
    }
    start
        .first()
        .copied()
        .is_some_and(quoin_tls::is_handshake_start)
        && memchr::memmem::find(start, INSPECTION_PROTOCOL.as_bytes()).is_some()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncWriteExt as _, duplex};
    use tokio::time::timeout;

    use super::*;

    #[test]
    fn only_the_first_frame_can_have_the_mark() {
        let opening = |length| [PREFACE, &[0, 0, length], b"\x04\0\0\0\0\0\0\x03QUOI"].concat();
        assert!(is_inspection(&opening(6)));
        assert!(!is_inspection(&opening(0)));
        assert!((0..opening(6).len()).all(|end| !is_inspection(&opening(6)[..end])));
        assert!(!is_inspection(b"GET /quoin-inspection HTTP/1.1"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_held_connection_loses_no_byte() {
        let (mut client, server) = duplex(4 * HELD_BYTES_MAX);
        let sent = Vec::from_iter((0..251).cycle().take(2 * HELD_BYTES_MAX));
        client.write_all(&sent).await.unwrap();
        let ready = CancellationToken::new();
        let mut passing = Box::pin(pass(Box::new(server), &ready));
        assert!(
            timeout(Duration::from_secs(600), &mut passing)
                .await
                .is_err()
        );
        ready.cancel();
        let mut received = vec![0; sent.len()];
        passing
            .await
            .unwrap()
            .read_exact(&mut received)
            .await
            .unwrap();
        assert_eq!(received, sent);
    }

    #[tokio::test]
    async fn a_client_that_gives_up_frees_its_place() {
        let (mut client, server) = duplex(64);
        client.write_all(PREFACE).await.unwrap();
        drop(client);
        assert!(
            pass(Box::new(server), &CancellationToken::new())
                .await
                .is_none()
        );
    }
}
