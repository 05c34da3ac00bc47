//! The rules of a budget, without a clock: a charge is ready at its next poll or it is not.

use std::future::Future;

use futures_util::FutureExt as _;
use proptest::prelude::*;

use super::*;

const MIB: usize = 1 << 20;

fn budget(large_mib: usize) -> Budget {
    Budget::named("test", [MIB, large_mib * MIB], Connections::default())
}

fn client(user: u64, connection: u64) -> Client {
    Client { user, connection }
}

/// A charge that is queued.
fn queued(budget: &Budget, client: Client, bytes: usize) -> impl Future<Output = Charge> + Unpin {
    let mut future = Box::pin(budget.acquire(client, bytes));
    assert!((&mut future).now_or_never().is_none(), "it did not wait");
    future
}

fn take_all(budget: &Budget, client: Client, bytes: usize) -> Vec<Charge> {
    std::iter::from_fn(|| budget.try_acquire(client, bytes)).collect()
}

#[test]
fn a_connection_leaves_half_and_a_user_an_eighth() {
    let budget = budget(64);
    let first = take_all(&budget, client(1, 1), MIB);
    assert_eq!(first.len(), 33);
    let others = (2..100).flat_map(|connection| take_all(&budget, client(1, connection), MIB));
    let others: Vec<_> = others.collect();
    assert_eq!(first.len() + others.len(), 57);
    assert!(budget.try_acquire(client(2, 100), MIB).is_some());
}

#[test]
fn the_client_that_holds_least_goes_first() {
    let budget = budget(16);
    let held = [(1, 1, 2), (1, 2, 1), (2, 3, 2)];
    let _held = held.map(|(user, id, mib)| budget.force(client(user, id), mib * MIB));
    let mut blocker = budget.force(client(3, 4), 11 * MIB);
    let mut waiting = held.map(|(user, id, _)| Some(queued(&budget, client(user, id), 4 * MIB)));
    let mut granted = Vec::new();
    for (left_mib, next) in [(7, 2), (3, 1)] {
        blocker.shrink_to(left_mib * MIB);
        granted.push(waiting[next].take().unwrap().now_or_never().unwrap());
        let mut others = waiting.iter_mut().flatten();
        assert!(others.all(|other| other.now_or_never().is_none()));
    }
}

#[test]
fn small_charges_pass_while_both_lanes_are_full() {
    let budget = budget(4);
    let _large = budget.force(client(0, 1), 4 * MIB);
    let _waiting = queued(&budget, client(0, 2), MIB);
    let _small: Vec<_> = (3..99)
        .map(|id| take_all(&budget, client(0, id), 1024))
        .collect();
    assert!(budget.usage().used_bytes >= 5 * MIB);
    assert_eq!(take_all(&budget, client(0, 100), 1024).len(), 32);
}

#[test]
fn a_charge_above_the_capacity_passes_and_is_not_overtaken() {
    let budget = budget(8);
    let held = budget.force(client(0, 1), 5 * MIB);
    let huge = queued(&budget, client(0, 2), 100 * MIB);
    assert!(budget.try_acquire(client(0, 3), MIB).is_none());
    drop(held);
    let huge = huge.now_or_never().unwrap();
    assert!(budget.try_acquire(client(0, 3), MIB).is_none());
    drop(huge);
    assert!(budget.try_acquire(client(0, 3), MIB).is_some());
}

#[test]
fn only_a_connection_that_takes_nothing_while_others_wait_is_stalled() {
    let budget = budget(4);
    let attach = |id| budget.force(client(0, id), MIB).attach(Bytes::from("x"));
    let (_stalled, mut reading) = (attach(1), vec![attach(2), attach(2), attach(2)]);
    let _working = budget.force(client(0, 3), MIB);
    assert_eq!(
        (budget.take_stalled(), budget.take_stalled()),
        (vec![], vec![])
    );
    let _waiting = queued(&budget, client(0, 4), MIB);
    reading.pop();
    assert_eq!(budget.take_stalled(), [1]);
}

proptest! {
    /// Also: no charge waits in vain, and the capacity is exceeded by guaranteed bytes alone.
    #[test]
    fn every_byte_comes_back(
        steps in prop::collection::vec((0..3u8, 0..3u64, 1..5u64, 1..900usize), 0..200),
    ) {
        let budget = Budget::named("test", [64 << 10, 2 * MIB], Connections::default());
        let (mut waiting, mut held) = (Vec::new(), Vec::new());
        for (kind, user, connection, number) in steps {
            let bytes = number << (connection % 2 * 5 + 5);
            match kind {
                0 => waiting.push(Box::pin(budget.acquire(client(user, connection), bytes))),
                1 if !waiting.is_empty() => drop(waiting.remove(number % waiting.len())),
                _ if !held.is_empty() => drop::<Charge>(held.remove(number % held.len())),
                _ => {}
            }
            waiting.retain_mut(|next| next.now_or_never().map(|it| held.push(it)).is_none());
            let usage = budget.usage();
            prop_assert_eq!(usage.used_bytes, held.iter().map(Charge::bytes).sum::<usize>());
            prop_assert_eq!(usage.waiting_count, waiting.len());
            prop_assert!(usage.used_bytes <= usage.capacity_bytes + 12 * SMALL_BYTES_MAX);
            prop_assert!(waiting.is_empty() || !held.is_empty());
        }
        drop((waiting, held));
        prop_assert_eq!((budget.usage().used_bytes, budget.is_contended()), (0, false));
    }
}
