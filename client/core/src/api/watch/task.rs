//! The task behind a watcher: subscribes to one stream after the other.
//!
//! It ends when the user drops the watcher, when the server ends the watch, or
//! on an error that no other member would answer differently. Everything else
//! leads to the next stream, without limit in number: pauses between streams
//! are those of the balancer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tonic::Code;

use quoin_proto::etcdserverpb::{ResponseHeader, WatchResponse};

use super::history::{Mark, Sample, Verdict, real_header};
use super::resume::{Resume, Step};
use super::routes::{End, Item, RETRY_PAUSE, WHOLE_STREAM};
use super::stream::Subscription;
use crate::error::{Error, ServerErrorKind};
use crate::retry::LEADER_WAIT;
use crate::{Client, Get};

/// A new watcher that requires a leader outlasts a handover, though not an election.
const HANDOVER_WAIT: Duration = Duration::from_millis(500);
/// What a member says if a watcher needs a damaged value.
const UNREADABLE: &str = "quoin: history of a watcher cannot be read";
/// A member that others can replace has quarantined itself by then.
const UNREADABLE_PER_ENDPOINT_MAX: usize = 3;

/// Owned by the spawned future.
#[derive(Debug)]
pub(crate) struct Task {
    client: Client,
    resume: Resume,
    responses: mpsc::Sender<Result<WatchResponse, Error>>,
    progress: mpsc::Receiver<()>,
    /// The user's request for progress has no answer yet. Every new stream repeats it.
    is_asked: bool,
    /// Taken when the watch exists or cannot.
    created: Option<oneshot::Sender<Result<(), Error>>>,
    /// Tokens that were rejected since a stream was last confirmed.
    renewals_count: usize,
    /// Streams that were lost since one last delivered something.
    failures_count: u32,
    /// Those of them that ended with [`UNREADABLE`].
    unreadable_count: usize,
    /// Until when a watcher that requires a leader waits for one; `None` while a stream runs.
    leader_due: Option<Instant>,
    /// Covers everything that was handed out.
    mark: Option<Mark>,
    /// Whether the watch goes on at another cluster.
    may_cross: bool,
    /// Of the last event that was handed out, if `may_cross`.
    sample: Option<Sample>,
    /// The serial of the current stream's connection, once that has confirmed the watch; else 0.
    pub(super) serial: Arc<AtomicU64>,
}

/// Why a stream is not read any more.
enum Ended {
    /// Another one may go on.
    Lost(Error),
    /// A private one may go on.
    Evicted,
    /// The watch goes on with another start revision, or after an election.
    Reopened,
    /// The watch is over.
    Failed(Error),
    /// Nobody listens.
    Dropped,
}

/// What the check of a header has found.
enum Checked {
    Continues(Mark),
    /// The history has changed, and the restore has compacted the watcher's revision on purpose.
    /// Programs expect [`Error::Compacted`] then.
    Compacted,
    /// As [`Verdict::Undecided`].
    Undecided,
}

impl Task {
    pub(crate) fn new(
        client: Client,
        resume: Resume,
        may_cross: bool,
        responses: mpsc::Sender<Result<WatchResponse, Error>>,
        progress: mpsc::Receiver<()>,
        created: oneshot::Sender<Result<(), Error>>,
    ) -> Self {
        Self {
            client,
            resume,
            responses,
            progress,
            is_asked: false,
            created: Some(created),
            renewals_count: 0,
            failures_count: 0,
            unreadable_count: 0,
            leader_due: Some(Instant::now() + HANDOVER_WAIT),
            mark: None,
            may_cross,
            sample: None,
            serial: Arc::default(),
        }
    }

    pub(crate) async fn run(mut self) {
        let mut is_private = false;
        loop {
            let ended = self.follow_one_stream(is_private).await;
            self.serial.store(0, Ordering::Relaxed);
            is_private = match ended {
                Ended::Reopened => is_private,
                _ => matches!(ended, Ended::Evicted),
            };
            match ended {
                Ended::Lost(error) if error.server_kind() == Some(ServerErrorKind::NoLeader) => {
                    tracing::warn!("the member of a watch has no leader, resuming at another");
                    // A member ends a stream only after three election timeouts without a leader.
                    self.leader_due.get_or_insert_with(Instant::now);
                }
                Ended::Lost(error) => tracing::debug!(%error, "watch stream lost, resuming"),
                Ended::Evicted => tracing::debug!("watch moves to a private stream"),
                Ended::Reopened => {}
                Ended::Failed(error) => return self.fail(error).await,
                Ended::Dropped => return,
            }
        }
    }

    async fn fail(&mut self, error: Error) {
        match self.created.take() {
            // A receiver that is gone has no use for the error.
            Some(created) => drop(created.send(Err(error))),
            None => drop(self.responses.send(Err(error)).await),
        }
    }

