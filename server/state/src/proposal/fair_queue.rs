//! A queue that is fair in bytes between users, and between the connections of each.
//!
//! Self-clocked fair queueing: an item's tag is the virtual time at which its connection would
//! have sent it under an equal share, and the lowest tag leaves first. The connections of a named
//! user divide one share. One connection's items stay in order. Source: Golestani, 1994.

use std::collections::{BTreeMap, btree_map::Entry};

use quoin_base::budget::Client;

#[derive(Debug)]
pub(super) struct FairQueue<T> {
    /// By tag, then by arrival.
    items: BTreeMap<(u64, u64), (Client, T)>,
    /// The highest tag and the number of items of each client that has any.
    flows: BTreeMap<Client, (u64, usize)>,
    /// The number of flows of each user that has any.
    users: BTreeMap<u64, u64>,
    /// The tag of the item that left last.
    now: u64,
    arrivals_count: u64,
}

impl<T> FairQueue<T> {
    pub(super) fn new() -> Self {
        Self {
            items: BTreeMap::new(),
            flows: BTreeMap::new(),
            users: BTreeMap::new(),
            now: 0,
            arrivals_count: 0,
        }
    }

    pub(super) fn push(&mut self, client: Client, cost: usize, item: T) {
        let flows_count = self.users.entry(client.user).or_default();
        let (tag, count) = self.flows.entry(client).or_insert_with(|| {
            *flows_count += 1;
            (self.now, 0)
        });
        let weight = if client.user == 0 { 1 } else { *flows_count };
        *tag = tag.saturating_add(cost as u64 * weight);
        *count += 1;
        self.arrivals_count += 1;
        self.items
            .insert((*tag, self.arrivals_count), (client, item));
    }

    /// Takes the next item if `accepts` it.
    pub(super) fn pop_if(&mut self, accepts: impl FnOnce(&T) -> bool) -> Option<T> {
        let first = self.items.first_entry()?;
        let ((tag, _), (client, item)) = accepts(&first.get().1).then(|| first.remove_entry())?;
        self.now = if self.items.is_empty() { 0 } else { tag };
        self.forget(client);
        Some(item)
    }

    pub(super) fn retain(&mut self, mut keeps: impl FnMut(&T) -> bool) {
        let gone = self.items.extract_if(.., |_, (_, item)| !keeps(item));
        let clients: Vec<_> = gone.map(|(_, (client, _))| client).collect();
        clients.into_iter().for_each(|client| self.forget(client));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    fn forget(&mut self, client: Client) {
        let Entry::Occupied(mut flow) = self.flows.entry(client) else {
            return;
        };
        flow.get_mut().1 -= 1;
        if flow.get().1 > 0 {
            return;
        }
        flow.remove();
        if let Entry::Occupied(mut user) = self.users.entry(client.user) {
            *user.get_mut() -= 1;
            if *user.get() == 0 {
                user.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The place at which the last of `arrivals` leaves; each is user, connection and cost.
    fn place_of_last(arrivals: &[(u64, u64, usize)]) -> usize {
        let mut queue = FairQueue::new();
        for (number, &(user, connection, cost)) in arrivals.iter().enumerate() {
            queue.push(Client { user, connection }, cost, number);
        }
        let order: Vec<_> = std::iter::from_fn(|| queue.pop_if(|_| true)).collect();
        assert!(queue.flows.is_empty() && queue.users.is_empty());
        order.iter().position(|it| it + 1 == order.len()).unwrap()
    }

    #[test]
    fn a_light_client_overtakes_others_but_never_itself() {
        let then = |mut earlier: Vec<_>, last| {
            earlier.push(last);
            place_of_last(&earlier)
        };
        assert_eq!(then(vec![(0, 1, 10); 100], (0, 2, 10)), 1);
        assert_eq!(then(vec![(0, 1, 10); 100], (0, 1, 1)), 100);
        let connections = |user, cost| (1..=100).map(|id| (user, id, cost)).collect();
        assert_eq!(then(connections(0, 1000), (0, 101, 10)), 0);
        assert_eq!(then(connections(0, 10), (0, 101, 10)), 100);
        assert_eq!(then(connections(1, 10), (2, 101, 10)), 1);
    }

    #[test]
    fn a_large_item_is_not_starved_by_small_ones() {
        let (mut queue, client) = (FairQueue::new(), |connection| Client {
            user: 0,
            connection,
        });
        queue.push(client(1), 1000, "large");
        let small_count = std::iter::repeat_with(|| {
            queue.push(client(2), 10, "small");
            queue.pop_if(|_| true)
        });
        assert_eq!(
            small_count.take_while(|it| *it == Some("small")).count(),
            99
        );
    }
}
