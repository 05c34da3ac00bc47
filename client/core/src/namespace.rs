//! Key namespaces: a prefix that is added to the keys of requests and removed from replies.
//!
//! An empty key stays empty, so the server refuses it as it does without a namespace. A range
//! without an end stops at the end of the namespace.

use bytes::Bytes;

use quoin_proto::etcdserverpb as pb;
use quoin_proto::etcdserverpb::request_op::Request;
use quoin_proto::etcdserverpb::response_op::Response;
use quoin_proto::mvccpb::KeyValue;
use quoin_proto::quoinapipb as own;

use crate::api::range::{UNBOUNDED, prefix_end};

/// The prefix of a client's keys; empty for the whole store.
#[derive(Clone, Debug, Default)]
pub(crate) struct Namespace(Bytes);

/// A request that names keys.
pub(crate) trait AddPrefix {
    fn add_prefix(&mut self, namespace: &Namespace);
}

/// A reply that contains keys.
pub(crate) trait StripPrefix {
    fn strip_prefix(&mut self, namespace: &Namespace);
}

impl Namespace {
    pub(crate) fn nested(&self, prefix: &[u8]) -> Self {
        Self(self.join(prefix))
    }

    /// `request` as the server must see it.
    pub(crate) fn enter<M: AddPrefix>(&self, mut request: M) -> M {
        if !self.0.is_empty() {
            request.add_prefix(self);
        }
        request
    }

    /// `reply` as the user must see it.
    pub(crate) fn leave<M: StripPrefix>(&self, mut reply: M) -> M {
        if !self.0.is_empty() {
            reply.strip_prefix(self);
        }
        reply
    }

    fn join(&self, key: &[u8]) -> Bytes {
        [&self.0[..], key].concat().into()
    }

    fn add_to_range(&self, key: &mut Bytes, end: &mut Bytes) {
        if !key.is_empty() {
            *key = self.join(key);
        }
        if *end == UNBOUNDED {
            *end = prefix_end(&self.0);
        } else if !end.is_empty() {
            *end = self.join(end);
        }
    }

    /// Returns whether `key` was in the namespace.
    fn strip_from_key(&self, key: &mut Bytes) -> bool {
        let is_inside = key.starts_with(&self.0);
        if is_inside {
            *key = key.slice(self.0.len()..);
        }
        is_inside
    }

    fn strip_from_pairs<'a>(&self, pairs: impl IntoIterator<Item = &'a mut KeyValue>) {
        for pair in pairs {
            self.strip_from_key(&mut pair.key);
        }
    }
}

impl AddPrefix for pb::RangeRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        namespace.add_to_range(&mut self.key, &mut self.range_end);
    }
}

impl AddPrefix for pb::PutRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        namespace.add_to_range(&mut self.key, &mut Bytes::new());
    }
}

impl AddPrefix for pb::DeleteRangeRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        namespace.add_to_range(&mut self.key, &mut self.range_end);
    }
}

impl AddPrefix for pb::WatchCreateRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        // The server reads an empty key of a watch as the smallest key.
        if self.key.is_empty() {
            self.key = Bytes::from_static(b"\0");
        }
        namespace.add_to_range(&mut self.key, &mut self.range_end);
    }
}

impl AddPrefix for pb::TxnRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        for compare in &mut self.compare {
            namespace.add_to_range(&mut compare.key, &mut compare.range_end);
        }
        let operations = self.success.iter_mut().chain(&mut self.failure);
        for request in operations.filter_map(|operation| operation.request.as_mut()) {
            match request {
                Request::RequestRange(range) => range.add_prefix(namespace),
                Request::RequestPut(put) => put.add_prefix(namespace),
                Request::RequestDeleteRange(delete) => delete.add_prefix(namespace),
                Request::RequestTxn(txn) => txn.add_prefix(namespace),
            }
        }
    }
}

impl StripPrefix for pb::RangeResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) {
        namespace.strip_from_pairs(&mut self.kvs);
    }
}

impl StripPrefix for pb::PutResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) {
        namespace.strip_from_pairs(&mut self.prev_kv);
    }
}

impl StripPrefix for pb::DeleteRangeResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) {
        namespace.strip_from_pairs(&mut self.prev_kvs);
    }
}

impl StripPrefix for pb::WatchResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) {
        for event in &mut self.events {
            namespace.strip_from_pairs(event.kv.iter_mut().chain(&mut event.prev_kv));
        }
    }
}

impl StripPrefix for pb::LeaseTimeToLiveResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) {
        self.keys.retain_mut(|key| namespace.strip_from_key(key));
    }
}

impl StripPrefix for pb::TxnResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) {
        let operations = self.responses.iter_mut();
        for response in operations.filter_map(|operation| operation.response.as_mut()) {
            match response {
                Response::ResponseRange(range) => range.strip_prefix(namespace),
                Response::ResponsePut(put) => put.strip_prefix(namespace),
                Response::ResponseDeleteRange(delete) => delete.strip_prefix(namespace),
                Response::ResponseTxn(txn) => txn.strip_prefix(namespace),
            }
        }
    }
}

impl AddPrefix for own::HistoryRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        namespace.add_to_range(&mut self.key, &mut Bytes::new());
    }
}

impl AddPrefix for own::DiffRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        namespace.add_to_range(&mut self.key, &mut self.range_end);
    }
}

impl AddPrefix for own::ListRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        self.prefix = namespace.join(&self.prefix);
        self.start_key = namespace.join(&self.start_key);
    }
}

impl AddPrefix for own::RevertRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        namespace.add_to_range(&mut self.key, &mut self.range_end);
        let puts = self.pairs.iter_mut().map(|pair| &mut pair.key);
        for key in puts.chain(&mut self.deletions) {
            *key = namespace.join(key);
        }
    }
}

impl StripPrefix for own::HistoryResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) {
        namespace.strip_from_pairs(self.versions.iter_mut().flat_map(|it| &mut it.kv));
    }
}

impl StripPrefix for own::DiffResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) {
        for change in &mut self.changes {
            namespace.strip_from_pairs(change.before.iter_mut().chain(&mut change.after));
        }
        namespace.strip_from_key(&mut self.next_key);
    }
}

impl StripPrefix for own::ListResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) {
        let keys = self.entries.iter_mut().map(|entry| &mut entry.key);
        for key in keys.chain([&mut self.next_key]) {
            namespace.strip_from_key(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Get, Watch};

    #[test]
    fn no_range_reaches_beyond_the_namespace() {
        let namespace = Namespace::default().nested(b"a").nested(b"/");
        for (given, sent) in [
            (Get::key("k"), Get::key("a/k")),
            (Get::key(""), Get::key("")),
            (Get::prefix("k"), Get::range("a/k", "a/l")),
            (Get::prefix(""), Get::range("a/\0", "a0")),
            (Get::from_key("k"), Get::range("a/k", "a0")),
            (
                Get::from(b"\xff").for_prefix(),
                Get::from(b"a/\xff").for_range("a0"),
            ),
        ] {
            assert_eq!(namespace.enter(given.0), sent.0);
        }
        let watch = namespace.enter(Watch::range("", "k").0);
        assert_eq!(watch, Watch::range("a/\0", "a/k").0);
    }
}
