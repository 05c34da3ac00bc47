//! One lane of a budget: which charge may have bytes, and which is next. No clock and no I/O.
//!
//! - Order: the user that holds least, then that user's connection that holds least, then the
//!   oldest charge. A charge that is next and does not fit holds up the others, so that large
//!   charges are not starved.
//! - Dynamic thresholds: a connection gets more only while it holds no more than is free, so
//!   that one connection takes about half of the lane and n connections leave 1/(n+1). A user
//!   takes about 7/8. Source: Choudhury and Hahne, 1998, on shared-memory switches.

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::{HashMap, hash_map::Entry};
use tokio::sync::oneshot;

use super::{Client, Usage};

/// A user gets more only while it holds at most this many times what is free.
const USER_SHARE: usize = 7;

#[derive(Debug, Default)]
pub(super) struct Lane {
    usage: Usage,
    /// Bytes that a connection may hold even while the lane is full.
    guaranteed_bytes: usize,
    /// The clients that hold or wait for anything.
    accounts: HashMap<Client, Account>,
    /// Bytes held by each named user that holds any.
    users: BTreeMap<u64, usize>,
    /// The oldest waiting charge of each account.
    queue: BTreeSet<Place>,
    /// `usage.held_back_count` at the last `take_stalled`.
    swept_held_back_count: u64,
    next_ticket: u64,
}

#[derive(Debug, Default)]
struct Account {
    held_bytes: usize,
    /// By ticket: the bytes wanted, and the sender that is dropped when they are granted.
    waiting: BTreeMap<u64, (usize, oneshot::Sender<()>)>,
    /// Charges that are attached to bytes which the client has not taken.
    unsent_count: usize,
    /// It had unsent bytes at the last `take_stalled`, and has taken none since.
    is_stalled: bool,
}

/// The fields are in the order of precedence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    user: u64,
    held_bytes: usize,
    ticket: u64,
    connection: u64,
    bytes: usize,
}

impl Lane {
    pub(super) fn new(capacity_bytes: usize, guaranteed_bytes: usize) -> Self {
        Self {
            usage: Usage {
                capacity_bytes,
                ..Usage::default()
            },
            guaranteed_bytes,
            ..Self::default()
        }
    }

    pub(super) fn usage(&self) -> Usage {
        self.usage
    }

    /// Takes `bytes` if they fit and no waiting charge comes first.
    pub(super) fn try_take(&mut self, client: Client, bytes: usize) -> bool {
        let account = self.accounts.get(&client);
        let place = Place {
            user: client.user,
            held_bytes: account.map_or(0, |account| account.held_bytes),
            ticket: u64::MAX,
            connection: client.connection,
            bytes,
        };
        let is_first = |next: Place| self.rank(place) < self.rank(next);
        let is_granted = self.is_guaranteed(place)
            || (self.is_within_share(place)
                && self.fits(bytes)
                && self.next().is_none_or(is_first));
        match is_granted {
            true => self.take(client, bytes),
            false => self.usage.held_back_count += 1,
        }
        is_granted
    }

    pub(super) fn try_take_spare(&mut self, client: Client, bytes: usize) -> bool {
        let is_spare = self.usage.used_bytes + bytes <= self.usage.capacity_bytes / 2;
        let is_granted = is_spare && self.queue.is_empty();
        if is_granted {
            self.take(client, bytes);
        }
        is_granted
    }

    /// Takes `bytes` whatever is free.
    pub(super) fn take(&mut self, client: Client, bytes: usize) {
        self.update(client, |account| account.held_bytes += bytes);
    }

    /// Queues a charge that [`Self::try_take`] has refused, and returns its ticket.
    pub(super) fn enqueue(
        &mut self,
        client: Client,
        bytes: usize,
        granted: oneshot::Sender<()>,
    ) -> u64 {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.update(client, |account| {
            account.waiting.insert(ticket, (bytes, granted));
        });
        ticket
    }

    /// Takes a charge out of the queue. False if it was granted meanwhile.
    pub(super) fn cancel(&mut self, client: Client, ticket: u64) -> bool {
        let was_waiting = self.update(client, |account| account.waiting.remove(&ticket).is_some());
        self.grant();
        was_waiting
    }

    pub(super) fn release(&mut self, client: Client, bytes: usize) {
        self.update(client, |account| account.held_bytes -= bytes);
        self.grant();
    }

