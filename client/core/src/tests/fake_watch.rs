//! The watch streams of the fake. Every watcher gets every put, whatever its key.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use quoin_proto::etcdserverpb::watch_request::RequestUnion;
use quoin_proto::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchRequest};
use quoin_proto::mvccpb::Event;
use quoin_proto::raw::WatchResponse;

use super::fake::Cluster;

/// The next revision of each watcher, by id.
type Watchers = BTreeMap<i64, i64>;

/// Sends history and then what comes, one response per revision. Reads a request only when
/// every watcher has caught up.
pub(super) async fn feed(
    cluster: Arc<Cluster>,
    mut requests: Streaming<WatchRequest>,
    tx: mpsc::Sender<Result<WatchResponse, Status>>,
) -> Option<()> {
    let mut changed = cluster.revision.subscribe();
    let mut watchers = Watchers::new();
    let mut starts = BTreeMap::new();
    loop {
        let failure = cluster.state.lock().unwrap().stream_failure.take();
        if let Some(status) = failure {
            return tx.send(Err(status)).await.ok();
        }
        while let Some(response) = next_event(&cluster, &mut watchers) {
            tx.send(Ok(response)).await.ok()?;
        }
        let request = tokio::select! {
            biased;
            _ = changed.changed() => continue,
            request = requests.message() => request.ok()??.request_union?,
        };
        let responses = match request {
            RequestUnion::CreateRequest(request) => {
                starts.insert(request.watch_id, request.start_revision);
                create(&cluster, &request, &mut watchers)
            }
            RequestUnion::CancelRequest(request) => {
                watchers.remove(&request.watch_id);
                starts.remove(&request.watch_id);
                Vec::new()
            }
            // Like a real server, silent while a watcher starts in the future.
            RequestUnion::ProgressRequest(_)
                if cluster.state.lock().unwrap().is_proxy
                    || starts
                        .values()
                        .any(|start| *start > *cluster.revision.borrow()) =>
            {
                Vec::new()
            }
            RequestUnion::ProgressRequest(_) => vec![WatchResponse {
                header: cluster.header(),
                watch_id: -1,
                ..WatchResponse::default()
            }],
        };
        for response in responses {
            tx.send(Ok(response)).await.ok()?;
        }
    }
}

fn create(
    cluster: &Cluster,
    request: &WatchCreateRequest,
    watchers: &mut Watchers,
) -> Vec<WatchResponse> {
    let (watch_id, start, header) = (request.watch_id, request.start_revision, cluster.header());
    let mut state = cluster.state.lock().unwrap();
    state.watch_starts.push(start);
    let refusal = state.watch_refusal.take();
    let made_up = (state.is_proxy && start != 0).then(|| ResponseHeader {
        revision: start,
        ..ResponseHeader::default()
    });
    let mut responses = vec![WatchResponse {
        header: made_up.or(header),
        watch_id: refusal.map_or(watch_id, |_| -1),
        created: true,
        canceled: refusal.is_some(),
        cancel_reason: refusal.unwrap_or_default().to_owned(),
        ..WatchResponse::default()
    }];
    if start != 0 && start < state.compact_revision {
        responses.push(WatchResponse {
            watch_id,
            canceled: true,
            compact_revision: state.compact_revision,
            ..WatchResponse::default()
        });
    } else if refusal.is_none() {
        let now = header.map_or(0, |header| header.revision);
        watchers.insert(watch_id, if start == 0 { now + 1 } else { start });
    }
    responses
}

/// The oldest event that some watcher has not had.
fn next_event(cluster: &Cluster, watchers: &mut Watchers) -> Option<WatchResponse> {
    let mut state = cluster.state.lock().unwrap();
    let (&watch_id, next) = watchers.iter_mut().min_by_key(|(_, next)| **next)?;
    let mut remembered = state.history.iter().filter(|pair| !pair.key.is_empty());
    let pair = remembered.find(|pair| pair.mod_revision >= *next)?.clone();
    *next = pair.mod_revision + 1;
    if let Some(reason) = state.watch_cancellation.take() {
        watchers.remove(&watch_id);
        return Some(WatchResponse {
            watch_id,
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..WatchResponse::default()
        });
    }
    let header = ResponseHeader {
        revision: pair.mod_revision,
        ..cluster.header()?
    };
    let event = Event {
        kv: Some(pair),
        ..Event::default()
    };
    Some(WatchResponse {
        header: Some(header),
        watch_id,
        events: vec![event.encode_to_vec().into()],
        ..WatchResponse::default()
    })
}
