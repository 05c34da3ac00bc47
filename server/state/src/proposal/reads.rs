//! The pairs that a reply on keys still lacks.
//!
//! Apply reads no pairs for a reply: they can be of any size, and on disk. It notes which ranges
//! the reply needs at which point of history, and the request reads them as its client takes them.

use quoin_proto::{etcdserverpb::ResponseHeader, raw::response_op::Response};
use quoin_store::mvcc::{HistoryPin, Scan};

/// The reply to a Range, Put, DeleteRange or Txn.
#[derive(Debug, Clone)]
pub struct KeysReply {
    /// Without any pair, and without `more` and `count` of its ranges.
    pub response: Response,
    /// `None` if the response is complete.
    pub reads: Option<Box<Reads>>,
}

/// The ranges of one reply, in the order in which they are encoded.
#[derive(Debug, Clone)]
pub struct Reads {
    /// Keeps the history that they read.
    pub pin: HistoryPin,
    /// One for each list of pairs in the reply.
    pub reads: Vec<Read>,
    /// The call is a Range, so it has changed nothing.
    pub is_range: bool,
}

/// The pairs of one response.
#[derive(Debug, Clone)]
pub struct Read {
    /// Which response: they are numbered depth first, transactions not counted.
    pub place: usize,
    pub field: PairsField,
    pub scan: Scan,
}

/// The number of the field that holds a response's pairs. Source: proto/definitions.
#[derive(Debug, Clone, Copy)]
pub enum PairsField {
    /// `kvs` of a RangeResponse, and `prev_kv` of a PutResponse.
    Second = 2,
    /// `prev_kvs` of a DeleteRangeResponse.
    Third = 3,
}

/// Collects the reads of one request while its responses are made.
#[derive(Debug, Default)]
pub struct ReadList {
    reads: Vec<Read>,
    responses_count: usize,
}

impl KeysReply {
    /// The header of the outermost response.
    pub fn header(&mut self) -> &mut Option<ResponseHeader> {
        match &mut self.response {
            Response::ResponseRange(response) => &mut response.header,
            Response::ResponsePut(response) => &mut response.header,
            Response::ResponseDeleteRange(response) => &mut response.header,
            Response::ResponseTxn(response) => &mut response.header,
        }
    }
}

impl ReadList {
    /// Notes the next response that is not a transaction, with the scan for its pairs if any.
    pub fn push(&mut self, field: PairsField, scan: Option<Scan>) {
        let place = self.responses_count;
        self.reads
            .extend(scan.map(|scan| Read { place, field, scan }));
        self.responses_count += 1;
    }

    /// The reply. `pin` is asked for only if there is something to read.
    pub fn finish(self, response: Response, pin: impl FnOnce() -> HistoryPin) -> KeysReply {
        let (reads, is_range) = (self.reads, matches!(response, Response::ResponseRange(_)));
        let reads = (!reads.is_empty()).then(|| {
            Box::new(Reads {
                pin: pin(),
                reads,
                is_range,
            })
        });
        KeysReply { response, reads }
    }
}
