//! An established TLS connection.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::{
    HandshakeError, PeerCertificate,
    error::{Side, tls_error},
    established::{Direction, Tracked},
};

/// A TLS connection over `S`. Written bytes may stay buffered until it is flushed.
///
/// A received alert is a read error that holds a [`HandshakeError`]. A connection that closes
/// without `close_notify` reads as a normal end: HTTP and the peer protocol frame their messages.
/// Once a reloaded list revokes the other side's certificate, reads and writes fail.
#[derive(Debug)]
pub struct TlsStream<S> {
    inner: Box<Inner<S>>,
    peer: Option<PeerCertificate>,
    /// `None` without a revocation list.
    tracked: Option<Arc<Tracked>>,
}

type Inner<S> = tokio_rustls::TlsStream<S>;

impl<S> TlsStream<S> {
    pub(crate) fn new(
        inner: tokio_rustls::TlsStream<S>,
        peer: Option<PeerCertificate>,
        tracked: Option<Arc<Tracked>>,
    ) -> Self {
        let inner = Box::new(inner);
        Self {
            inner,
            peer,
            tracked,
        }
    }

    /// The other side's certificate, if it was verified.
    pub fn peer(&self) -> Option<&PeerCertificate> {
        self.peer.as_ref()
    }

    /// The protocol agreed by ALPN.
    pub fn alpn(&self) -> Option<&[u8]> {
        self.inner.get_ref().1.alpn_protocol()
    }

    /// Lets one write take up to `bytes`, in place of 64 KiB. The buffer grows only as needed.
    pub fn set_write_limit(&mut self, bytes: usize) {
        match &mut *self.inner {
            tokio_rustls::TlsStream::Client(stream) => {
                stream.get_mut().1.set_buffer_limit(Some(bytes))
            }
            tokio_rustls::TlsStream::Server(stream) => {
                stream.get_mut().1.set_buffer_limit(Some(bytes))
            }
        }
    }

    /// The underlying stream.
    pub fn get_ref(&self) -> &S {
        self.inner.get_ref().0
    }
}

impl<S: Unpin> TlsStream<S> {
    fn poll<T>(
        &mut self,
        direction: Direction,
        context: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut Inner<S>>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let inner = Pin::new(&mut *self.inner);
        match &self.tracked {
            None => poll(inner, context),
            Some(tracked) => tracked.guard(direction, context, |context| poll(inner, context)),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = self.poll(Direction::Read, context, |inner, context| {
            inner.poll_read(context, buffer)
        });
        let Err(error) = ready!(read) else {
            return Poll::Ready(Ok(()));
        };
        Poll::Ready(match tls_error(&error) {
            Some(alert @ rustls::Error::AlertReceived(_)) => {
                Err(HandshakeError::from_tls(alert, Side::Server).into())
            }
            None if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            _ => Err(error),
        })
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll(Direction::Write, context, |inner, context| {
            inner.poll_write(context, bytes)
        })
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(Direction::Write, context, |inner, context| {
            inner.poll_write_vectored(context, slices)
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(Direction::Write, context, |inner, context| {
            inner.poll_flush(context)
        })
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(Direction::Write, context, |inner, context| {
            inner.poll_shutdown(context)
        })
    }
}
