//! Measures for how long no other client has granted or renewed a lease at a member of etcd.

use std::time::Duration;

use tokio::time::Instant;

use super::census::Census;

/// The counters cover the time between two readings, but none before the first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lull {
    /// The last two readings. etcd may count a call between its reads of two counters.
    readings: [Census; 2],
    since: Instant,
}

impl Lull {
    pub(crate) fn new(first: Census) -> Self {
        let (readings, since) = ([first; 2], Instant::now());
        Self { readings, since }
    }

    /// The length up to the reading `next`, which was asked for at `asked`. It is `None`, and the
    /// lull begins anew, unless `next` rules a client out.
    pub(crate) fn extend(&mut self, next: Census, asked: Instant) -> Option<Duration> {
        let [earlier, last] = self.readings;
        self.readings = [last, next];
        let has_changed = |count: fn(&Census) -> i64| count(&next) != count(&earlier);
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

    #[test]
    fn two_counters_show_a_client_only_if_they_rise_at_about_the_same_time() {
        for (counts, has_ended) in [
            ([(1, 0), (1, 1), (1, 1)], true),
            ([(1, 0), (1, 0), (1, 1)], false),
        ] {
            let mut lull = Lull::new(Census::default());
            let lengths = counts.map(|(foreign_calls, begun_grants)| {
                let next = Census {
                    foreign_calls,
                    begun_grants,
                    ..Census::default()
                };
                lull.extend(next, Instant::now())
            });
            assert_eq!(lengths.contains(&None), has_ended, "{counts:?}");
        }
    }
}
