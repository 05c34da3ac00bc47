//! Requests from and to a process that has no cluster yet, and so cannot pass the handshake.
//!
//! A connection carries one request of at most 4 KiB and its reply. The server defines both.

use std::time::Duration;

use bytes::Bytes;
use tokio::io::AsyncWrite;

use super::Transport;
use super::early::answer_first_frames;
use super::frame::{Frame, Kind, OutFrame};
use super::handshake::Hello;
use super::roster::{RosterError, ask_once};
use super::vectored::FrameWriter;

/// Sends `request` to the process at a peer URL.
///
/// # Errors
/// No reply arrives within `limit`.
pub async fn ask(
    transport: &dyn Transport,
    url: &str,
    request: Bytes,
    limit: Duration,
) -> Result<Bytes, RosterError> {
    let request = OutFrame::new(Kind::Enrol, 0, request);
    let reply = ask_once(transport, url, request, Kind::EnrolReply, limit).await?;
    Ok(reply.payload)
}

/// Replies to enrolment requests until `work` is done. Closes all other connections, and gives
/// `on_call` the cluster id of each member that dials.
pub async fn answer_during<T>(
    transport: &dyn Transport,
    answer: impl Fn(Bytes) -> Bytes + Clone + Send + 'static,
    on_call: impl Fn(u64) + Clone + Send + 'static,
    work: impl Future<Output = T>,
) -> T {
    let answer = move |frame: Frame| match frame.kind {
        Kind::Enrol => Some(reply_frame(answer(frame.payload))),
        Kind::Hello => {
            on_call(Hello::decode(frame.payload).ok()?.from.cluster_id);
            None
        }
        _ => None,
    };
    answer_first_frames(transport, answer, drop, work).await
}

pub(super) async fn reply<W: AsyncWrite + Unpin>(writer: &mut FrameWriter<W>, reply: Bytes) {
    // A requester that has gone asks again.
    let _ = writer.write(&[reply_frame(reply)]).await;
}

fn reply_frame(reply: Bytes) -> OutFrame {
    OutFrame::new(Kind::EnrolReply, 0, reply)
}
