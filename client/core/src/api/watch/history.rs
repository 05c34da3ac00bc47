//! Checks that the member at which a watcher resumes continues the history that it has seen.
//!
//! A restore or a disk snapshot reuses revisions, so a resumed watcher would skip writes. Quoin
//! names the epoch of each term, and places a remembered point in its lineage
//! (docs/decisions/0011-epochs.md). etcd shows only another cluster id, or a term or revision that
//! has gone back. The two sides of a move have different ids and share their revisions, but
//! only a cut proves that they share their history.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use bytes::Bytes;
use quoin_proto::etcdserverpb::ResponseHeader;
use quoin_proto::mvccpb::KeyValue;
use quoin_proto::quoinapipb::ancestry_client::AncestryClient;
use quoin_proto::quoinapipb::{AncestryRequest, HistoryPoint, MoveStatusRequest, Relation};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::Response;

use crate::retry::Repeat;
use crate::{Client, Error, Get, ServerErrorKind};

/// How often a stream asks a cluster without epochs whether they have begun.
const EPOCHS_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The same after a failed login, which costs the member a bcrypt.
const LOGIN_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// What a watcher has seen of a history.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mark {
    header: ResponseHeader,
    /// `None` for etcd, and before an upgrade is finalized.
    point: Option<HistoryPoint>,
    /// Set while `point` does not cover `header`, but a later answer may. No header shows that
    /// epochs begin, as they do when the last member of a new or restored cluster has started.
    expires_at: Option<Instant>,
    /// The other side of a move; 0 if there is none.
    source_id: u64,
    /// The cluster is a standby or was promoted, so its source may have other writes.
    is_uncompared: bool,
}

/// Whether a cluster continues the history that a watcher has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Continues,
    /// It does not, or can never show it.
    Changed,
    /// A standby refuses the read that would tell.
    Undecided,
}

impl Verdict {
    fn continues_if(is_shown: bool) -> Self {
        match is_shown {
            true => Self::Continues,
            false => Self::Changed,
        }
    }
}

/// An event, without the buffer of its response.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Sample {
    key: Bytes,
    revision: i64,
    /// Of the version and the start of the value; `None` for a deletion.
    hash: Option<u64>,
}

impl Sample {
    const HASHED_BYTES_MAX: usize = 4096;

    pub(super) fn of(pair: &KeyValue) -> Self {
        let start = pair.value.chunks(Self::HASHED_BYTES_MAX).next();
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((pair.version, start));
        Self {
            key: Bytes::copy_from_slice(&pair.key),
            revision: pair.mod_revision,
            hash: (pair.version > 0).then_some(hash),
        }
    }

    /// The key is known to be unchanged `through` that revision. The read is made there, because
    /// a compacted revision refutes nothing.
    pub(super) async fn is_refuted(
        &self,
        client: &Client,
        through: Option<i64>,
    ) -> Result<bool, Error> {
        let read = async |revision| {
            let reply = client.get(Get::key(self.key.clone()).revision(revision));
            unless_refused(reply.await.map(|it| it.kvs.first().map(Self::of)))
        };
        Ok(match read(through.unwrap_or(self.revision)).await? {
            Some(Some(found)) => found != *self,
            Some(None) => self.hash.is_some() || read(self.revision - 1).await? == Some(None),
            None => false,
        })
    }
}

/// What the member of one stream has answered. The watchers share it, so that few of them ask.
#[derive(Debug, Default)]
pub(super) struct Witness(Mutex<Answers>);

#[derive(Debug, Default)]
struct Answers {
    newest: Option<Mark>,
    ancestor: Option<HistoryPoint>,
}

impl Mark {
    /// Moves on to a later `header` of the same stream, unless that may be of another epoch.
    pub(super) fn advance(&mut self, header: ResponseHeader) -> bool {
        if self.expires_at.is_some_and(|at| at <= Instant::now()) {
            return false;
        }
        if let Some(point) = &mut self.point
            && self.expires_at.is_none()
            && header.revision > point.revision
        {
            if header.raft_term > point.term {
                return false;
            }
            point.revision = header.revision;
        }
        // An etcd that is cut off may raise its term, but it then makes no revision.
        if header.revision > self.header.revision {
            self.header = header;
        }
        true
    }

    pub(super) fn cluster_id(&self) -> u64 {
        self.header.cluster_id
    }

    pub(super) fn revision(&self) -> i64 {
        self.header.revision
    }

    /// Whether `header` may be of another history, as on a proxy's stream that outlives a restore.
    pub(super) fn is_doubted_by(&self, header: ResponseHeader) -> bool {
        let has_older_term = (1..self.header.raft_term).contains(&header.raft_term);
        self.is_foreign(header) || has_older_term && header.revision > self.header.revision
    }

