//! Keys, values and transactions as the rounds on real processes write them, without
//! a prefix and without payloads.

use std::sync::{Arc, LazyLock};

use quoin_proto::etcdserverpb::{TxnRequest, TxnResponse};
use quoin_proto::mvccpb::{self, KeyValue};

use crate::checker::operation::{Answer, Key, Pair};
use crate::checker::watch::Event;
use crate::soak::recorder::{Asked, Recorder};
use crate::soak::watcher::{self, Shape};
use crate::soak::wire::Wire;

static WIRE: LazyLock<Wire> = LazyLock::new(|| Wire::new("", Arc::new(Recorder::default())));

/// Name of a key.
pub(super) fn name(key: Key) -> String {
    WIRE.name(key)
}

/// The key of a name.
pub(super) fn key(name: &[u8]) -> Option<Key> {
    WIRE.key(name)
}

/// A stored pair, `None` if its value is not one of ours.
pub(super) fn pair(stored: &KeyValue) -> Option<Pair> {
    WIRE.pair(stored)
}

/// The transaction that carries `asked` out.
pub(super) fn transaction(asked: &Asked) -> TxnRequest {
    WIRE.transaction(asked)
}

/// What a transaction was answered.
pub(super) fn answer(asked: &Asked, response: &TxnResponse) -> Option<Answer> {
    WIRE.answer(asked, response)
}

/// An event with the pair before; `None` if nobody can have caused it.
pub(super) fn event(told: &mvccpb::Event) -> Option<Event> {
    let shape = Shape {
        has_previous: true,
        ..Shape::default()
    };
    watcher::event(&WIRE, &shape, told)
}