    pub(super) fn note_unsent(&mut self, client: Client) {
        self.update(client, |account| account.unsent_count += 1);
    }

    pub(super) fn note_sent(&mut self, client: Client) {
        self.update(client, |account| {
            account.unsent_count -= 1;
            account.is_stalled = false;
        });
    }

    /// See [`super::Budget::take_stalled`].
    pub(super) fn take_stalled(&mut self) -> Vec<u64> {
        let swept = std::mem::replace(&mut self.swept_held_back_count, self.usage.held_back_count);
        let is_contended = swept < self.usage.held_back_count || !self.queue.is_empty();
        let mut stalled = Vec::new();
        for (client, account) in &mut self.accounts {
            if account.is_stalled && is_contended && account.held_bytes > self.guaranteed_bytes {
                stalled.push(client.connection);
            }
            account.is_stalled = account.unsent_count > 0;
        }
        // The map's order is random, which a simulation must not see.
        stalled.sort_unstable();
        stalled
    }

    fn grant(&mut self) {
        while let Some(place) = self.next()
            && (self.is_guaranteed(place) || self.fits(place.bytes))
        {
            let (user, connection) = (place.user, place.connection);
            self.update(Client { user, connection }, |account| {
                account.waiting.remove(&place.ticket);
                account.held_bytes += place.bytes;
            });
        }
    }

    /// The waiting charge whose turn it is. Looks at one place for each user.
    fn next(&self) -> Option<Place> {
        let first_of_next_user = |place: &&Place| {
            let from = Place {
                user: place.user.checked_add(1)?,
                ..Place::default()
            };
            self.queue.range(from..).next()
        };
        std::iter::successors(self.queue.first(), first_of_next_user)
            .copied()
            .filter(|place| self.is_guaranteed(*place) || self.is_within_share(*place))
            .min_by_key(|place| self.rank(*place))
    }

    fn rank(&self, place: Place) -> (bool, usize, usize, u64) {
        let (is_later, user_bytes) = (!self.is_guaranteed(place), self.user_bytes(place));
        (is_later, user_bytes, place.held_bytes, place.ticket)
    }

    /// Each anonymous connection counts as a user of its own.
    fn user_bytes(&self, place: Place) -> usize {
        match place.user {
            0 => place.held_bytes,
            user => self.users.get(&user).copied().unwrap_or(0),
        }
    }

    fn is_guaranteed(&self, place: Place) -> bool {
        place.held_bytes + place.bytes <= self.guaranteed_bytes
    }

    fn is_within_share(&self, place: Place) -> bool {
        let free = self.free_bytes();
        place.held_bytes <= free && self.user_bytes(place) <= free.saturating_mul(USER_SHARE)
    }

    fn fits(&self, bytes: usize) -> bool {
        bytes.min(self.usage.capacity_bytes / 2) <= self.free_bytes()
    }

    fn free_bytes(&self) -> usize {
        let usage = &self.usage;
        usage.capacity_bytes.saturating_sub(usage.used_bytes)
    }

    /// Changes an account, and keeps the sums and the queue in step with it.
    fn update<T>(&mut self, client: Client, change: impl FnOnce(&mut Account) -> T) -> T {
        let mut entry = match self.accounts.entry(client) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => entry.insert_entry(Account::default()),
        };
        let account = entry.get_mut();
        if let Some(place) = account.place(client) {
            self.queue.remove(&place);
        }
        let (held_before, waiting_before) = (account.held_bytes, account.waiting.len());
        let result = change(account);
        self.queue.extend(account.place(client));
        let (held, waiting) = (account.held_bytes, account.waiting.len());
        self.usage.used_bytes = self.usage.used_bytes + held - held_before;
        self.usage.waiting_count = self.usage.waiting_count + waiting - waiting_before;
        if held == 0 && waiting == 0 && account.unsent_count == 0 {
            entry.remove();
        }
        if client.user != 0 && held != held_before {
            let user_bytes = self.users.entry(client.user).or_default();
            *user_bytes = *user_bytes + held - held_before;
            if *user_bytes == 0 {
                self.users.remove(&client.user);
            }
        }
        result
    }
}

impl Account {
    fn place(&self, client: Client) -> Option<Place> {
        let (ticket, (bytes, _)) = self.waiting.first_key_value()?;
        Some(Place {
            user: client.user,
            held_bytes: self.held_bytes,
            ticket: *ticket,
            connection: client.connection,
            bytes: *bytes,
        })
    }
}
