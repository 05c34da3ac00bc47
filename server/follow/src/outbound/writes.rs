//! Writes to etcd that cannot take effect once a later leader has begun its own.
//!
//! A leader can be frozen for any time between its last check and its send, and no comparison in a
//! transaction tells that its keys were created and deleted since. So etcd itself must refuse a
//! late write: it first gets the call's deadline, then a quorum confirms the leader, and only then
//! does the message follow. A successor is elected after that, and outwaits the deadline.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use futures_util::future::{join, join_all};
use prost::Message;
use tokio::time::Instant;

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

    /// Sends `message` in each of `calls`. Meanwhile it prepares `later_count` calls, which then
    /// cost no round trip of their own.
    pub(super) async fn send(
        &mut self,
        calls: Confirmed<'a>,
        message: &Bytes,
        later_count: usize,
    ) -> Vec<Result<Bytes>> {
        // The next `confirm` meets a failure of the preparation again.
        let (mut replies, _) = join(calls.send(message), self.prepare(later_count)).await;
        let is_denied = |it: &Result<Bytes>| matches!(it, Err(Error::Denied { .. }));
        let denied_count = replies.iter().filter(|it| is_denied(it)).count();
        if denied_count > 0
            && let Ok(calls) = self.log_in_and_confirm(denied_count).await
        {
            replies.retain(|it| !is_denied(it));
            replies.extend(calls.send(message).await);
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
    async fn send(self, message: &Bytes) -> Vec<Result<Bytes>> {
        join_all(self.0.into_iter().map(|it| it.send(message.clone()))).await
    }
}

/// Makes a single write.
pub(super) async fn call<R: Message + Default>(
    session: &Session,
    etcd: &Connection,
    path: &'static str,
    request: &impl Message,
) -> Result<R> {
    let mut writes = Writes::new(session, etcd, path);
    let calls = writes.confirm(1).await?;
    let mut replies = writes.send(calls, &request.encode_to_vec().into(), 0).await;
    Ok(R::decode(replies.pop().expect("each call has a reply")?)?)
}

/// When etcd has refused or applied every write that was confirmed by now.
pub(super) fn settled_at(session: &Session) -> Instant {
    Instant::now() + DEADLINE + session.proposer.timeout()
}
