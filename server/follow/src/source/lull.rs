//! Measures for how long no other client has granted or renewed a lease at a member of etcd.

use std::time::Duration;

use tokio::time::Instant;

use super::census::Census;

/// The counters cover the time between two readings, but none before the first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lull {
    first: Census,
    since: Instant,
}

impl Lull {
    pub(crate) fn new(first: Census) -> Self {
        let since = Instant::now();
        Self { first, since }
    }

    /// The length up to the reading `next`, which was asked for at `asked`. It is `None`, and the
    /// lull begins anew, unless `next` rules a client out.
    pub(crate) fn extend(&mut self, next: Census, asked: Instant) -> Option<Duration> {
        let has_changed = |count: fn(&Census) -> i64| count(&next) != count(&self.first);
        // No counter has both the method and the client, so a call raises two.
        if has_changed(|it| it.started_at)
            || has_changed(|it| it.foreign_streams) && has_changed(|it| it.begun_renewals)
            || has_changed(|it| it.foreign_calls) && has_changed(|it| it.begun_grants)
        {
            *self = Self::new(next);
            return None;
        }
        Some(asked.saturating_duration_since(self.since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_another_clients_grant_or_renewal_and_a_restart_end_a_lull() {
        let census = |counts: [i64; 5]| Census {
            foreign_calls: counts[0],
            foreign_streams: counts[1],
            begun_renewals: counts[2],
            begun_grants: counts[3],
            started_at: counts[4],
            ..Census::default()
        };
        for (what, next, goes_on) in [
            ("the follower's own calls", [0, 0, 1, 1, 0], true),
            ("a watch", [1, 1, 0, 0, 0], true),
            ("a health check beside a renewal", [1, 0, 1, 0, 0], true),
            ("a renewal", [1, 1, 1, 0, 0], false),
            ("a grant", [1, 0, 0, 1, 0], false),
            ("a restart", [0, 0, 0, 0, 1], false),
        ] {
            let (mut lull, step) = (Lull::new(Census::default()), Duration::from_secs(7));
            let later = if goes_on { 2 * step } else { step };
            for expected in [goes_on.then_some(step), Some(later)] {
                tokio::time::advance(step).await;
                let length = lull.extend(census(next), Instant::now());
                assert_eq!(length, expected, "{what}");
            }
        }
    }
}
