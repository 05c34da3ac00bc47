//! One stream's dealings with the budget for events.
//!
//! The worker never waits for the budget: a payment that does not fit is refused, and its size is
//! noted. The stream queues for that size only when it is polled and has nothing to send, so a
//! stream whose client takes nothing never competes for the budget.

use std::fmt;
use std::task::{Context, Poll, Waker, ready};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quoin_base::budget::{Budget, Charge, Client};

/// Pays for the responses of one stream.
pub(super) struct Account {
    budget: Budget,
    pub(super) client: Client,
    credit: Option<Credit>,
}

/// The stages between a refused payment and the next attempt.
enum Credit {
    Wanted(usize),
    Queued(BoxFuture<'static, Charge>),
    Granted(Charge),
}

impl Account {
    pub(super) fn new(budget: Budget, client: Client) -> Self {
        Self {
            budget,
            client,
            credit: None,
        }
    }

    /// Takes `bytes` from the credit or the budget. After `None`, [`Self::is_waiting`] holds.
    pub(super) fn pay(&mut self, bytes: usize) -> Option<Charge> {
        if self.is_waiting() {
            return None;
        }
        if let Some(Credit::Granted(mut charge)) = self.credit.take()
            && charge.bytes() >= bytes
        {
            charge.shrink_to(bytes);
            return Some(charge);
        }
        let charge = self.budget.try_acquire(self.client, bytes);
        if charge.is_none() {
            self.credit = Some(Credit::Wanted(bytes));
        }
        charge
    }

    /// Queues for the payment that was refused; ready when a payment may be tried.
    pub(super) fn poll_credit(&mut self, waker: &Waker) -> Poll<()> {
        if let Some(Credit::Wanted(bytes)) = self.credit {
            let (budget, client) = (self.budget.clone(), self.client);
            let acquire = async move { budget.acquire(client, bytes).await };
            self.credit = Some(Credit::Queued(acquire.boxed()));
        }
        if let Some(Credit::Queued(acquire)) = &mut self.credit {
            let charge = ready!(acquire.poll_unpin(&mut Context::from_waker(waker)));
            self.credit = Some(Credit::Granted(charge));
        }
        Poll::Ready(())
    }

    /// Returns the credit, or gives up the place in the budget's queue.
    pub(super) fn reset(&mut self) {
        self.credit = None;
    }

    /// Whether a payment was refused and its bytes have not been granted yet.
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.credit, Some(Credit::Wanted(_) | Credit::Queued(_)))
    }

    /// Whether the account neither holds nor wants credit.
    pub(super) fn is_settled(&self) -> bool {
        self.credit.is_none()
    }
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Account")
            .field("client", &self.client)
            .field("is_waiting", &self.is_waiting())
            .finish_non_exhaustive()
    }
}
