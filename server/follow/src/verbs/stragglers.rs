//! Looks for clients that keep a lease at etcd without an open stream.
//!
//! The fence does not stop renewals, so such a client would believe that it holds a lock which this
//! cluster passes on. It may show only once in a TTL, which the short look for clients misses.

use std::{collections::BTreeMap, time::Duration};

use quoin_proto::quoinapipb::finding::Kind;
use tokio::time::{Instant, sleep};

use super::{checks::name_of, verb::Verb};
use crate::error::Result;
use crate::member::TICK;
use crate::source::{census::Census, lull::Lull};

/// The TTL of a session of etcd's Go client. Leases of an hour are common, and nobody renews those.
const WAIT_MAX: Duration = Duration::from_secs(60);

impl Verb {
    /// Waits until no other client has granted or renewed a lease for the longest TTL. The time
    /// since an earlier look of this member counts.
    pub(super) async fn check_stragglers(&mut self) -> Result<()> {
        if self.request.force || !self.may_go_on() {
            return Ok(());
        }
        let (local, following) = (self.local.clone(), self.following().await?);
        // etcd's watch does not show a grant, so this cluster may lack the newest lease.
        if let Some(polls) = &following.polls {
            polls.lock().await.sync(false).await?;
        }
        let ttl = local.lease_ttls().into_values().max().unwrap_or(0);
        let ttl = Duration::from_secs(ttl.unsigned_abs());
        if ttl.is_zero() {
            return Ok(());
        }
        let members = self.locate_voters(&following.source).await?;
        drop(following);
        let (link, activity) = (local.link()?, local.begin("looking for renewals at etcd"));
        // Only a call during this look refuses the cut. An earlier client may have been moved.
        let mut present = BTreeMap::new();
        loop {
            let mut quiet = Duration::MAX;
            for (member, position) in &members {
                let (name, asked) = (name_of(member), Instant::now());
                let Some(position) = *position else {
                    self.note_unlisted(&name);
                    return Ok(());
                };
                let census = match Census::take(link, position).await {
                    Ok(census) => census,
                    Err(error) => {
                        self.note_unread(&name, &error);
                        return Ok(());
                    }
                };
                let extend = |lulls: &mut BTreeMap<u64, Lull>| {
                    let lull = lulls.entry(member.id).or_insert(Lull::new(census));
                    lull.extend(census, asked)
                };
                quiet = quiet.min(extend(&mut local.lulls.lock()).unwrap_or_default());
                if extend(&mut present).is_none() {
                    // The client may go on renewing in its stream, which no counter shows.
                    local.lulls.lock().remove(&member.id);
                    let text = format!(
                        "{name} still has clients: one may keep a lease there, and would not learn \
                         that it has expired here; point it at this cluster, or repeat the command \
                         if that was etcdctl, as in a health probe"
                    );
                    self.note(Kind::Obstacle, text);
                    return Ok(());
                }
            }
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
        let text = format!("no other client has granted or renewed a lease at etcd for {quiet}s");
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
