//! Which entries take long to apply, and which reads take long: those that walk
//! over very many keys.
//!
//! A delete of a million keys takes seconds, and an entry becomes visible as a
//! whole or not at all, so it cannot be divided. Instead Raft is told, and has
//! it applied beside the thread that sends heartbeats. The judgement may be
//! wrong without harm: it decides where an entry is applied, not what it does.
//! Any record that an entry reads may be on disk, so such a read counts for many keys.
//! Long reads run beside the thread that serves their connection.

use std::cell::Cell;

use bytes::Bytes;
use prost::Message;
use quoin_base::key_range::KeyRange;
use quoin_proto::{
    etcdserverpb::{
        DeleteRangeRequest, RangeRequest, RequestOp, TxnRequest, compare::CompareTarget, request_op,
    },
    quoinpb::command::Request,
};
use quoin_store::mvcc::Store;

use super::range_query;
use crate::{
    lease::Lessor,
    proposal::{frame::FrameReader, nesting::decode_command},
};

/// Whether the commands of this frame together cost as much as [`LONG_KEYS_COUNT`] deletions.
pub(super) fn is_long(frame: &Bytes, store: &Store, lessor: &Lessor) -> bool {
    // A frame that cannot be read is reported where it is applied.
    let Ok(reader) = FrameReader::open(frame.clone()) else {
        return false;
    };
    let judge = Judge {
        record_cost: RECORD_COST,
        has_leases: lessor.leases_count() > 0,
        ..Judge::new(store, lessor, LONG_KEYS_COUNT)
    };
    reader.encoded().any(|command| judge.command(&command))
}

/// Whether a range walks over [`LONG_READ_KEYS_COUNT`] keys or more.
pub fn is_long_range(request: &RangeRequest, store: &Store) -> bool {
    !request.range_end.is_empty()
        && store.indexed_keys_count() >= LONG_READ_KEYS_COUNT
        && store.range_cost(&range_query(request), LONG_READ_KEYS_COUNT) == LONG_READ_KEYS_COUNT
}

/// Whether the parts of a transaction together walk over
/// [`LONG_READ_KEYS_COUNT`] keys or more.
pub fn is_long_txn(request: &TxnRequest, store: &Store, lessor: &Lessor) -> bool {
    Judge::new(store, lessor, LONG_READ_KEYS_COUNT).txn(request)
}

/// Keys between these bounds, counted up to `keys_max`; of one key, one.
fn keys_in(store: &Store, key: &Bytes, range_end: &Bytes, keys_max: usize) -> usize {
    if range_end.is_empty() {
        return keys_max.min(1);
    }
    let range = KeyRange::new(key.clone(), range_end.clone());
    store.keys_in(&range, keys_max)
}

/// Adds up what the parts of one entry or read walk over; each call answers
/// whether it has become too much.
struct Judge<'a> {
    store: &'a Store,
    lessor: &'a Lessor,
    /// Keys that may still be walked over before the whole is long.
    left: Cell<usize>,
    /// Puts so far: a later range may walk over their keys, which the store does not have yet.
    puts_count: Cell<usize>,
    /// What reading a record counts for.
    record_cost: usize,
    /// A key may have a lease, which is in its record and is read when the key is changed.
    has_leases: bool,
}

/// Of an encoded command, only what decides the cost of a put; key and value are skipped.
#[derive(Clone, Copy, PartialEq, Message)]
struct PutCommand {
    #[prost(message, optional, tag = "1")]
    put: Option<PutFlags>,
}

/// The flags of a `PutRequest`.
#[derive(Clone, Copy, PartialEq, Message)]
struct PutFlags {
    #[prost(bool, tag = "5")]
    ignore_value: bool,
    #[prost(bool, tag = "6")]
    ignore_lease: bool,
}

impl<'a> Judge<'a> {
    fn new(store: &'a Store, lessor: &'a Lessor, keys_count: usize) -> Self {
        Self {
            store,
            lessor,
            left: Cell::new(keys_count),
            puts_count: Cell::new(0),
            record_cost: 0,
            has_leases: false,
        }
    }

    fn spend(&self, keys_count: usize) -> bool {
        let left = self.left.get().saturating_sub(keys_count);
        self.left.set(left);
        left == 0
    }

    fn command(&self, encoded: &Bytes) -> bool {
        match encoded.first() {
            Some(&PUT_TAG) => {
                let command = PutCommand::decode(&encoded[..]).unwrap_or_default();
                return self.put(command.put.unwrap_or_default());
            }
            Some(tag) if LONG_TAGS.contains(tag) => {}
            _ => return self.spend(1),
        }
        match decode_command(encoded.clone()).map(|command| command.request) {
            Ok(Some(Request::DeleteRange(delete))) => self.delete(&delete),
            Ok(Some(Request::Txn(txn))) => self.txn(&txn),
            Ok(Some(Request::LeaseRevoke(revoke))) => self.lease(revoke.id),
            Ok(Some(Request::LeaseExpiry(expiry))) => self.lease(expiry.id),
            _ => false,
        }
    }

