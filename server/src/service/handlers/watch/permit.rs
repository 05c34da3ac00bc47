//! The permissions of a watch stream's caller, checked for as long as the stream is open.
//!
//! A new watcher needs a valid credential. A running one needs only its user's permission, so it
//! outlives the token that created it, as in etcd. Unlike in etcd it ends when the user loses
//! the permission.

use std::{
    sync::Arc,
    task::{self, Poll},
};

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use quoin_base::key_range::KeyRange;
use quoin_proto::etcdserverpb::RangeRequest;
use quoin_state::auth::{Access, Identity};
use tonic::Status;

use super::stream::Permit;
use crate::service::{
    Call, Context,
    observers::{audit, subject::Subject},
};

/// Checks watchers against this member's auth state.
pub(super) struct CallerPermit {
    context: Arc<Context>,
    /// The call as it came, for new watchers.
    call: Call,
    /// The same call, pinned to its user once one is known, for running watchers.
    pinned: Call,
    changes: BoxStream<'static, ()>,
}

impl CallerPermit {
    pub(super) fn new(context: Arc<Context>, call: Call) -> Self {
        let changes = stream::unfold(context.auth.subscribe(), |mut changes| async move {
            changes.changed().await.ok()?;
            Some(((), changes))
        });
        Self {
            context,
            pinned: call.clone(),
            call,
            changes: changes.fuse().boxed(),
        }
    }

    fn authorize(&self, call: &Call, range: &KeyRange) -> Result<Option<Identity>, Status> {
        // The stream was admitted before, and its source may have turned authentication off since.
        self.context.check_source_has_auth()?;
        let range_end = range.range_end();
        let access = Access::read(range.start(), &range_end);
        let check = |user: Option<&Identity>| self.context.auth.check(user, [access]);
        self.context.authorize(call, check).inspect_err(|refusal| {
            let read = RangeRequest {
                key: range.start_key().clone(),
                range_end: range_end.clone(),
                ..RangeRequest::default()
            };
            let path = "/etcdserverpb.Watch/Watch";
            audit::write_refusal(
                self.context.observed(),
                call,
                path,
                Subject::Range(&read),
                refusal,
            );
        })
    }
}

impl Permit for CallerPermit {
    fn create(&mut self, range: &KeyRange) -> Result<(), Status> {
        let identity = self.authorize(&self.call, range)?;
        self.pinned.pin(identity);
        Ok(())
    }

    fn deliver(&mut self, range: &KeyRange) -> Result<(), Status> {
        if quoin_failpoint::planted!("auth-watch-checked-once") {
            return Ok(());
        }
        self.authorize(&self.pinned, range).map(drop)
    }

    fn poll_changed(&mut self, context: &mut task::Context<'_>) -> Poll<()> {
        match self.changes.poll_next_unpin(context) {
            Poll::Ready(Some(())) => Poll::Ready(()),
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }
}
