//! Tells whose writes a cluster has, so that a promoted cluster knows its own standbys.
//!
//! A cluster id and an instance cannot: a clone has both, and a former standby may be a primary by
//! now. So each promotion has a random id. The feed passes it down a chain of standbys, and the
//! promoted cluster asks the one in its `--follow` for it.
//!
//! The question is an announcement without a phase, because a new field would break the literals of
//! that message. Earlier releases refuse it. Bytes: docs/formats/move.md.

use std::time::Duration;

use quoin_proto::quoinapipb::{AnnounceRequest, AnnounceResponse, MovePhase};

use crate::error::Result;
use crate::member::Local;
use crate::source::{Connection, Spool, path};
use crate::{notes::Note, rival, spent};

/// A few of the probes with which a standby measures its lag.
pub(crate) const CURRENT_MILLIS_MAX: u64 = 5000;
/// More revisions than a chain of current standbys can lag by.
const BUMP_MIN: i64 = 10_000_000;

/// Whose writes another cluster has, or who has deposed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writer {
    ThisCluster,
    Another,
    /// Also the answer of a cluster that takes writes itself.
    Unknown,
}

/// What [`ask`] has learned.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answer {
    pub(crate) writer: Writer,
    /// Of the cluster that has answered; else 0.
    pub(crate) instance: u64,
}

/// The id of the promotion by which this cluster has opened.
pub(crate) fn promotion(local: &Local) -> Option<u64> {
    let mark = local.mark();
    read(local, Note::Promotion).filter(|_| mark.is_promoted && !mark.follows())
}

/// Gives this cluster's promotion its id, or the next one while it follows.
pub(crate) async fn name_promotion(local: &Local) -> Result<()> {
    let id = rand::random_range(1..=u64::MAX);
    Note::Promotion.write(local, &id.to_string()).await
}

/// For the feed: the promotion, or else the instance, of the cluster at the head of the chain.
pub(crate) fn of(local: &Local) -> Option<u64> {
    let mark = local.mark();
    if !mark.follows() {
        let id = promotion(local).or(Some(mark.instance).filter(|it| *it != 0))?;
        return Some(name(id, local.cluster_id));
    }
    // A standby that is cut off has not heard of a promotion since, and its writer may be lost.
    let lag = local.figures.borrow().current_at?.elapsed();
    read(local, Note::Writer).filter(|_| lag < Duration::from_millis(CURRENT_MILLIS_MAX))
}

/// A recovered copy keeps the id of the promotion, but has another cluster id.
pub(crate) fn name(id: u64, cluster_id: u64) -> u64 {
    id ^ cluster_id
}

/// Commits the writer that the source's feed names.
pub(crate) async fn note(local: &Local, spool: &Spool) -> Result<()> {
    // A switchover holds the clients' writes, and must not wait for one more commit.
    if local.phase() != MovePhase::Following {
        return Ok(());
    }
    let id = spool.writer.map(|it| it.to_string()).unwrap_or_default();
    if let Some(writer) = spool.writer {
        spent::note_followed(local, writer).await?;
    }
    Note::Writer.write(local, &id).await
}

pub(crate) async fn ask(local: &Local, other: &Connection) -> Answer {
    let Some(own) = promotion(local) else {
        return Answer {
            writer: Writer::Unknown,
            instance: 0,
        };
    };
    let question = AnnounceRequest {
        instance: local.mark().instance,
        cluster_id: local.cluster_id,
        source_instance: own,
        ..AnnounceRequest::default()
    };
    let answer: Result<AnnounceResponse> = other.call(path::ANNOUNCE, &question).await;
    let answer = answer.unwrap_or_default();
    // A forced copy keeps the promotion's id, but the original's standbys lack its bump.
    let lacks_bump = answer.phase() == MovePhase::Following
        && local.revision().saturating_sub(answer.revision) > BUMP_MIN;
    let writer = match answer.fenced_by {
        0 => Writer::Unknown,
        id if id == name(own, local.cluster_id) && !lacks_bump => Writer::ThisCluster,
        _ => Writer::Another,
    };
    Answer {
        writer,
        instance: answer.instance,
    }
}

/// Whether `request` changes nothing. A promoted cluster repeats it every few seconds.
pub fn is_question(request: &AnnounceRequest) -> bool {
    request.instance != 0 && request.phase() == MovePhase::None
}

/// Runs on the leader.
pub(crate) async fn answer(local: &Local, question: &AnnounceRequest) -> Result<AnnounceResponse> {
    let mark = local.mark();
    let writer = match rival::heir(&mark) {
        Some(heir) => {
            // The heir asks as soon as it has deposed this cluster. Its clones come later.
            if heir.instance == question.instance && !Note::Writer.is_set(local) {
                let id = question.source_instance.to_string();
                Note::Writer.write(local, &id).await?;
            }
            // A recovery of the heir inherits the failover.
            read(local, Note::Writer).map(|id| name(id, question.cluster_id))
        }
        None => of(local).filter(|_| mark.follows()),
    };
    Ok(AnnounceResponse {
        instance: mark.instance,
        fenced_by: writer.unwrap_or(0),
        phase: mark.phase,
        revision: local.revision(),
        index: 0,
    })
}

fn read(local: &Local, note: Note) -> Option<u64> {
    note.read(local).parse().ok()
}