    fn txn(&self, txn: &TxnRequest) -> bool {
        let mut compares = txn.compare.iter();
        let mut operations = txn.success.iter().chain(&txn.failure);
        compares.any(|compare| {
            let is_value = compare.target() == CompareTarget::Value;
            // The value may be far larger than the command.
            (is_value && self.spend(self.record_cost * KEPT_VALUE_RECORDS))
                || self.range(
                    &compare.key,
                    &compare.range_end,
                    self.has_leases || is_value,
                )
        }) || operations.any(|operation| self.operation(operation))
    }

    fn operation(&self, operation: &RequestOp) -> bool {
        match &operation.request {
            Some(request_op::Request::RequestRange(range)) if range.range_end.is_empty() => {
                self.spend(1)
            }
            Some(request_op::Request::RequestRange(range)) => self.walk(
                self.store.range_cost(&range_query(range), self.left.get()),
                false,
            ),
            Some(request_op::Request::RequestDeleteRange(delete)) => self.delete(delete),
            Some(request_op::Request::RequestTxn(nested)) => self.txn(nested),
            Some(request_op::Request::RequestPut(put)) => self.put(PutFlags {
                ignore_value: put.ignore_value,
                ignore_lease: put.ignore_lease,
            }),
            None => false,
        }
    }

    fn put(&self, flags: PutFlags) -> bool {
        self.puts_count.set(self.puts_count.get() + 1);
        if flags.ignore_value {
            // It also writes a value that may be far larger than the command.
            return self.walk(KEPT_VALUE_RECORDS, true);
        }
        self.walk(1, self.has_leases || flags.ignore_lease)
    }

    fn delete(&self, delete: &DeleteRangeRequest) -> bool {
        self.range(&delete.key, &delete.range_end, self.has_leases)
    }

    fn range(&self, key: &Bytes, range_end: &Bytes, reads_records: bool) -> bool {
        let stored_count = keys_in(self.store, key, range_end, self.left.get());
        let new_count = self.puts_count.get() * usize::from(!range_end.is_empty());
        self.walk(stored_count + new_count, reads_records)
    }

    /// Even a walk that meets no key costs a search.
    fn walk(&self, keys_count: usize, reads_records: bool) -> bool {
        let key_cost = 1 + self.record_cost * usize::from(reads_records);
        self.spend((keys_count * key_cost).max(1))
    }

    fn lease(&self, id: i64) -> bool {
        self.walk(self.lessor.keys_count(id), false)
    }
}

/// Keys from which an entry is long: some 20 ms of deletions, a fraction of the
/// shortest election timeout.
const LONG_KEYS_COUNT: usize = 10_000;

/// Keys that the read of a record counts for: some 150 us if its block is on disk.
const RECORD_COST: usize = 75;

/// Reads that a comparison of values, or a put with `ignore_value`, counts for: a megabyte.
const KEPT_VALUE_RECORDS: usize = 8;

/// Keys from which a read is long: a millisecond to walk over, some four with
/// their values. Many such reads may come at once, and each of them holds up the
/// heartbeats; but a hand-over costs CPU, and most lists are shorter.
pub const LONG_READ_KEYS_COUNT: usize = 16 * 1024;

/// First byte of an encoded put.
const PUT_TAG: u8 = 1 << 3 | 2;

/// First bytes of the other encoded commands that may be long: protobuf's tag of the
/// field, which is the only one a command has.
const LONG_TAGS: [u8; 4] = [2 << 3 | 2, 3 << 3 | 2, 6 << 3 | 2, 11 << 3 | 2];

#[cfg(test)]
mod tests {
    use quoin_proto::quoinpb::Command;
    use quoin_proto::{etcdserverpb::LeaseRevokeRequest, quoinpb::LeaseExpiry};

    use super::*;

    #[test]
    fn the_tags_are_those_of_the_commands_that_may_be_long() {
        let requests = [
            Request::DeleteRange(DeleteRangeRequest::default()),
            Request::Txn(TxnRequest::default()),
            Request::LeaseRevoke(LeaseRevokeRequest::default()),
            Request::LeaseExpiry(LeaseExpiry::default()),
        ];
        let tags = requests.map(|request| {
            let command = Command {
                request: Some(request),
            };
            command.encode_to_vec().first().copied()
        });
        assert_eq!(tags, LONG_TAGS.map(Some));
    }
}
