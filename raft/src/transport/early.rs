//! The peer port of a member that does not run yet.
//!
//! A member asks others for the roster before it runs, and they may be about to
//! do the same: if nobody answered meanwhile, members that start together would
//! wait for each other. The answer is a roster without members. Everything else
//! is turned away; whoever dials comes again.

use std::collections::BTreeSet;
use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use openraft::type_config::TypeConfigExt;
use parking_lot::Mutex;

use super::admission::accept_each;
use super::frame::{Frame, FrameReader, Kind, OutFrame};
use super::handshake::{Hello, Identity};
use super::roster::{Roster, check_question};
use super::vectored::FrameWriter;
use super::{Connection, Transport};
use crate::metrics::Metrics;
use crate::protocol::entry_pool::EntryPool;
use crate::protocol::types::TypeConfig;

/// Answers questions for the roster on `transport` until `work` is done.
pub async fn answer_during<T>(
    transport: &dyn Transport,
    cluster_id: u64,
    member_id: u64,
    work: impl Future<Output = T>,
) -> T {
    let own = Identity {
        cluster_id,
        member_id,
    };
    answer_first_frames(transport, move |frame| empty_roster(own, frame), drop, work).await
}

/// As [`answer_during`], and returns the members of the cluster that have dialled meanwhile.
/// `on_failure` gets the error of each failed handshake.
pub async fn callers_during<T>(
    transport: &dyn Transport,
    (cluster_id, member_id): (u64, u64),
    on_failure: impl Fn(io::Error) + Clone + Send + 'static,
    work: impl Future<Output = T>,
) -> (T, BTreeSet<u64>) {
    let own = Identity {
        cluster_id,
        member_id,
    };
    let callers = Arc::new(Mutex::new(BTreeSet::new()));
    let noted = Arc::clone(&callers);
    let note = move |frame: Frame| {
        if frame.kind != Kind::Hello {
            return empty_roster(own, frame);
        }
        let (from, mut noted) = (Hello::decode(frame.payload).ok()?.from, noted.lock());
        if from.cluster_id == cluster_id && noted.len() < CALLERS_MAX {
            noted.insert(from.member_id);
        }
        None
    };
    let done = answer_first_frames(transport, note, on_failure, work).await;
    (done, std::mem::take(&mut callers.lock()))
}

fn empty_roster(own: Identity, frame: Frame) -> Option<OutFrame> {
    let is_question = frame.kind == Kind::AskRoster && check_question(frame.payload).is_ok();
    let nothing = Roster::new(own, Vec::new(), Vec::new());
    is_question.then(|| OutFrame::new(Kind::Roster, 0, nothing.encode()))
}

/// Gives the first frame of each connection to `answer` until `work` is done.
pub(super) async fn answer_first_frames<T>(
    transport: &dyn Transport,
    answer: impl Fn(Frame) -> Option<OutFrame> + Clone + Send + 'static,
    on_failure: impl Fn(io::Error) + Clone + Send + 'static,
    work: impl Future<Output = T>,
) -> T {
    let answer_all = accept_each(transport, move |accepted, slot| {
        let (answer, on_failure) = (answer.clone(), on_failure.clone());
        let answered = async {
            let connection = accepted.handshake.await.map_err(on_failure)?;
            let answer = TypeConfig::timeout(ANSWER_MAX, answer_one(connection, answer));
            answer.await.map_err(drop)
        };
        async move {
            // In vain if it is none of ours, or gone.
            let _ = slot.run(answered).await;
        }
    });
    match select(pin!(work), pin!(answer_all)).await {
        Either::Left((done, _)) => done,
        Either::Right((never, _)) => match never {},
    }
}

async fn answer_one(
    connection: Connection,
    answer: impl Fn(Frame) -> Option<OutFrame>,
) -> Option<()> {
    let metrics = Metrics::shared();
    let pool = EntryPool::new(Arc::clone(&metrics));
    let frame = FrameReader::new(connection.reader, pool)
        .next()
        .await
        .ok()?;
    let answer = answer(frame)?;
    let mut writer = FrameWriter::new(connection.writer, metrics);
    writer.write(&[answer]).await.ok()
}

/// A caller chooses its own id.
const CALLERS_MAX: usize = 1024;

/// Limit of the question and its answer.
const ANSWER_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::ask_roster;
    use crate::transport::TcpTransport;

    #[tokio::test]
    async fn members_that_start_together_do_not_wait_for_each_other() {
        let bind = || TcpListener::bind("127.0.0.1:0").unwrap();
        let (one, other) = (vec![bind()], vec![bind()]);
        let url =
            |listeners: &[TcpListener]| format!("http://{}", listeners[0].local_addr().unwrap());
        let limit = Duration::from_secs(60);
        let (of_one, of_other) = (url(&one), url(&other));
        let (one, other) = (TcpTransport::new(one), TcpTransport::new(other));
        // Who is answered first goes on to run, and answers as a member.
        let both = tokio::sync::Barrier::new(2);
        let asks = async |url| {
            let answer = ask_roster(&one, url, limit).await;
            both.wait().await;
            answer
        };
        let (from_other, from_one) =
            tokio::join!(answer_during(&one, 7, 1, asks(&of_other)), async {
                // Turned away, like everything that is no question.
                drop(tokio::net::TcpStream::connect(&of_one["http://".len()..]).await);
                answer_during(&other, 7, 2, asks(&of_one)).await
            },);
        for (answer, member_id) in [(from_one, 1), (from_other, 2)] {
            let answer = answer.unwrap();
            assert_eq!((answer.cluster_id, answer.member_id), (7, member_id));
            assert!(answer.members.is_empty());
        }
    }
}
