//! Measures for how long no other client has granted or renewed a lease at a member of etcd.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::census::Census;

/// The counters cover the time between two readings, but none before the first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lull {
    /// The last two readings. etcd may count a call between its reads of two counters.
    readings: [Census; 2],
    /// `None` until a stream from before the first reading is ruled out. A client can renew in
    /// that without raising any counter.
    pub(crate) since: Option<Instant>,
}

impl Lull {
    fn new(first: Census) -> Self {
        let (readings, since) = ([first; 2], None);
        Self { readings, since }
    }

    /// Extends the lull of the member `id`, or takes `next` as its first reading.
    pub(crate) fn extend_in(lulls: &mut BTreeMap<u64, Self>, id: u64, next: Census) -> bool {
        lulls.entry(id).or_insert(Self::new(next)).extend(next)
    }

    /// Whether the reading `next` rules a client out. Otherwise the lull begins anew.
    fn extend(&mut self, next: Census) -> bool {
        let [earlier, last] = self.readings;
        self.readings = [last, next];
        let has_changed = |count: fn(&Census) -> i64| count(&next) != count(&earlier);
        // No counter has both the method and the client, so a call raises two.
        let has_ended = has_changed(|it| it.started_at)
            || has_changed(|it| it.foreign_streams) && has_changed(|it| it.begun_renewals)
            || has_changed(|it| it.foreign_calls) && has_changed(|it| it.begun_grants);
        if has_ended {
            *self = Self::new(next);
        }
        !has_ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_clients_grant_or_renewal_and_a_restart_end_a_lull() {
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
            let (mut lull, since) = (Lull::new(Census::default()), Some(Instant::now()));
            lull.since = since;
            for expected in [goes_on, true] {
                assert_eq!(lull.extend(census(next)), expected, "{what}");
                assert_eq!(lull.since, since.filter(|_| goes_on), "{what}");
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
            let goes_on = counts.map(|(foreign_calls, begun_grants)| {
                let next = Census {
                    foreign_calls,
                    begun_grants,
                    ..Census::default()
                };
                lull.extend(next)
            });
            assert_eq!(goes_on.contains(&false), has_ended, "{counts:?}");
        }
    }
}
