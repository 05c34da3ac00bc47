//! Keys whose values follow from their numbers, and fast ways to write them.
//!
//! A reader can check every pair without remembering what was written. Set-up goes in large
//! transactions and repeats refused calls, since it is not what is measured.

use std::{net::SocketAddr, ops::Range, rc::Rc, time::Duration};

use bytes::Bytes;
use quoin_proto::{
    etcdserverpb::{
        LeaseGrantRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
        request_op::Request,
    },
    mvccpb::KeyValue,
};
use quoin_tests::wait;
use tokio::task::JoinSet;

use crate::{
    Error, Result,
    connection::{Call, Connection, Failure, Frames},
    error::ensure,
    random::{Random, Values},
    workload::keys::{Keys, Prefix},
};

/// Operations of one transaction: the default of `--max-txn-ops`.
pub const TXN_OPS_MAX: u64 = 128;

/// Value bytes of one transaction, well below the default of `--max-request-bytes`.
const TXN_BYTES_MAX: u64 = 512 << 10;

/// Transactions in flight during set-up.
pub const TXNS_IN_FLIGHT: u64 = 8;

/// Lease grants in flight during set-up.
const GRANTS_IN_FLIGHT: u64 = 500;

/// Keys with values of one size.
#[derive(Clone, Debug)]
pub struct Dataset {
    /// The keys.
    pub keys: Keys,
    /// Bytes of each value.
    pub value_bytes: u64,
    values: Values,
}

impl Dataset {
    /// `keys_count` keys below `prefix`; nothing is written yet.
    #[must_use]
    pub fn new(prefix: Prefix, keys_count: u64, value_bytes: usize) -> Self {
        Self {
            keys: Keys::new(prefix, keys_count),
            value_bytes: value_bytes as u64,
            values: Values::new(value_bytes, 1),
        }
    }

    /// The put of key `number`.
    #[must_use]
    pub fn put(&self, number: u64) -> PutRequest {
        PutRequest {
            key: Bytes::copy_from_slice(&self.keys.name(number)),
            value: self.value(number),
            ..PutRequest::default()
        }
    }

    /// A linearizable read of all keys.
    #[must_use]
    pub fn range(&self) -> RangeRequest {
        let (key, range_end) = self.keys.prefix.range();
        RangeRequest {
            key,
            range_end,
            ..RangeRequest::default()
        }
    }

    /// The number of the key of `pair`.
    ///
    /// # Errors
    /// The key is not one of this set, or its value is not the one that was written.
    pub fn check(&self, pair: &KeyValue) -> Result<u64> {
        let number = self.keys.number(&pair.key);
        let number = number.filter(|number| pair.value == self.value(*number));
        number.ok_or_else(|| Error::Check(format!("wrong data at key {:?}", pair.key)))
    }

    /// Writes every key through the member at `address`.
    ///
    /// # Errors
    /// The member keeps refusing.
    pub async fn write(&self, address: SocketAddr) -> Result<()> {
        let set = self.clone();
        let per_txn = (TXN_BYTES_MAX / self.value_bytes.max(1)).clamp(1, TXN_OPS_MAX);
        let keys_count = self.keys.keys_count;
        let frame = move |index| txn(batch(index, per_txn, keys_count).map(|key| set.put(key)));
        let txns_count = keys_count.div_ceil(per_txn);
        send_all(address, Call::Txn, txns_count, TXNS_IN_FLIGHT, frame).await
    }

    /// How many of the keys exist.
    ///
    /// # Errors
    /// The read is refused.
    pub async fn count(&self, connection: &mut Connection) -> Result<u64> {
        let request = RangeRequest {
            count_only: true,
            ..self.range()
        };
        let reply: RangeResponse = connection.ask(Call::Range, &request).await?;
        Ok(reply.count.unsigned_abs())
    }

    fn value(&self, number: u64) -> Bytes {
        self.values.value(&mut Random::new(number))
    }
}

/// The numbers of batch `index`, when `count` numbers go in batches of `size`.
#[must_use]
pub fn batch(index: u64, size: u64, count: u64) -> Range<u64> {
    index * size..count.min((index + 1) * size)
}

/// A framed transaction of `puts`.
pub fn txn(puts: impl Iterator<Item = PutRequest>) -> Bytes {
    let success = puts.map(|put| RequestOp {
        request: Some(Request::RequestPut(put)),
    });
    Frames::single(&TxnRequest {
        success: success.collect(),
        ..TxnRequest::default()
    })
}

