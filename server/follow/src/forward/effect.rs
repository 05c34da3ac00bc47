//! Checks that this cluster's revision is the one that a forwarded write has made.
//!
//! The number alone does not show that: this member and its leader may each reach another copy of
//! an etcd whose machines were cloned.

use quoin_base::key_range::KeyRange;
use quoin_proto::etcdserverpb::{self as pb, request_op};
use quoin_proto::quoinpb::command::Request;
use quoin_proto::raw::{self, response_op::Response};
use quoin_state::apply::{branches_at, is_long_range, is_long_txn};
use quoin_state::{proposal::ApplyError, replica::Replica};
use quoin_store::mvcc::{Error, RangeQuery, ReadTransaction, record::Record};

enum Change<'a> {
    Put(&'a pb::PutRequest),
    Deletion(KeyRange),
}

/// What etcd has done, by its reply.
#[derive(Default)]
struct Claims<'a> {
    changes: Vec<Change<'a>>,
    /// As from [`branches_at`].
    branches: Vec<bool>,
    has_made_revision: bool,
}

/// Whether the check needs a thread of its own, by the measure of a client's reads.
pub(super) fn is_long(replica: &Replica, request: &Request) -> bool {
    match request {
        Request::Txn(txn) => is_long_txn(txn, &replica.store, &replica.lessor),
        Request::DeleteRange(it) => {
            let (key, range_end) = (it.key.clone(), it.range_end.clone());
            let range = pb::RangeRequest {
                key,
                range_end,
                ..Default::default()
            };
            is_long_range(&range, &replica.store)
        }
        _ => false,
    }
}

/// Whether `view` at `revision` contradicts etcd's `reply`. A compacted revision does not. Blocks.
pub(super) fn is_missing(
    view: &ReadTransaction,
    revision: i64,
    request: &Request,
    reply: &Response,
) -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
    let mut claims = Claims::default();
    match (request, reply) {
        (Request::Put(put), _) => claims.add_put(put),
        (Request::DeleteRange(it), Response::ResponseDeleteRange(done)) => {
            claims.add_delete(it, done);
        }
        (Request::Txn(txn), Response::ResponseTxn(done)) => {
            claims.add_txn(txn, done);
            // A comparison that fails only at a diverged member leaves no write to look up.
            let before = revision - i64::from(claims.has_made_revision);
            match branches_at(view, before.max(1), txn) {
                Ok(own) if own != claims.branches => return Ok(true),
                Ok(_) | Err(ApplyError::Compacted) => {}
                Err(error) => return Err(error.into()),
            }
        }
        _ => {}
    }
    let changes = claims.changes;
    for (at, change) in changes.iter().enumerate() {
        match change.is_missing(view, revision) {
            Ok(true) if !changes[at + 1..].iter().any(|it| it.undoes(change)) => return Ok(true),
            Ok(_) | Err(Error::Compacted { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(false)
}

impl Change<'_> {
    fn is_missing(&self, view: &ReadTransaction, revision: i64) -> Result<bool, Error> {
        Ok(match self {
            Self::Put(put) => match view.key_value(&put.key, revision)? {
                Some(found) => !is_made_by(&Record::decode(found)?, put, revision),
                None => true,
            },
            Self::Deletion(range) => {
                let query = RangeQuery {
                    revision,
                    count_only: true,
                    ..RangeQuery::new(range.clone())
                };
                view.range(&query)?.count > 0
            }
        })
    }

    /// etcd's check for duplicate keys lets some such pairs into one transaction.
    fn undoes(&self, earlier: &Self) -> bool {
        match (self, earlier) {
            (Self::Put(one), Self::Put(other)) => one.key == other.key,
            (Self::Put(put), Self::Deletion(range)) | (Self::Deletion(range), Self::Put(put)) => {
                range.contains(&put.key)
            }
            (Self::Deletion(_), Self::Deletion(_)) => false,
        }
    }
}

fn is_made_by(record: &Record, put: &pb::PutRequest, revision: i64) -> bool {
    record.mod_revision() == revision
        && (put.ignore_value || record.value() == put.value)
        && (put.ignore_lease || record.lease() == put.lease)
}

impl<'a> Claims<'a> {
    fn add_txn(&mut self, txn: &'a pb::TxnRequest, reply: &raw::TxnResponse) {
        use {Response as Done, request_op::Request as Asked};
        self.branches.push(reply.succeeded);
        let branch = match reply.succeeded {
            true => &txn.success,
            false => &txn.failure,
        };
        for (asked, done) in branch.iter().zip(&reply.responses) {
            match asked.request.as_ref().zip(done.response.as_ref()) {
                Some((Asked::RequestPut(put), _)) => self.add_put(put),
                Some((Asked::RequestDeleteRange(it), Done::ResponseDeleteRange(done))) => {
                    self.add_delete(it, done);
                }
                Some((Asked::RequestTxn(it), Done::ResponseTxn(done))) => self.add_txn(it, done),
                _ => {}
            }
        }
    }

    fn add_put(&mut self, put: &'a pb::PutRequest) {
        self.changes.push(Change::Put(put));
        self.has_made_revision = true;
    }

    fn add_delete(&mut self, request: &pb::DeleteRangeRequest, reply: &raw::DeleteRangeResponse) {
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        self.changes.push(Change::Deletion(range));
        self.has_made_revision |= reply.deleted > 0;
    }
}
