//! Lists that grow. A client reads a list, adds a number that nobody else adds, and
//! writes it back on condition that nobody was faster.

use rand::RngExt;

use super::super::{
    client::Caller,
    recorder::{Asked, Condition},
};
use crate::checker::operation::Key;

/// Lists of a round; only a few of them grow at a time.
pub(super) const KEYS_COUNT: Key = 200;

/// Numbers after which other lists are taken: a list is written whole each time.
const NUMBERS_PER_TURN: u64 = 400;

/// Lists that grow at a time.
const LISTS_AT_A_TIME: u64 = 3;

/// Adds until the round ends.
pub(super) async fn run(mut caller: Caller) {
    while !caller.is_over() {
        let key = list(&mut caller);
        if caller.random.random_bool(0.05) {
            caller.read_all(KEYS_COUNT, false).await;
            continue;
        }
        let read = Asked {
            reads: vec![key],
            ..Asked::default()
        };
        let Some(answer) = caller.transact(read).await else {
            continue;
        };
        if caller.random.random_bool(0.7) {
            let seen = answer.read.get(&key).copied().flatten();
            let recorder = &caller.shared.recorder;
            let before = seen.and_then(|pair| recorder.payload(pair.value));
            let value = recorder.new_value_with(|number| match before {
                Some(before) => format!("{before},{number}"),
                None => number.to_string(),
            });
            let add = Asked {
                conditions: vec![Condition {
                    key,
                    mod_revision: seen.map_or(0, |pair| pair.mod_revision),
                    value: None,
                }],
                changes: vec![(key, Some(value))],
                ..Asked::default()
            };
            caller.transact(add).await;
        }
        caller.pause().await;
    }
}

/// One of the lists that grow now.
fn list(caller: &mut Caller) -> Key {
    let (answered, _) = caller.shared.recorder.counts();
    let turn = answered / NUMBERS_PER_TURN * LISTS_AT_A_TIME;
    let list = turn + caller.random.random_range(0..LISTS_AT_A_TIME);
    Key::try_from(list % u64::from(KEYS_COUNT)).unwrap_or_default()
}