    async fn follow_one_stream(&mut self, is_private: bool) -> Ended {
        let core = self.client.core.clone();
        let request = match self.is_asked {
            true => self.resume.open_overlapping(),
            false => self.resume.open(),
        };
        let watch_id = request.watch_id;
        let mut subscription = match Subscription::open(&core, request, is_private).await {
            Ok(subscription) => subscription,
            // The opening has looked for a member with a leader, which the end of a stream has not.
            Err(error)
                if core.config.require_leader
                    && error.server_kind() == Some(ServerErrorKind::NoLeader) =>
            {
                // A stream that a restart has ended would have outlasted the election.
                let now = Instant::now();
                if now >= *self.leader_due.get_or_insert(now + LEADER_WAIT) {
                    return Ended::Failed(error);
                }
                sleep(RETRY_PAUSE).await;
                return Ended::Reopened;
            }
            Err(error) => {
                let ended = self.classify(error);
                if matches!(ended, Ended::Lost(_)) {
                    sleep(RETRY_PAUSE).await;
                }
                return ended;
            }
        };
        // The user waits for the first confirmation: half of the time is kept for another
        // member. Later ones wait as long as the connection answers pings.
        let limit = core.config.request_timeout;
        let limit = limit.map_or(Duration::MAX, |limit| limit / 2);
        let mut late = std::pin::pin!(sleep(limit));
        let mut unanswered = std::pin::pin!(sleep(RETRY_PAUSE));
        let error = loop {
            let is_connected = self.serial.load(Ordering::Relaxed) != 0;
            tokio::select! {
                item = subscription.next() => match item {
                    Ok(Item::Synced(at)) => match self.witness(at, false, &subscription).await {
                        None => self.resume.synced(at.revision),
                        Some(ended) => return ended,
                    },
                    Ok(Item::Response(mut response)) => {
                        if response.watch_id != WHOLE_STREAM {
                            response.watch_id = watch_id;
                        }
                        if let Some(ended) = self.handle(response, &subscription).await {
                            return ended;
                        }
                    }
                    Err(End::Evicted) => return Ended::Evicted,
                    Err(End::Broken(error)) => break error,
                },
                Some(()) = self.progress.recv(), if is_connected => {
                    if !std::mem::replace(&mut self.is_asked, true) {
                        unanswered.set(sleep(RETRY_PAUSE));
                    }
                    subscription.request_progress();
                }
                // Only after the server's silence: if there were writes, they may be compacted.
                () = &mut unanswered, if self.is_asked && self.resume.needs_overlap() => {
                    return Ended::Reopened;
                }
                () = &mut late, if self.created.is_some() => {
                    subscription.retire_stream();
                    core.balancer.failed(&subscription.stream.connection);
                    return Ended::Lost(Error::Timeout { limit, source: None });
                }
            }
        };
        if error.is_of_token() {
            return self.renew(error, &subscription).await;
        }
        if matches!(&error, Error::Server(server) if server.message == UNREADABLE) {
            self.unreadable_count += 1;
            let count_max = UNREADABLE_PER_ENDPOINT_MAX * core.balancer.endpoints_count();
            if self.unreadable_count >= count_max {
                // On a shared stream, the value may be another watcher's.
                return match is_private {
                    true => Ended::Failed(error),
                    false => Ended::Evicted,
                };
            }
        }
        match self.classify(error) {
            // The one endpoint may lead to other members. If not, the next stream is refused.
            Ended::Failed(error) if error.is_of_one_member() && self.failures_count == 0 => {
                self.give_up(&subscription).await;
                Ended::Lost(error)
            }
            // Another watcher may be the cause, for example by a response above the size limit.
            Ended::Failed(error) if !is_private && !error.is_transient() => Ended::Evicted,
            ended => {
                self.give_up(&subscription).await;
                ended
            }
        }
    }

    async fn handle(&mut self, response: WatchResponse, from: &Subscription) -> Option<Ended> {
        if !response.canceled
            && let Some(ended) = self
                .witness(response.header.unwrap_or_default(), response.created, from)
                .await
        {
            return Some(ended);
        }
        if response.created && !response.canceled {
            (self.renewals_count, self.leader_due) = (0, None);
            if self.is_asked {
                from.request_progress();
            }
        }
        if response.watch_id == WHOLE_STREAM && !response.canceled {
            self.is_asked = false;
        }
        match self.resume.handle(response) {
            Step::Skip => None,
            Step::Reopen => Some(Ended::Reopened),
            Step::End(error) if error.is_of_token() => Some(self.renew(error, from).await),
            Step::End(error)
                if self.created.is_none() && self.client.core.excuse_refusal(&error) =>
            {
                self.serial.store(0, Ordering::Relaxed);
                sleep(RETRY_PAUSE).await;
                Some(Ended::Lost(error))
            }
            Step::End(error) => Some(Ended::Failed(error)),
            Step::Created => {
                let created = self.created.take()?;
                created.send(Ok(())).is_err().then_some(Ended::Dropped)
            }
            Step::Deliver(response) => {
                if let Some(event) = response.events.last().filter(|_| self.may_cross) {
                    self.sample = event.kv.as_ref().map(Sample::of);
                }
                let response = self.client.namespace.leave(response);
                let sent = self.responses.send(Ok(response)).await;
                sent.is_err().then_some(Ended::Dropped)
            }
        }
    }

