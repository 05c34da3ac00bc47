//! Replies read from a real store under small budgets, on a paused clock.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use prost::Message as _;
use quoin_base::{budget::Client, key_range::KeyRange};
use quoin_proto::{
    etcdserverpb::{self, response_op::Response as Wire},
    mvccpb::KeyValue,
    raw::{self, response_op::Response},
};
use quoin_state::proposal::{KeysReply, PairsField, ReadList};
use quoin_store::{
    backend::{Backend, Config, EngineKind, Identity, Unlogged},
    mvcc::{CompactionProgress, Previous, RangeQuery, SortOrder, Store},
};
use tonic::{Code, Status};

use super::{pass::CHUNK_BYTES, send, try_point_read};
use crate::service::{Meter, grpc::reply::ReplyBody};

struct Bed {
    store: Store,
    meter: Meter,
    _directory: tempfile::TempDir,
}

impl Bed {
    /// `count` keys with values of 10,000 bytes, at revision 2.
    fn new(count: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let config = Config::new(directory.path(), EngineKind::Memory, Identity::default());
        let store = Store::open(Backend::open(config, Arc::new(Unlogged)).unwrap()).unwrap();
        let mut writer = store.write();
        for number in 0..count {
            let value = [number as u8; 10_000];
            writer.put(key(number), &value, 0, Previous::Skip).unwrap();
        }
        writer.end();
        writer.commit((1, 1));
        Self {
            store,
            meter: Meter::for_tests(),
            _directory: directory,
        }
    }

    async fn send(&self, connection: u64, reply: KeysReply) -> Result<ReplyBody, Status> {
        let meter = self.meter.of(Client {
            user: 0,
            connection,
        });
        Ok(send(&self.store, &meter, reply).await?.body)
    }

    async fn range(&self, connection: u64, query: RangeQuery) -> Result<ReplyBody, Status> {
        let (view, mut reads) = (self.store.read(), ReadList::default());
        reads.push(PairsField::Second, Some(view.scan(query).unwrap()));
        let reply = reads.finish(Response::ResponseRange(Default::default()), || view.pin());
        drop(view);
        self.send(connection, reply).await
    }

    fn used_bytes(&self) -> usize {
        self.meter.budgets.replies.usage().used_bytes
    }

    /// Deletes all keys and compacts; false if a reader holds the compaction up.
    fn delete_and_compact(&self) -> bool {
        let mut writer = self.store.write();
        writer
            .delete_range(&KeyRange::all(), Previous::Skip)
            .unwrap();
        let revision = writer.end().revision;
        writer.compact(revision).unwrap();
        writer.commit((2, 1));
        self.compact()
    }

    fn compact(&self) -> bool {
        let mut steps = (0..100).map(|_| self.store.compaction_step(10_000));
        steps.any(|step| matches!(step, CompactionProgress::Finished { .. }))
    }
}

fn key(number: usize) -> Bytes {
    format!("key {number:05}").into()
}

fn all() -> RangeQuery {
    RangeQuery::new(KeyRange::all())
}

/// The message of a body, which is taken piece by piece, as a client takes it.
async fn received<M: prost::Message + Default>(mut body: ReplyBody) -> Result<M, Status> {
    let mut framed = Vec::new();
    while let Some(frame) = body.frame().await {
        match frame.unwrap().into_data() {
            Ok(piece) => framed.extend_from_slice(&piece),
            Err(frame) => {
                let status = Status::from_header_map(frame.trailers_ref().unwrap()).unwrap();
                if status.code() != Code::Ok {
                    return Err(status);
                }
            }
        }
    }
    assert_eq!(framed[1..5], (framed.len() as u32 - 5).to_be_bytes());
    Ok(M::decode(&framed[5..]).unwrap())
}

fn keys(pairs: &[KeyValue]) -> Vec<Bytes> {
    pairs.iter().map(|pair| pair.key.clone()).collect()
}

/// The budget keeps 3 MB from the first pass, so the largest of these are read twice.
#[tokio::test]
async fn a_reply_of_any_size_is_the_store_s_answer() {
    let bed = Bed::new(1000);
    for (limit, sort_order) in [1, 13, 14, 100, 0].into_iter().flat_map(|limit| {
        [SortOrder::None, SortOrder::Descend].map(|sort_order| (limit, sort_order))
    }) {
        let query = RangeQuery {
            limit,
            sort_order,
            ..all()
        };
        let expected = bed.store.read().range(&query).unwrap();
        let body = bed.range(1, query).await.unwrap();
        let reply: etcdserverpb::RangeResponse = received(body).await.unwrap();
        let pairs: Vec<_> = reply.kvs.iter().map(KeyValue::encode_to_vec).collect();
        assert!(pairs == expected.kvs, "{limit} {sort_order:?}");
        assert_eq!((reply.more, reply.count), (limit > 0, 1000));
        assert_eq!(bed.used_bytes(), 0);
    }
}

