//! A network partition around one member: while it is set, the member's peer connections stall.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quoin_raft::transport::{Accepted, Connection, Transport};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// `Some` while the partition is set, with the tasks that wait for its end.
#[derive(Debug, Default)]
pub(crate) struct Partition(Mutex<Option<Vec<Waker>>>);

impl Partition {
    pub(crate) fn set(&self, is_set: bool) {
        let woken = std::mem::replace(&mut *self.0.lock(), is_set.then(Vec::new));
        woken.into_iter().flatten().for_each(Waker::wake);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.lock().is_some()
    }

    /// `transport` behind this partition.
    pub(crate) fn around(self: Arc<Self>, transport: Arc<dyn Transport>) -> Arc<dyn Transport> {
        Arc::new(Behind(self, transport))
    }

    /// Waits until the partition is not set.
    pub(crate) async fn open(&self) {
        std::future::poll_fn(|context| self.poll_open(context)).await;
    }

    fn poll_open(&self, context: &Context<'_>) -> Poll<()> {
        let mut waiting = self.0.lock();
        let Some(wakers) = &mut *waiting else {
            return Poll::Ready(());
        };
        if !wakers.iter().any(|waker| waker.will_wake(context.waker())) {
            wakers.push(context.waker().clone());
        }
        Poll::Pending
    }

    fn gate(
        self: &Arc<Self>,
        opening: BoxFuture<'static, io::Result<Connection>>,
    ) -> BoxFuture<'static, io::Result<Connection>> {
        let partition = Arc::clone(self);
        Box::pin(async move {
            partition.open().await;
            let connection = opening.await?;
            Ok(Connection {
                reader: Box::new(Behind(Arc::clone(&partition), connection.reader)),
                writer: Box::new(Behind(partition, connection.writer)),
                address: connection.address,
            })
        })
    }
}

/// A transport, or one direction of a connection, behind a partition.
struct Behind<T>(Arc<Partition>, T);

impl Transport for Behind<Arc<dyn Transport>> {
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Connection>> {
        self.0.gate(self.1.connect(url))
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Accepted>> {
        Box::pin(async move {
            let Accepted { address, handshake } = self.1.accept().await?;
            let handshake = self.0.gate(handshake);
            Ok(Accepted { address, handshake })
        })
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Behind<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.0.poll_open(context));
        Pin::new(&mut self.1).poll_read(context, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Behind<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.0.poll_open(context));
        Pin::new(&mut self.1).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.1).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.1).poll_shutdown(context)
    }
}
