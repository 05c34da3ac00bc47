//! Money between accounts. The sum of all balances stays, at every revision.

use rand::RngExt;

use super::super::{
    client::Caller,
    recorder::{Asked, Condition},
};
use crate::checker::operation::{Key, Pair, Value};

/// Accounts.
pub(super) const ACCOUNTS_COUNT: Key = 8;

/// What each of them has at first.
const FIRST_BALANCE: i64 = 100;

/// What all of them have together.
pub(crate) const TOTAL: i64 = FIRST_BALANCE * ACCOUNTS_COUNT as i64;

/// Transfers until the round ends.
pub(super) async fn run(mut caller: Caller) {
    while !caller.is_over() {
        if caller.random.random_bool(0.2) {
            let is_serializable = caller.random.random_bool(0.5);
            caller.read_all(ACCOUNTS_COUNT, is_serializable).await;
        } else {
            transfer(&mut caller).await;
        }
        caller.pause().await;
    }
}

async fn transfer(caller: &mut Caller) {
    let from = caller.random.random_range(0..ACCOUNTS_COUNT);
    let to = (from + caller.random.random_range(1..ACCOUNTS_COUNT)) % ACCOUNTS_COUNT;
    let read = Asked {
        reads: vec![from.min(to), from.max(to)],
        ..Asked::default()
    };
    let Some(answer) = caller.transact(read).await else {
        return;
    };
    let at = |key| answer.read.get(&key).copied().flatten();
    let (Some(debit), Some(credit)) = (at(from), at(to)) else {
        open_accounts(caller).await;
        return;
    };
    let amount = caller.random.random_range(1..=20);
    let (left, more) = (
        balance(caller, debit) - amount,
        balance(caller, credit) + amount,
    );
    if left < 0 {
        return;
    }
    let is_at = |key, pair: Pair| Condition {
        key,
        mod_revision: pair.mod_revision,
        value: None,
    };
    let mut changes = vec![
        (from, Some(money(caller, left))),
        (to, Some(money(caller, more))),
    ];
    // Judges expect the events of a revision in the order of keys.
    changes.sort_unstable();
    let asked = Asked {
        conditions: vec![is_at(from, debit), is_at(to, credit)],
        changes,
        is_nested: caller.random.random_bool(0.2),
        ..Asked::default()
    };
    caller.transact(asked).await;
}

/// All accounts at once, if there are none.
async fn open_accounts(caller: &mut Caller) {
    let accounts = || 0..ACCOUNTS_COUNT;
    let absent = |key| Condition {
        key,
        mod_revision: 0,
        value: None,
    };
    let asked = Asked {
        conditions: accounts().map(absent).collect(),
        changes: accounts()
            .map(|key| (key, Some(money(caller, FIRST_BALANCE))))
            .collect(),
        ..Asked::default()
    };
    caller.transact(asked).await;
}

fn money(caller: &Caller, balance: i64) -> Value {
    let recorder = &caller.shared.recorder;
    recorder.new_value_with(|_| balance.to_string())
}

fn balance(caller: &Caller, pair: Pair) -> i64 {
    let payload = caller.shared.recorder.payload(pair.value);
    payload
        .and_then(|text| text.parse().ok())
        .unwrap_or_default()
}
