//! Looks for clients that renew their leases at etcd with a new stream each time.
//!
//! The fence does not stop renewals, so such a client would believe that it holds a lock which this
//! cluster passes on. It may show only once in a TTL, which the short look for clients misses.

use std::{collections::BTreeMap, time::Duration};

use quoin_proto::quoinapipb::finding::Kind;
use tokio::time::{Instant, sleep};

use super::verb::Verb;
use crate::error::Result;
use crate::member::TICK;
use crate::source::census::{Census, Lull};

/// The TTL of a session of etcd's Go client. Leases of an hour are common, and nobody renews those.
const WAIT_MAX: Duration = Duration::from_secs(60);

impl Verb {
    /// Waits until no other client has begun to renew for the longest TTL. An earlier look of this
    /// member counts, because etcd's counters cover the time in between.
    pub(super) async fn check_stragglers(&mut self) -> Result<()> {
        let local = self.local.clone();
        let ttl = local.lease_ttls().into_values().max().unwrap_or(0);
        let ttl = Duration::from_secs(ttl.unsigned_abs());
        if ttl.is_zero() || self.request.force || !self.may_go_on() {
            return Ok(());
        }
        let (link, activity) = (local.link()?, local.begin("looking for renewals at etcd"));
        // Only a renewal during this look refuses the cut. An earlier client may have been moved.
        let mut present = BTreeMap::new();
        loop {
            let all = Census::take_all(link).await;
            for (endpoint, census) in link.source.endpoints.iter().zip(all) {
                let Some(census) = census else { continue };
                let (now, mut lulls) = (Instant::now(), local.lulls.lock());
                let new = Lull::new(census, now);
                lulls
                    .entry(endpoint.clone())
                    .or_insert(new)
                    .note(census, now);
                if present.entry(endpoint).or_insert(new).note(census, now) {
                    let text = format!(
                        "etcd still has clients: one renews its lease at {endpoint}, and would not \
                         learn that it has expired here; point it at this cluster"
                    );
                    self.note(Kind::Obstacle, text);
                    return Ok(());
                }
            }
            let Some(quiet) = local.lulls.lock().values().filter_map(Lull::length).min() else {
                return Ok(());
            };
            let rest = ttl.min(WAIT_MAX).saturating_sub(quiet);
            if rest.is_zero() {
                self.note_lull(quiet, ttl);
                return Ok(());
            }
            let seconds = rest.as_secs() + 1;
            activity.set(format!("looking for renewals at etcd, {seconds} s more"));
            sleep(rest.min(TICK)).await;
        }
    }

    fn note_lull(&mut self, quiet: Duration, ttl: Duration) {
        let (quiet, ttl) = (quiet.as_secs(), ttl.as_secs());
        let text = format!("no other client has renewed a lease at etcd for {quiet}s");
        if quiet >= ttl {
            return self.note(Kind::Ok, text);
        }
        let text = format!(
            "{text}, but a lease lasts {ttl}s; if a client may renew it there, rehearse again \
             after that time, or close etcd's client port to all but this cluster"
        );
        self.note(Kind::Warning, text);
    }
}
