//! The entry point: one call is one stream.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use quoin_base::config::ServerConfig;
use quoin_base::task_set::TaskSet;
use quoin_proto::etcdserverpb::{ResponseHeader, WatchRequest};
use quoin_state::watch::Hub;
use tonic::Status;

use super::frames::{Frames, UnsentTotal};
use super::leader_loss::LeaderLoss;
use super::permit::CallerPermit;
use super::stream::{Ends, ResponseStream};
use crate::service::{Call, Context};

/// Makes the header of a response with this revision.
pub(crate) type MakeHeader = Arc<dyn Fn(i64) -> ResponseHeader + Send + Sync>;

/// The Watch service.
pub(crate) struct WatchService {
    context: Arc<Context>,
    hub: Hub,
    header: MakeHeader,
    pub(crate) leader_loss: LeaderLoss,
    /// `--watch-progress-notify-interval`.
    progress_interval: Duration,
    unsent: Arc<UnsentTotal>,
}

/// Part of the progress interval up to which a stream's own interval is longer,
/// so that streams opened together do not tick together. Source: etcd 3.7.
const JITTER_MAX: f64 = 0.1;

impl WatchService {
    /// The service over `hub`; the task that samples leadership runs in `tasks`.
    pub(crate) fn spawn(
        config: &ServerConfig,
        context: Context,
        hub: Hub,
        tasks: &TaskSet,
    ) -> Self {
        let leader_loss = LeaderLoss::new();
        let (leader, mover) = (context.leader.clone(), context.mover.clone());
        let has_leader = move || leader.borrow().leader.is_some() && !mover.is_stalled();
        tasks.spawn_until_stopped(
            "leader loss",
            leader_loss.clone().run(config.election_timeout, has_leader),
        );
        let header = context.header.clone();
        Self {
            context: Arc::new(context),
            hub,
            header: Arc::new(move |revision| header.with_revision(revision)),
            leader_loss,
            progress_interval: config.watch_progress_notify_interval,
            unsent: UnsentTotal::new(config.memory.watch_bytes / 4),
        }
    }

    /// Watch.Watch: the responses to the `requests` of `call`.
    pub(crate) fn open<R>(&self, call: Call, requests: R) -> Frames<R>
    where
        R: Stream<Item = Result<WatchRequest, Status>> + Unpin,
    {
        let ends = Ends {
            closed: self.hub.closed(),
            leader_lost: call.requires_leader.then(|| self.leader_loss.next_loss()),
            quarantine: self.context.quarantine.clone(),
            moved: Box::pin(self.context.watch_break()),
        };
        let jitter = rand::random_range(0.0..JITTER_MAX);
        let interval = self.progress_interval.mul_f64(1.0 + jitter);
        let watch = self.hub.stream(call.client());
        let permit = Box::new(CallerPermit::new(Arc::clone(&self.context), call));
        let header = Arc::clone(&self.header);
        let responses = ResponseStream::new(requests, watch, header, permit, ends, interval);
        Frames::new(responses, Arc::clone(&self.unsent))
    }
}

impl fmt::Debug for WatchService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchService")
            .field("hub", &self.hub)
            .finish_non_exhaustive()
    }
}
