//! Requests whose answers the census can check in any history.

use quoin_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, LeaseGrantRequest, LeaseGrantResponse, PutRequest,
    RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse, request_op::Request,
};

use crate::simulation::histories::{Site, WriteId, id_of, key_of};
use crate::simulation::hosts::{Ended, Host};
use crate::simulation::random::Random;

/// Every write also puts the name of its key here, so a read of one key shows the state.
const LAST: &str = "last";

/// Sends one request to `host`, and checks the answer. An idle site gets only reads.
pub(super) async fn ask(site: Site, host: Host, is_idle: bool, mut random: Random) {
    let (volume, sent_at) = ((site.number, host.id), site.record.now());
    let floor = site.census.lock().floor(volume);
    let (kind, state) = match random.below(if is_idle { 40 } else { 100 }) {
        0..40 => ("read", read(host).await),
        40..94 => ("txn", write(&site, host).await),
        94..97 => return grant(host).await,
        _ => return compact(host, random.chance(200)).await,
    };
    let Some(state) = state else {
        return;
    };
    site.record.note(kind, &[volume.0 as u64, volume.1, state]);
    let mut census = site.census.lock();
    census.holding(volume).served_at[usize::from(kind == "txn")] = sent_at;
    if let Err(problem) = census.answer(&floor, state) {
        site.record
            .violated(|| format!("in a {kind}, member {volume:?} {problem}"));
    }
}

async fn read(host: Host) -> Option<WriteId> {
    let request = RangeRequest {
        key: LAST.into(),
        ..RangeRequest::default()
    };
    let Ended::<RangeResponse>::Answered(reply) =
        host.call("/etcdserverpb.KV/Range", request).await
    else {
        return None;
    };
    Some(
        reply
            .kvs
            .first()
            .and_then(|it| id_of(&it.value))
            .unwrap_or(0),
    )
}

async fn write(site: &Site, host: Host) -> Option<WriteId> {
    site.census.lock().last_write += 1;
    let id = site.census.lock().last_write;
    let put = |key: String| RequestOp {
        request: Some(Request::RequestPut(PutRequest {
            key: key.into(),
            value: key_of(id).into(),
            ..PutRequest::default()
        })),
    };
    let request = TxnRequest {
        success: vec![put(key_of(id)), put(LAST.into())],
        ..TxnRequest::default()
    };
    let ended: Ended<TxnResponse> = host.call("/etcdserverpb.KV/Txn", request).await;
    matches!(ended, Ended::Answered(_)).then_some(id)
}

/// Makes positions between two revisions.
async fn grant(host: Host) {
    let request = LeaseGrantRequest { ttl: 2, id: 0 };
    let _: Ended<LeaseGrantResponse> = host.call("/etcdserverpb.Lease/LeaseGrant", request).await;
}

async fn compact(host: Host, physical: bool) {
    let request = CompactionRequest {
        revision: host.member.store().revision(),
        physical,
    };
    let _: Ended<CompactionResponse> = host.call("/etcdserverpb.KV/Compact", request).await;
}
