//! A stream that counts the bytes that it reads, which tells a slow server from a silent one.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;

pub(crate) struct Counted<T> {
    stream: T,
    received: Arc<Received>,
}

pub(crate) fn count<T>(stream: T) -> (Counted<T>, Arc<Received>) {
    let received = Arc::<Received>::default();
    (
        Counted {
            stream,
            received: received.clone(),
        },
        received,
    )
}

/// Counts what the server has sent.
#[derive(Debug, Default)]
pub(crate) struct Received {
    bytes: AtomicUsize,
    first: Notify,
}

impl Received {
    /// Wraps around.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Waits for the server's first byte. Only the dialer calls it, once.
    pub(crate) async fn first(&self) {
        self.first.notified().await;
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Counted<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        let read_bytes = buffer.filled().len() - before;
        if read_bytes > 0 && self.received.bytes.fetch_add(read_bytes, Ordering::Relaxed) == 0 {
            self.received.first.notify_one();
        }
        polled
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Counted<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
