//! One append stream to one follower: requests within a window, their answers, and notices.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::{Stream as FuturesStream, StreamExt, stream};
use openraft::LogIdOptionExt;
use openraft::errors::{NetworkError, RPCError, Unreachable};
use tokio::sync::{mpsc, watch};

use super::answers::Asked;
use super::followers::{Followers, Question};
use super::notices::Notifier;
use crate::protocol::rpc::{self, AppendRequest, AppendResult};
use crate::protocol::types::TypeConfig;
use crate::transport::frame::{Frame, Kind};
use crate::transport::{Link, LinkError, Stream};

pub(super) type Rpc<T> = Result<T, RPCError<TypeConfig>>;

/// Sends `input` to the follower of `ends` and yields the answers, up to the first that is no
/// acknowledgement. A request that a notice replaces has none.
pub(super) fn run<T>(
    link: &Link,
    ends: (u64, u64),
    followers: Arc<Followers>,
    input: T,
) -> impl FuturesStream<Item = Rpc<AppendResult>> + use<T>
where
    T: FuturesStream<Item = AppendRequest> + Unpin,
{
    let (stream, answers) = link.stream(WINDOW_REQUESTS_MAX + 2);
    let pipeline = Box::new(Pipeline {
        stream,
        answers,
        input: Some(input),
        ends,
        kept_from: followers.kept_from(),
        notifier: Notifier::new(ends, &followers.announcements),
        has_extensions: false,
        followers,
        unanswered: VecDeque::new(),
        unanswered_bytes: 0,
    });
    stream::unfold(Some(pipeline), |pipeline| async {
        let mut pipeline = pipeline?;
        let answer = pipeline.next().await.transpose()?;
        let goes_on = matches!(answer, Ok(Ok(_)));
        Some((answer, goes_on.then_some(pipeline)))
    })
}

struct Pipeline<T> {
    stream: Stream,
    answers: mpsc::Receiver<Result<Frame, LinkError>>,
    input: Option<T>,
    /// This member, and the follower.
    ends: (u64, u64),
    followers: Arc<Followers>,
    /// See [`Followers::kept_from`].
    kept_from: watch::Receiver<u64>,
    notifier: Notifier,
    /// Known from the first answer on, which ties the stream to one connection.
    has_extensions: bool,
    /// Unanswered requests, and the bytes of each.
    unanswered: VecDeque<(Asked, Question, usize)>,
    unanswered_bytes: usize,
}

impl<T: FuturesStream<Item = AppendRequest> + Unpin> Pipeline<T> {
    /// Sends what there is until the next answer comes.
    async fn next(&mut self) -> Rpc<Option<AppendResult>> {
        loop {
            let is_waiting = !self.unanswered.is_empty();
            if self.input.is_none() && !is_waiting {
                return Ok(None);
            }
            self.notify().await.map_err(unreachable)?;
            let has_room = self.has_room();
            let input = self.input.as_mut().filter(|_| has_room);
            let next_request = async {
                match input {
                    Some(input) => input.next().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                Ok(()) = self.kept_from.changed() => {
                    if self.is_left_behind() {
                        // It gets a snapshot, as if it had been away.
                        let late = LinkError::Lost("entries that it needs leave the log".into());
                        return Err(unreachable(late));
                    }
                }
                answer = self.answers.recv(), if is_waiting => return self.settle(answer),
                request = next_request => match request {
                    Some(request) => self.send(&request).await.map_err(unreachable)?,
                    None => self.input = None,
                },
                () = self.notifier.changed(), if self.has_extensions => {}
            }
        }
    }

    fn has_room(&self) -> bool {
        let count_max = match self.has_extensions {
            true => WINDOW_REQUESTS_MAX,
            false => OLDER_WINDOW_REQUESTS_MAX,
        };
        self.unanswered.len() < count_max && self.unanswered_bytes < WINDOW_BYTES_MAX
    }

    /// The oldest request still needs what leaves the log.
    fn is_left_behind(&self) -> bool {
        let kept_from = *self.kept_from.borrow();
        let oldest = self.unanswered.front();
        oldest.is_some_and(|(asked, ..)| asked.needed_index() < kept_from)
    }

    async fn notify(&mut self) -> Result<(), LinkError> {
        if self.has_extensions
            && let Some(notice) = self.notifier.next(&self.followers.announcements)
        {
            let head = notice.encode();
            self.stream.send(Kind::Notice, head, Vec::new()).await?;
        }
        Ok(())
    }

    async fn send(&mut self, request: &AppendRequest) -> Result<(), LinkError> {
        let asked = Asked::of(request);
        // The follower counts indexes from `prev_log_id`.
        let first = request.entries.first().map(|entry| entry.log_id.index);
        assert!(
            first.is_none_or(|index| index == request.prev_log_id.next_index()),
            "a follower would store entries under other indexes"
        );
        let (term, commit) = (request.vote.leader_id.term, request.leader_commit);
        if self.has_extensions && asked.is_empty() && self.notifier.take_commit(commit) {
            return Ok(());
        }
        self.followers.announcements.expose(commit);
        self.notifier.note_sent(term, asked.last(), commit);
        let (head, body) = rpc::encode_append(request);
        let bytes = head.len() + body.iter().map(bytes::Bytes::len).sum::<usize>();
        self.unanswered
            .push_back((asked, Question::new(term), bytes));
        self.unanswered_bytes += bytes;
        self.stream.send(Kind::Append, head, body).await
    }

    fn settle(&mut self, answer: Option<Result<Frame, LinkError>>) -> Rpc<Option<AppendResult>> {
        let Some((asked, question, bytes)) = self.unanswered.pop_front() else {
            return Ok(None);
        };
        self.unanswered_bytes -= bytes;
        let (followers, peer) = (&self.followers, self.ends.1);
        let closed = || Err(LinkError::Lost("the link closed the stream".into()));
        let frame = answer.unwrap_or_else(closed).map_err(|error| {
            followers.note_failure(peer);
            unreachable(error)
        })?;
        if frame.kind != Kind::AppendReply {
            return Err(malformed(&LinkError::Lost(rpc::decode_text(frame.payload))));
        }
        let answer = rpc::decode_append_result(frame.payload).map_err(|error| malformed(&error))?;
        let answer = asked.settle(self.ends, answer);
        let answer = answer.map_err(|error| malformed(&error))?;
        followers.note(peer, question, &answer);
        if let Ok(last) = answer {
            self.has_extensions = self.has_extensions || self.stream.link().has_extensions();
            self.notifier.note_acknowledged(last);
            if !asked.is_empty() {
                followers.note_progress(peer);
            }
        }
        Ok(Some(answer))
    }
}

/// A peer that cannot be reached: openraft backs off.
pub(super) fn unreachable(error: LinkError) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&error))
}

pub(super) fn malformed<E: std::error::Error + 'static>(error: &E) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(error))
}

/// Unanswered append requests per follower: room for what seven members propose in a round trip.
pub(crate) const WINDOW_REQUESTS_MAX: usize = 256;
/// The same for a follower of an older release, which queues fewer.
const OLDER_WINDOW_REQUESTS_MAX: usize = 32;
/// Unanswered bytes per follower.
const WINDOW_BYTES_MAX: usize = 16 << 20;