    fn is_foreign(&self, header: ResponseHeader) -> bool {
        self.header.cluster_id != 0 && ![0, self.header.cluster_id].contains(&header.cluster_id)
    }

    /// Whether the headers of the cluster that is at `now` have come as far as this mark; `None`
    /// if it refuses the read that would tell.
    async fn is_reached(
        &self,
        client: &Client,
        now: Self,
        key: Bytes,
    ) -> Result<Option<bool>, Error> {
        if self.is_reached_by(now.header) {
            return Ok(Some(true));
        }
        // The member may only lag.
        self.is_reached_by_read(client, key).await
    }

    async fn is_reached_by_read(&self, client: &Client, key: Bytes) -> Result<Option<bool>, Error> {
        let header = read_header(client, key).await?;
        Ok(header.map(|it| self.is_reached_by(it)))
    }

    fn is_reached_by(&self, header: ResponseHeader) -> bool {
        header.revision >= self.header.revision
            && (self.is_foreign(header) || header.raft_term >= self.header.raft_term)
    }
}

impl Witness {
    /// A mark that covers `header`, which this witness's stream has sent.
    pub(super) async fn mark(
        &self,
        client: &Client,
        header: ResponseHeader,
    ) -> Result<Mark, Error> {
        let mut answers = self.0.lock().await;
        if let Some(mut mark) = answers.newest
            && !mark.is_doubted_by(header)
            && mark.advance(header)
        {
            // On a proxy's stream, the header of an earlier watcher may be from before a restore.
            if mark.point.is_none() && header.revision > 0 {
                mark.header = header;
            }
            return Ok(mark);
        }
        let unknown = Mark {
            header,
            ..Mark::default()
        };
        let mark = match (ask(client, None).await, answers.newest) {
            // An open stream needs no new token, so it goes on with what is known.
            (Err(error), Some(known)) if is_of_login(&error) => Mark {
                header,
                expires_at: Some(Instant::now() + LOGIN_RETRY_INTERVAL),
                ..known
            },
            (answer, _) => answer?.map_or(unknown, |(mark, _)| mark),
        };
        Ok(*answers.newest.insert(mark))
    }

    /// Whether the history of `now` continues that of `before`. The user may read `key`.
    pub(super) async fn continues(
        &self,
        client: &Client,
        before: Mark,
        now: Mark,
        key: Bytes,
    ) -> Result<Verdict, Error> {
        if before.header.cluster_id != now.header.cluster_id {
            return cross(client, before, now, key).await;
        }
        if let Some(point) = before.point {
            // The watcher has had events of an epoch that it could not ask for.
            if before.expires_at.is_some() {
                return Ok(Verdict::Changed);
            }
            let mut answers = self.0.lock().await;
            let covers = |it: HistoryPoint| {
                (it.term, it.nonce) == (point.term, point.nonce) && it.revision >= point.revision
            };
            if now.point.into_iter().chain(answers.ancestor).any(covers) {
                return Ok(Verdict::Continues);
            }
            if let Some((_, relation)) = ask(client, Some(point)).await? {
                answers.ancestor = (relation == Relation::Ancestor).then_some(point);
                return Ok(Verdict::continues_if(answers.ancestor.is_some()));
            }
        }
        let reached = before.is_reached(client, now, key).await?;
        Ok(Verdict::continues_if(reached == Some(true)))
    }
}

/// grpc-proxy confirms a watcher that joins another's with a header of its own making, which has no
/// ids. A read of `key` then gives the cluster's.
pub(super) async fn real_header(
    client: &Client,
    header: ResponseHeader,
    key: Bytes,
) -> Result<ResponseHeader, Error> {
    if header.cluster_id != 0 {
        return Ok(header);
    }
    Ok(read_header(client, key).await?.unwrap_or(header))
}

/// The header of a linearizable read of `key`; `None` if the cluster refuses that.
async fn read_header(client: &Client, key: Bytes) -> Result<Option<ResponseHeader>, Error> {
    let read = unless_refused(client.get(Get::key(key).count_only()).await)?;
    Ok(read.and_then(|it| it.header))
}

/// Judges a watcher that has come to another cluster.
async fn cross(client: &Client, before: Mark, now: Mark, key: Bytes) -> Result<Verdict, Error> {
    let former_id = before.header.cluster_id;
    let is_follower = match now.source_id {
        // Releases before 0.9.0 name their source only here.
        0 => unless_refused(client.move_status(MoveStatusRequest {}).await)?
            .is_some_and(|it| it.source_cluster_id == former_id),
        id => id == former_id,
    };
    let is_sibling = now.source_id != 0 && now.source_id == before.source_id;
    if is_follower || is_sibling || now.is_uncompared {
        // A standby may lag, or follow a source that was restored since. The watcher waits there,
        // because its own cluster may yet come back.
        let Some(is_reached) = before.is_reached_by_read(client, key).await? else {
            return Ok(Verdict::Undecided);
        };
        // The cluster may have opened after `now` was taken.
        let now = ask(client, None).await?.map_or(now, |(mark, _)| mark);
        return Ok(Verdict::continues_if(
            is_reached && is_follower && !now.is_uncompared,
        ));
    }
    // Only an etcd takes the writes back without a cut of its own, and an etcd has no epochs.
    let is_way_back = now.point.is_none()
        && before.source_id != 0
        && before.source_id == now.header.cluster_id
        && !before.is_uncompared;
    Ok(Verdict::continues_if(
        is_way_back && before.is_reached(client, now, key).await? == Some(true),
    ))
}

