//! Reads, changes and transactions over several keys.

use std::collections::BTreeSet;

use rand::RngExt;

use super::{
    super::{client::Caller, recorder::Asked},
    register::condition,
};
use crate::checker::operation::{Key, Value};

/// Bytes of a value that makes responses of watches so large that they are fragments.
const FAT_BYTES: usize = 48 << 10;

/// Asks until the round ends. With `is_fat` some values are large.
pub(super) async fn run(mut caller: Caller, keys_count: Key, is_fat: bool) {
    while !caller.is_over() {
        ask_something(&mut caller, keys_count, is_fat).await;
        caller.pause().await;
    }
}

async fn ask_something(caller: &mut Caller, keys_count: Key, is_fat: bool) {
    let mut asked = Asked::default();
    match caller.random.random_range(0..100) {
        0..20 => asked.reads = keys(caller, keys_count, 1),
        20..30 => {
            let is_serializable = caller.random.random_bool(0.5);
            caller.read_all(keys_count, is_serializable).await;
            return;
        }
        30..60 => asked.changes = changes(caller, keys_count, 1, is_fat),
        60..75 => {
            asked.changes = changes(caller, keys_count, 1, is_fat);
            asked.reads = asked.changes.iter().map(|(key, _)| *key).collect();
        }
        _ => {
            asked.changes = changes(caller, keys_count, 3, is_fat);
            asked.reads = keys(caller, keys_count, 2);
            let conditioned: Vec<Key> = asked.changes.iter().map(|(key, _)| *key).collect();
            let conditioned = conditioned.into_iter().take(2);
            asked.conditions = conditioned.map(|key| condition(caller, key)).collect();
            asked.is_nested = caller.random.random_bool(0.3);
        }
    }
    caller.transact(asked).await;
}

fn keys(caller: &mut Caller, keys_count: Key, count_max: usize) -> Vec<Key> {
    let count = caller.random.random_range(1..=count_max);
    let keys = (0..count).map(|_| caller.random.random_range(0..keys_count));
    let keys: BTreeSet<Key> = keys.collect();
    keys.into_iter().collect()
}

/// Puts, and now and then a deletion, of different keys.
fn changes(
    caller: &mut Caller,
    keys_count: Key,
    count_max: usize,
    is_fat: bool,
) -> Vec<(Key, Option<Value>)> {
    let keys = keys(caller, keys_count, count_max);
    let mut change = |key| {
        let is_put = caller.random.random_bool(0.8);
        (key, is_put.then(|| value(caller, is_fat)))
    };
    keys.into_iter().map(&mut change).collect()
}

fn value(caller: &mut Caller, is_fat: bool) -> Value {
    let is_fat = is_fat && caller.random.random_bool(0.04);
    let recorder = &caller.shared.recorder;
    match is_fat {
        true => recorder.new_value_with(|value| format!("{value:0>FAT_BYTES$}")),
        false => recorder.new_value(),
    }
}