    /// Reports a lost stream, and waits before the next one.
    async fn give_up(&mut self, from: &Subscription) {
        let (balancer, connection) = (&self.client.core.balancer, &from.stream.connection);
        self.serial.store(0, Ordering::Relaxed);
        self.failures_count = self.failures_count.saturating_add(1);
        balancer.failed(connection);
        balancer.pause(connection, self.failures_count).await;
    }

    /// Moves the mark on to `header`. The first header of a stream must continue the mark.
    async fn witness(
        &mut self,
        header: ResponseHeader,
        is_creation: bool,
        from: &Subscription,
    ) -> Option<Ended> {
        let is_first = self.serial.load(Ordering::Relaxed) == 0
            || self.mark.is_some_and(|it| it.is_doubted_by(header));
        if !is_first && self.mark.as_mut().is_some_and(|mark| mark.advance(header)) {
            (self.failures_count, self.unreadable_count) = (0, 0);
            return None;
        }
        if is_first {
            self.serial.store(0, Ordering::Relaxed);
        }
        let connection = &from.stream.connection;
        // The calls go to the connection in use, so their answers count only if it is still this.
        let checked = tokio::select! {
            biased;
            () = connection.left() => Err(Error::left(connection.endpoint())),
            checked = Box::pin(self.check(header, is_first, from)) => checked,
        };
        match checked {
            Ok(Checked::Continues(mark)) => {
                connection.note_cluster_id(mark.cluster_id());
                self.mark = Some(mark);
                self.serial.store(connection.serial(), Ordering::Relaxed);
                None
            }
            // The next response ends the watch, unless the compaction came after the creation.
            Ok(Checked::Compacted) if is_creation => None,
            Ok(Checked::Compacted) => Some(Ended::Reopened),
            // The member has not failed, and another standby would be no better.
            Ok(Checked::Undecided) => {
                let balancer = &self.client.core.balancer;
                self.failures_count = self.failures_count.saturating_add(1);
                balancer.met_standby(connection);
                balancer.suspect();
                balancer.pause(connection, self.failures_count).await;
                Some(Ended::Reopened)
            }
            Err(error @ Error::HistoryChanged { .. }) => Some(Ended::Failed(error)),
            Err(error) => {
                self.give_up(from).await;
                Some(Ended::Lost(error))
            }
        }
    }

    async fn check(
        &self,
        header: ResponseHeader,
        is_first: bool,
        from: &Subscription,
    ) -> Result<Checked, Error> {
        // Without the namespace, which the key has already.
        let (client, witness) = (
            &Client::over(self.client.core.clone()),
            &from.stream.witness,
        );
        let header = real_header(client, header, self.resume.key()).await?;
        let now = witness.mark(client, header).await?;
        let Some(before) = self.mark.filter(|_| is_first) else {
            return Ok(Checked::Continues(now));
        };
        match witness
            .continues(client, before, now, self.resume.key())
            .await?
        {
            Verdict::Continues
                if before.cluster_id() == now.cluster_id()
                    || self.admits_cluster(client).await? =>
            {
                return Ok(Checked::Continues(now));
            }
            Verdict::Undecided => return Ok(Checked::Undecided),
            Verdict::Continues | Verdict::Changed => {}
        }
        let read = Get::key(self.resume.key()).revision(self.resume.next_revision());
        match client.get(read.count_only()).await {
            Err(error) if error.server_kind() == Some(ServerErrorKind::Compacted) => {
                Ok(Checked::Compacted)
            }
            _ => Err(Error::HistoryChanged {
                revision: before.revision(),
            }),
        }
    }

    /// A cut says nothing of a restore before or after it, so the last event is looked up.
    async fn admits_cluster(&self, client: &Client) -> Result<bool, Error> {
        match &self.sample {
            Some(sample) => Ok(!sample
                .is_refuted(client, self.resume.complete_revision())
                .await?),
            None => Ok(self.may_cross),
        }
    }

    /// The server rejected the stream's token: the next stream gets a new one.
    async fn renew(&mut self, error: Error, from: &Subscription) -> Ended {
        from.retire_stream();
        let (core, token) = (&self.client.core, from.stream.generation);
        match core.renew_token(token, &mut self.renewals_count).await {
            true => Ended::Lost(error),
            false => Ended::Failed(error),
        }
    }

    fn classify(&self, error: Error) -> Ended {
        let core = &self.client.core;
        // A running watcher waits for the certificate to be fixed; a new one reports it.
        if self.created.is_some() && error.is_rejection() {
            return Ended::Failed(error);
        }
        // The same holds for the next password.
        if self.created.is_none() && core.excuse_refusal(&error) {
            return Ended::Lost(error);
        }
        let internal = matches!(&error, Error::Server(server) if server.code == Code::Internal);
        let may_wait = core.balancer.endpoints_count() > 1;
        match error.is_transient() || internal || error.is_of_one_member() && may_wait {
            true => Ended::Lost(error),
            false => Ended::Failed(error),
        }
    }
}
