//! Leadership changes faster than any lease runs out. Leases that are renewed must live, which
//! the final judges check; those that their holders leave behind must still end.

use super::nemesis::Fault;
use super::world::World;

impl World {
    /// Hands leadership over again and again: first while the clients go on, and then, once they
    /// have ended, until no lease is left.
    pub(super) fn end_under_churn(&mut self) {
        self.churn(RENEWING, |_| false);
        self.clients.end();
        let has_no_leases = |world: &Self| {
            let leader = world.leader().and_then(|leader| leader.running());
            world.clients.have_asked() && leader.is_some_and(|leader| leader.leases().is_empty())
        };
        if !self.churn(ENDING_MAX, has_no_leases) {
            self.record
                .violated(|| "a lease that nobody renews outlived changing leaders".into());
        }
    }

    fn churn(&mut self, time: u64, is_over: impl Fn(&Self) -> bool) -> bool {
        (0..time / TERM).any(|_| {
            self.strike(Fault::Transfer);
            self.run_until(self.record.now() + TERM, &is_over)
        })
    }
}

/// Milliseconds between two transfers.
const TERM: u64 = 700;
/// Milliseconds in which holders renew: longer than their longest TTL with its extension.
const RENEWING: u64 = 5000;
/// Milliseconds within which all leases must be over; a disk may hang for eight seconds of them.
const ENDING_MAX: u64 = 30_000;