/// The cluster's present mark, and the place of `point`; `None` if the server does not tell.
async fn ask(
    client: &Client,
    point: Option<HistoryPoint>,
) -> Result<Option<(Mark, Relation)>, Error> {
    let check = |connection, request| async move {
        let reply = AncestryClient::new(connection).check(request).await?;
        let text = |key| reply.metadata().get(key)?.to_str().ok();
        let point = text(quoin_proto::POINT_KEY).and_then(quoin_proto::parse_point);
        let mark = Mark {
            header: reply.get_ref().header.unwrap_or_default(),
            point,
            expires_at: point
                .is_none()
                .then(|| Instant::now() + EPOCHS_POLL_INTERVAL),
            source_id: text(quoin_proto::SOURCE_ID_KEY)
                .and_then(|it| it.parse().ok())
                .unwrap_or(0),
            is_uncompared: text(quoin_proto::UNCOMPARED_KEY).is_some(),
        };
        Ok(Response::new((mark, reply.get_ref().relation())))
    };
    let request = AncestryRequest { point };
    unless_refused(
        client
            .core
            .unary(Repeat::Always, client.timeout, request, check)
            .await,
    )
}

/// `None` for a refusal that a later attempt would meet too. A failed login is none, because the
/// server has not seen the question.
fn unless_refused<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error)
            if error.is_outage()
                || is_of_login(&error)
                || error.server_kind() == Some(ServerErrorKind::TooManyRequests) =>
        {
            Err(error)
        }
        result => Ok(result.ok()),
    }
}

fn is_of_login(error: &Error) -> bool {
    error.is_of_token()
        || matches!(error, Error::Credentials(_))
        || error.server_kind() == Some(ServerErrorKind::AuthFailed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::tests::fake::{Cluster, Member};

    #[test]
    fn a_failed_login_does_not_pass_for_a_server_without_epochs() {
        let refusal = |status| unless_refused::<()>(Err(Error::from_status("a", status)));
        for text in [
            "etcdserver: authentication failed, invalid user ID or password",
            "etcdserver: revision of auth store is old",
        ] {
            refusal(tonic::Status::invalid_argument(text)).unwrap_err();
        }
        assert_eq!(refusal(tonic::Status::unimplemented("")).unwrap(), None);
    }

    #[tokio::test]
    async fn either_side_of_a_move_continues_only_what_it_has_reached() {
        let cluster = Cluster::new();
        let source = Member::start(&cluster).await;
        let client = Client::new(Config::new([source.endpoint()])).unwrap();
        let mark = |cluster_id, revision, source_id| Mark {
            header: ResponseHeader {
                cluster_id,
                revision,
                ..ResponseHeader::default()
            },
            source_id,
            ..Mark::default()
        };
        let uncompared = |cluster_id| Mark {
            is_uncompared: true,
            ..mark(cluster_id, 1, 7)
        };
        for (before, now, continues) in [
            (mark(8, 1, 7), mark(7, 1, 0), true),
            (mark(8, 2, 7), mark(7, 1, 0), false),
            (mark(7, 1, 0), mark(8, 1, 7), true),
            (mark(7, 2, 0), mark(8, 1, 7), false),
            (mark(9, 1, 7), mark(8, 1, 7), false),
            (mark(7, 1, 0), uncompared(8), false),
            (uncompared(8), mark(7, 1, 0), false),
            (uncompared(8), mark(9, 1, 8), true),
            (
                mark(8, 1, 7),
                Mark {
                    point: Some(HistoryPoint::default()),
                    ..mark(7, 1, 0)
                },
                false,
            ),
        ] {
            let verdict = cross(&client, before, now, "a".into()).await.unwrap();
            assert_eq!(
                verdict,
                Verdict::continues_if(continues),
                "{before:?} {now:?}"
            );
        }
        cluster.become_standby();
        for before in [mark(7, 1, 0), mark(7, 2, 0), mark(6, 1, 0), uncompared(9)] {
            let verdict = cross(&client, before, uncompared(8), "a".into()).await;
            assert_eq!(verdict.unwrap(), Verdict::Undecided);
        }
    }
}
