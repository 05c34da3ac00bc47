//! What clients are told on a watch stream.

use quoin_proto::raw::WatchResponse;
use quoin_state::watch::{Body, Refusal, Response};
use tonic::{Code, Status};

use super::service::MakeHeader;
use crate::service::status;

/// What a call sends next.
#[derive(Debug)]
pub(super) enum Output {
    /// A message, and the bytes of the chunks that complete it.
    Message(WatchResponse, usize),
    /// Encoded fields of the last message.
    Chunk(Vec<u8>),
}

/// The output for a response.
pub(super) fn output(response: Response, header: &MakeHeader) -> Output {
    let mut message = WatchResponse {
        header: Some(header(response.revision)),
        watch_id: response.watch_id,
        ..WatchResponse::default()
    };
    match response.body {
        Body::Created => message.created = true,
        Body::Refused(refusal) => {
            message.created = true;
            message.canceled = true;
            message.cancel_reason = reason(refusal);
        }
        Body::Canceled => message.canceled = true,
        Body::Revoked(reason) => {
            message.canceled = true;
            message.cancel_reason = reason;
        }
        Body::Compacted { compact_revision } => {
            message.canceled = true;
            message.compact_revision = compact_revision;
        }
        Body::Progress => {}
        Body::Events { events, fragment } => {
            message.events = events;
            message.fragment = fragment;
        }
        Body::Head {
            events_bytes,
            fragment,
        } => {
            message.fragment = fragment;
            return Output::Message(message, events_bytes);
        }
        Body::Chunk(chunk) => return Output::Chunk(chunk),
    }
    Output::Message(message, 0)
}

/// The cancel reason of a watcher that is not permitted: a status in the form in
/// which Go prints one.
pub(super) fn denial(status: &Status) -> String {
    let code = match status.code() {
        Code::Ok => "OK".to_owned(),
        Code::Cancelled => "Canceled".to_owned(),
        other => format!("{other:?}"),
    };
    format!("rpc error: code = {code} desc = {}", status.message())
}

fn reason(refusal: Refusal) -> String {
    match refusal {
        Refusal::StartCompacted => {
            "etcdserver: mvcc: required revision has been compacted".to_owned()
        }
        Refusal::EmptyRange => "mvcc: watcher range is empty".to_owned(),
        Refusal::DuplicateId => "mvcc: duplicate watch ID provided on the WatchStream".to_owned(),
        Refusal::TooMany => status::too_many_requests().message().to_owned(),
        Refusal::Denied(reason) => reason,
    }
}
