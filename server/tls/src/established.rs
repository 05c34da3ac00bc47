//! Ends established connections whose certificates a reloaded revocation list names.
//!
//! Only credentials with a list track their connections. The thread that reloads the list compares
//! it with each of them once; a connection itself only reads a flag when it reads or writes.

use std::{
    io,
    sync::{Arc, Mutex, OnceLock, PoisonError, Weak},
    task::{Context, Poll},
};

use futures_util::task::AtomicWaker;

use crate::{
    Cause, HandshakeError,
    certificate::shorten,
    reload::Reloading,
    revocation::{Revocations, Serials},
};

/// A revocation file and the open connections that it applies to.
#[derive(Debug)]
pub(crate) struct Established {
    pub(crate) lists: Reloading<Revocations, 1>,
    /// Closed connections are removed before the vector would grow.
    connections: Mutex<Vec<Weak<Tracked>>>,
}

/// The part of a connection that a reload can reach.
#[derive(Debug)]
pub(crate) struct Tracked {
    serials: Serials,
    common_name: String,
    /// Set once, when the certificate is revoked.
    refusal: OnceLock<HandshakeError>,
    /// By [`Direction`]; different tasks may read and write.
    wakers: [AtomicWaker; 2],
}

#[derive(Clone, Copy)]
pub(crate) enum Direction {
    Read,
    Write,
}

impl Established {
    pub(crate) fn new(lists: Reloading<Revocations, 1>) -> Self {
        let connections = Mutex::default();
        Self { lists, connections }
    }

    /// Tracks a connection until the result is dropped.
    pub(crate) fn track(&self, serials: Serials, common_name: &str) -> Arc<Tracked> {
        let tracked = Arc::new(Tracked {
            serials,
            common_name: shorten(common_name),
            refusal: OnceLock::new(),
            wakers: Default::default(),
        });
        let mut connections = self
            .connections
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if connections.len() == connections.capacity() {
            connections.retain(|one| one.strong_count() > 0);
            let open_count = connections.len();
            connections.reserve(open_count);
        }
        connections.push(Arc::downgrade(&tracked));
        drop(connections);
        // A reload between the verification and the line above has missed this connection.
        tracked.compare(&self.lists.current());
        tracked
    }

    /// Reloads the file if it has changed, and ends the connections that it revokes. Blocks.
    pub(crate) fn refresh(&self) {
        if self.lists.refresh() {
            let lists = self.lists.current();
            let connections = self
                .connections
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clone();
            connections
                .iter()
                .filter_map(Weak::upgrade)
                .for_each(|one| one.compare(&lists));
        }
    }
}

impl Tracked {
    /// Runs one `poll` of the connection, unless its certificate is revoked.
    pub(crate) fn guard<T>(
        &self,
        direction: Direction,
        context: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.check()?;
        let polled = poll(context);
        if polled.is_pending() {
            self.wakers[direction as usize].register(context.waker());
            self.check()?;
        }
        polled
    }

    fn check(&self) -> io::Result<()> {
        self.refusal
            .get()
            .map_or(Ok(()), |refusal| Err(refusal.clone().into()))
    }

    fn compare(&self, lists: &Revocations) {
        if let Err(error) = lists.check(&self.serials)
            && self
                .refusal
                .set(HandshakeError::new(Cause::Certificate, error.to_string()))
                .is_ok()
        {
            self.wakers.iter().for_each(AtomicWaker::wake);
            tracing::warn!(
                "common-name" = self.common_name,
                %error,
                "closing a connection whose certificate is revoked"
            );
        }
    }
}
