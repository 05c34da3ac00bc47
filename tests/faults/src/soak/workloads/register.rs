//! Single keys that are read, written, deleted, and changed on condition.

use rand::RngExt;

use super::super::{
    client::Caller,
    recorder::{Asked, Condition},
};
use crate::checker::operation::Key;

/// Asks until the round ends.
pub(super) async fn run(mut caller: Caller, keys_count: Key) {
    while !caller.is_over() {
        let key = caller.random.random_range(0..keys_count);
        let mut asked = Asked::default();
        match caller.random.random_range(0..100) {
            0..30 => asked.reads = vec![key],
            30..50 => asked.changes = vec![(key, Some(caller.shared.recorder.new_value()))],
            50..55 => asked.changes = vec![(key, None)],
            55..60 => {
                let is_serializable = caller.random.random_bool(0.5);
                caller.read_all(keys_count, is_serializable).await;
                continue;
            }
            _ => {
                asked.reads = vec![key];
                asked.changes = vec![(key, Some(caller.shared.recorder.new_value()))];
                asked.conditions = vec![condition(&mut caller, key)];
            }
        }
        caller.transact(asked).await;
        caller.pause().await;
    }
}

/// That a key is as it was last seen, by its revision or by its value.
pub(super) fn condition(caller: &mut Caller, key: Key) -> Condition {
    let seen = caller.known.get(&key).copied().flatten();
    let by_value = caller.random.random_bool(0.3);
    Condition {
        key,
        mod_revision: seen.map_or(0, |pair| pair.mod_revision),
        value: seen.filter(|_| by_value).map(|pair| pair.value),
    }
}
