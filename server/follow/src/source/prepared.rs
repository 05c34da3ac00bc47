//! Calls whose headers, with a deadline, reach the source before their message is known.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, try_join_all};
use tokio::{sync::oneshot, time::Instant};

use super::connection::{CALL_TIMEOUT, Connection};
use super::path;
use super::wire::{Call, Replies};
use crate::error::Result;

/// A call whose deadline already runs at the source. Dropping it cancels it.
pub(crate) struct Prepared<'a> {
    /// The deadline began no sooner.
    pub(crate) began: Instant,
    source: &'a Connection,
    deadline: Duration,
    message: oneshot::Sender<Bytes>,
    replies: BoxFuture<'a, Result<(Bytes, Replies)>>,
}

impl Connection {
    /// How many calls a task may prepare at a time. Two tasks then leave a stream for the call that
    /// ends a preparation.
    pub(crate) fn prepared_max(&self) -> usize {
        (self.calls_max() / 3).max(1)
    }

    /// How many prepared calls may wait while `held_count` other calls hold their streams. The call
    /// that ends a preparation needs one too.
    pub(crate) fn ahead_max(&self, held_count: usize) -> usize {
        self.calls_max().saturating_sub(held_count + 1)
    }

    /// Opens `count` calls. The source refuses a message that arrives more than `deadline` after
    /// this has returned, whatever becomes of this process.
    pub(crate) async fn prepare(
        &self,
        path: &'static str,
        count: usize,
        deadline: Duration,
    ) -> Result<Vec<Prepared<'_>>> {
        let opened = try_join_all((0..count).map(|_| self.open_empty(path, deadline)));
        let calls = self.timed(CALL_TIMEOUT, opened).await?;
        // The source reads headers in order, so the answer to a later call shows that it has them.
        self.call::<()>(path::STATUS, &()).await?;
        Ok(calls)
    }

    async fn open_empty(&self, path: &'static str, deadline: Duration) -> Result<Prepared<'_>> {
        let ((ask, asked), (message, given)) = (oneshot::channel(), oneshot::channel());
        let call = Call {
            path,
            message: Box::pin(async move {
                let _ = ask.send(());
                given.await.ok()
            }),
            deadline: Some(deadline),
            token: self.token().await,
            promotion: None,
            congestion: None,
        };
        let (began, mut replies) = (Instant::now(), self.send(call).boxed());
        tokio::select! {
            biased;
            Ok(()) = asked => Ok(Prepared { began, source: self, deadline, message, replies }),
            early = &mut replies => Err(early.err().unwrap_or_else(|| self.ended())),
        }
    }
}

impl Prepared<'_> {
    /// Sends the message, and returns the one reply.
    pub(crate) async fn send(self, message: Bytes) -> Result<Bytes> {
        // If the call has ended, its replies say why.
        let _ = self.message.send(message);
        self.source.only_reply(self.deadline, self.replies).await
    }
}