#[tokio::test]
async fn each_read_of_a_transaction_sees_the_writes_before_it_even_if_the_entry_compacts() {
    let bed = Bed::new(500);
    let (mut writer, mut reads) = (bed.store.write(), ReadList::default());
    reads.push(PairsField::Second, None);
    writer.put("new".into(), b"v", 0, Previous::Skip).unwrap();
    let first_keys = KeyRange::new(key(0), key(400));
    let scan = writer.scan(RangeQuery::new(first_keys.clone()));
    reads.push(PairsField::Third, scan.ok());
    writer.delete_range(&first_keys, Previous::Skip).unwrap();
    reads.push(
        PairsField::Second,
        writer.scan(RangeQuery { limit: 99, ..all() }).ok(),
    );
    writer
        .delete_range(&KeyRange::all(), Previous::Skip)
        .unwrap();
    let txn = |responses: Vec<Response>| {
        let operation = |response| raw::ResponseOp {
            response: Some(response),
        };
        Response::ResponseTxn(raw::TxnResponse {
            responses: responses.into_iter().map(operation).collect(),
            ..Default::default()
        })
    };
    let response = txn(vec![
        Response::ResponsePut(Default::default()),
        txn(vec![Response::ResponseDeleteRange(Default::default())]),
        Response::ResponseRange(Default::default()),
    ]);
    let revision = writer.end().revision;
    let reply = reads.finish(response, || writer.pin());
    writer.compact(revision).unwrap();
    writer.commit((2, 1));
    assert!(!bed.compact());
    let body = bed.send(1, reply).await.unwrap();
    let reply: etcdserverpb::TxnResponse = received(body).await.unwrap();
    let responses: Vec<_> = reply
        .responses
        .into_iter()
        .filter_map(|it| it.response)
        .collect();
    let [
        Wire::ResponsePut(_),
        Wire::ResponseTxn(nested),
        Wire::ResponseRange(range),
    ] = &responses[..]
    else {
        panic!("other responses");
    };
    let Some(Wire::ResponseDeleteRange(delete)) = &nested.responses[0].response else {
        panic!("another response");
    };
    assert_eq!(
        keys(&delete.prev_kvs),
        (0..400).map(key).collect::<Vec<_>>()
    );
    assert_eq!(keys(&range.kvs), (400..499).map(key).collect::<Vec<_>>());
    assert_eq!((range.more, range.count), (true, 101));
    assert!(bed.compact());
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_takes_nothing_holds_little_and_loses_its_view() {
    let bed = Bed::new(1000);
    let body = bed.range(1, all()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(29)).await;
    assert!(bed.used_bytes() < 5 * CHUNK_BYTES, "{}", bed.used_bytes());
    assert_eq!(bed.store.readers_count(), 0);
    assert!(!bed.delete_and_compact());
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(bed.compact());
    let status = received::<()>(body).await.unwrap_err();
    assert!(status.message().contains("stalled for 30"), "{status}");
    assert_eq!(bed.used_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn stalled_readers_give_way_to_one_that_waits_and_never_delay_a_small_reply() {
    let (bed, started) = (Bed::new(400), tokio::time::Instant::now());
    let mut stalled = Vec::new();
    while started.elapsed().is_zero() {
        let small = bed.range(0, RangeQuery::new(KeyRange::One(key(1)))).await;
        assert!(small.is_ok() && started.elapsed().is_zero());
        stalled.push(bed.range(1 + stalled.len() as u64, all()).await.unwrap());
        tokio::task::yield_now().await;
        assert!(bed.used_bytes() < 8 << 20);
    }
    assert_eq!(started.elapsed().as_secs(), 5);
    let reply: etcdserverpb::RangeResponse = received(stalled.pop().unwrap()).await.unwrap();
    assert_eq!(reply.kvs.len(), 400);
}

#[tokio::test]
async fn a_revoked_reply_ends_with_an_error_and_a_step_under_way_keeps_its_history() {
    let bed = Bed::new(1000);
    let body = bed.range(1, all()).await.unwrap();
    let pin = bed.store.read().pin();
    assert!(!bed.store.revoke_pins(), "no compaction waits");
    assert!(!bed.delete_and_compact());
    let step = pin.view(&bed.store).unwrap();
    assert!(bed.store.revoke_pins());
    assert!(!bed.compact());
    drop(step);
    assert!(pin.view(&bed.store).is_none());
    let status = received::<etcdserverpb::RangeResponse>(body)
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert!(status.message().contains("held up a compaction"));
    assert!(bed.compact());
}

#[tokio::test(start_paused = true)]
async fn a_point_read_equals_the_general_one_and_leaves_a_short_budget_to_it() {
    let bed = Bed::new(1);
    let point = |query| try_point_read(bed.store.read(), &bed.meter, query, Default::default());
    let one = |number| RangeQuery::new(KeyRange::One(key(number)));
    for bits in 0..16 {
        let mut query = one(bits & 1);
        (query.keys_only, query.count_only) = (bits & 2 > 0, bits & 4 > 0);
        query.mod_revision.min = (bits & 8) as i64;
        let body = point(query.clone()).unwrap().body;
        assert!(bed.used_bytes() > body.message_bytes().unwrap());
        let mut reply: raw::RangeResponse = received(body).await.unwrap();
        reply.header.take().unwrap();
        assert_eq!(
            reply,
            received(bed.range(1, query).await.unwrap()).await.unwrap()
        );
    }
    let held: Vec<_> = (0..1000).map_while(|_| point(one(0))).collect();
    assert!(held.len() < 100);
}