/// The id of lease `number`; zero is not an id.
#[must_use]
pub const fn lease_id(number: u64) -> i64 {
    number.cast_signed() + 1
}

/// Grants the leases of `numbers`, each with the seconds that `ttl` returns at that moment.
///
/// # Errors
/// The member keeps refusing.
pub async fn grant_all(
    address: SocketAddr,
    numbers: Range<u64>,
    ttl: impl Fn() -> i64 + 'static,
) -> Result<()> {
    let count = numbers.end - numbers.start;
    let frame = move |index| {
        Frames::single(&LeaseGrantRequest {
            id: lease_id(numbers.start + index),
            ttl: ttl(),
        })
    };
    send_all(address, Call::LeaseGrant, count, GRANTS_IN_FLIGHT, frame).await
}

/// Sends `count` requests that may be repeated without harm, `in_flight` at a time.
///
/// # Errors
/// The member keeps refusing one of them.
pub async fn send_all(
    address: SocketAddr,
    call: Call,
    count: u64,
    in_flight: u64,
    frame: impl Fn(u64) -> Bytes + 'static,
) -> Result<()> {
    let (connection, frame) = (Connection::open(address).await?, Rc::new(frame));
    let senders = (0..in_flight).map(|first| {
        let (mut connection, frame) = (connection.clone(), Rc::clone(&frame));
        async move {
            let indexes = (0..).map(|step| first + step * in_flight);
            for index in indexes.take_while(|index| *index < count) {
                let send = async || match connection.unary(call, frame(index)).await {
                    // An earlier attempt took effect although it was reported as failed.
                    Err(Failure::Refused { message, .. }) if message.contains("exists") => Ok(()),
                    other => other.map(drop),
                };
                wait::until("a write of the set-up", SEND_MAX, send).await?;
            }
            Ok(())
        }
    });
    all(senders).await
}

/// How long one request of the set-up is repeated.
const SEND_MAX: Duration = Duration::from_secs(30);

/// Runs `tasks` concurrently on this thread.
///
/// # Errors
/// The first error of a task, which cancels the others.
pub async fn all(
    tasks: impl IntoIterator<Item = impl Future<Output = Result<()>> + 'static>,
) -> Result<()> {
    let mut running = JoinSet::new();
    for task in tasks {
        running.spawn_local(task);
    }
    while let Some(ended) = running.join_next().await {
        ended.map_err(|error| Error::Check(error.to_string()))??;
    }
    Ok(())
}

/// Checks that each of `count` numbers is seen exactly once.
#[derive(Debug)]
pub struct Checklist {
    seen: Vec<bool>,
    left_count: u64,
}

impl Checklist {
    /// None of the numbers below `count` is seen yet.
    #[must_use]
    pub fn new(count: u64) -> Self {
        Self {
            seen: (0..count).map(|_| false).collect(),
            left_count: count,
        }
    }

    /// Marks `number` as seen.
    ///
    /// # Errors
    /// It was seen before or is not on the list.
    pub fn tick(&mut self, number: u64) -> Result<()> {
        let index = usize::try_from(number).unwrap_or(usize::MAX);
        let was_seen = self
            .seen
            .get_mut(index)
            .is_none_or(|seen| std::mem::replace(seen, true));
        ensure(!was_seen, || {
            format!("item {number} is repeated or unknown")
        })?;
        self.left_count -= 1;
        Ok(())
    }

    /// Checks that every number was seen.
    ///
    /// # Errors
    /// Some are missing.
    pub fn finish(&self) -> Result<()> {
        let (left, all) = (self.left_count, self.seen.len());
        ensure(left == 0, || format!("{left} of {all} items are missing"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_with_the_value_of_another_key_is_wrong() {
        let set = Dataset::new(Prefix::Read, 10, 32);
        let pair = |key, value| KeyValue {
            key: set.put(key).key,
            value: set.put(value).value,
            ..KeyValue::default()
        };
        assert_eq!(set.check(&pair(3, 3)).unwrap(), 3);
        assert!(set.check(&pair(3, 4)).is_err() && set.check(&pair(10, 10)).is_err());
    }

    #[test]
    fn a_checklist_wants_every_number_once() {
        let mut list = Checklist::new(2);
        list.tick(1).unwrap();
        assert!(list.tick(1).is_err() && list.tick(2).is_err() && list.finish().is_err());
        list.tick(0).unwrap();
        list.finish().unwrap();
    }
}
