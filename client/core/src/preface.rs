//! Waiting for the server to accept a new connection.
//!
//! In TLS 1.3 the client's handshake ends before the server has checked the client's
//! certificate: a rejection is the first thing that the client reads. Left to the HTTP/2
//! library it would look like a connection that broke during a call, without a cause and
//! with the call possibly executed. So the dialer sends the fixed first bytes of HTTP/2
//! itself and waits for the server's first byte before any call is sent. The same wait
//! detects plain text sent to a TLS port.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, ReadBuf};

/// A TCP or Unix connection, with or without TLS.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// A connection on which [`PREFACE`] has been sent. It drops the HTTP/2 library's own copy.
pub(crate) struct Prefaced {
    stream: BufReader<Box<dyn Transport>>,
    /// Bytes of the library's preface that are still to be dropped.
    skip_bytes: usize,
}

/// Sends the preface and waits for the answer, for at most [`WAIT_MAX`].
///
/// # Errors
/// The server sent a TLS alert, closed the connection, or does not speak HTTP/2.
pub(crate) async fn exchange(stream: Box<dyn Transport>) -> io::Result<Prefaced> {
    // Only the first byte is needed here; larger reads bypass the buffer.
    let mut stream = BufReader::with_capacity(1, stream);
    let sent = async {
        stream.write_all(PREFACE).await?;
        stream.flush().await
    };
    let sent = sent.await;
    // Read even if the write failed: the server's alert says why it closed the connection.
    if let Ok(answer) = tokio::time::timeout(WAIT_MAX, stream.fill_buf()).await {
        match answer?.first() {
            // The high byte of the length of a SETTINGS frame.
            Some(0) => {}
            Some(_) => return Err(io::Error::other("the server does not answer in HTTP/2")),
            None => return Err(ErrorKind::UnexpectedEof.into()),
        }
    }
    sent?;
    Ok(Prefaced {
        stream,
        skip_bytes: PREFACE.len(),
    })
}

impl AsyncRead for Prefaced {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Prefaced {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.skip_bytes == 0 {
            return Pin::new(&mut self.stream).poll_write(context, bytes);
        }
        let skipped = self.skip_bytes.min(bytes.len());
        self.skip_bytes -= skipped;
        Poll::Ready(Ok(skipped))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// How every HTTP/2 connection begins (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A server may stay silent until it has the client's SETTINGS too. After this time the
/// HTTP/2 library sends them, and the dialer goes on waiting.
const WAIT_MAX: Duration = Duration::from_secs(1);
