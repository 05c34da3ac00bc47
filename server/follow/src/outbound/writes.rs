//! Writes that etcd cannot take once a later leader has begun its own.
//!
//! A leader can be frozen for any time between its last check and its send, and no comparison in a
//! transaction tells that its keys were created and deleted since. So etcd itself must refuse a
//! late write: it first gets the call's deadline, then a quorum confirms the leader, and only then
//! does the message follow. A successor is elected after that, and outwaits the deadline.
//! `settling` deals with the writes that etcd has taken, and has not answered.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use futures_util::future::{join, join_all};

use crate::error::{Error, Result};
use crate::source::{Connection, DELIVERY_TIMEOUT, Prepared, path};
use crate::{member::TICK, session::Session};

/// etcd's default for a request. A successor must know it, so it depends on no flag.
pub(super) const DEADLINE: Duration = Duration::from_secs(7);
// An older release's writes have no deadline, but their transport gives up.
const _: () = assert!(DEADLINE.as_secs() >= DELIVERY_TIMEOUT.as_secs());

/// Calls of one method.
pub(super) struct Writes<'a> {
    session: &'a Session,
    etcd: &'a Connection,
    path: &'static str,
    /// The oldest first.
    prepared: VecDeque<Prepared<'a>>,
}

/// Calls that a quorum has allowed.
pub(super) struct Confirmed<'a>(Vec<Prepared<'a>>);

impl<'a> Writes<'a> {
    pub(super) fn new(session: &'a Session, etcd: &'a Connection, path: &'static str) -> Self {
        let prepared = VecDeque::new();
        Self {
            session,
            etcd,
            path,
            prepared,
        }
    }

    pub(super) async fn confirm(&mut self, count: usize) -> Result<Confirmed<'a>> {
        // An older call has too little of its deadline left.
        self.prepared.retain(|it| it.began.elapsed() < TICK);
        self.prepare(count).await?;
        self.session.confirm().await?;
        Ok(Confirmed(self.prepared.drain(..count).collect()))
    }

    /// Sends one of `messages` in each of `calls`, and returns the replies in that order. Meanwhile
    /// it prepares up to `later_count` calls, which then cost no round trip of their own.
    pub(super) async fn send(
        &mut self,
        calls: Confirmed<'a>,
        messages: Vec<Bytes>,
        later_count: usize,
    ) -> Vec<Result<Bytes>> {
        let later_count = later_count.min(self.etcd.ahead_max(self.etcd.prepared_max()));
        // The next `confirm` meets a failure of the preparation again.
        let (mut replies, _) = join(calls.send(messages.clone()), self.prepare(later_count)).await;
        let denied = replies.iter_mut().zip(messages);
        let denied = denied.filter(|(reply, _)| matches!(reply, Err(Error::Denied { .. })));
        let (denied, messages): (Vec<_>, Vec<_>) = denied.unzip();
        if !denied.is_empty()
            && let Ok(calls) = self.log_in_and_confirm(denied.len()).await
        {
            for (reply, second) in denied.into_iter().zip(calls.send(messages).await) {
                *reply = second;
            }
        }
        replies
    }

    async fn prepare(&mut self, count: usize) -> Result<()> {
        debug_assert!(count <= self.etcd.prepared_max());
        let missing_count = count.saturating_sub(self.prepared.len());
        if missing_count > 0 {
            let calls = self.etcd.prepare(self.path, missing_count, DEADLINE);
            self.prepared.extend(calls.await?);
        }
        Ok(())
    }

    /// The token in the headers has expired. An ordinary call that needs one replaces it.
    async fn log_in_and_confirm(&mut self, count: usize) -> Result<Confirmed<'a>> {
        self.prepared.clear();
        self.etcd.call::<()>(path::ROLE_LIST, &()).await?;
        self.confirm(count).await
    }
}

impl Confirmed<'_> {
    async fn send(self, messages: Vec<Bytes>) -> Vec<Result<Bytes>> {
        debug_assert_eq!(self.0.len(), messages.len());
        let calls = self.0.into_iter().zip(messages);
        join_all(calls.map(|(call, message)| call.send(message))).await
    }
}
