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
use crate::source::lookout::{Lookout, Voter};
use crate::source::lull::Lull;

/// The TTL of a session of etcd's Go client. Leases of an hour are common, and nobody renews those.
const WAIT_MAX: Duration = Duration::from_secs(60);
const WAITING: &str = "looking for renewals at etcd";

impl Verb {
    /// Waits until no other client has granted or renewed a lease for the longest TTL. The time
    /// since an earlier look of this member counts. Returns what the cut needs to go on looking.
    pub(super) async fn check_stragglers(&mut self) -> Result<Option<Lookout>> {
        if self.request.force || !self.may_go_on() {
            return Ok(None);
        }
        let (local, following) = (self.local.clone(), self.following().await?);
        let mut lookout = Lookout::new(self.locate_voters(&following.source).await?);
        let mut asked = Instant::now();
        self.extend_lulls(&mut lookout).await?;
        // The last reading is a part of the pause, beside the drain.
        if asked.elapsed() > Duration::from_micros(self.response.pause_micros) {
            self.estimate_pause(asked.elapsed());
        }
        // The counters show every later grant, and etcd's list the earlier ones.
        if let Some(polls) = &following.polls {
            polls.lock().await.sync(false).await?;
        }
        drop(following);
        let ttl = local.lease_ttls().into_values().max().unwrap_or(0);
        let (ttl, mut activity) = (Duration::from_secs(ttl.unsigned_abs()), None);
        while !ttl.is_zero() && self.may_go_on() {
            let quiet = shortest(&local.lulls.lock(), &lookout.voters, asked);
            match quiet.map(|quiet| (quiet, ttl.min(WAIT_MAX).saturating_sub(quiet))) {
                Some((quiet, Duration::ZERO)) => {
                    self.note_lull(quiet, ttl);
                    break;
                }
                Some((_, rest)) => {
                    let shown = activity.get_or_insert_with(|| local.begin(WAITING));
                    shown.set(format!("{WAITING}, {} s more", rest.as_secs() + 1));
                    sleep(rest.min(TICK)).await;
                }
                None => {
                    activity = None;
                    self.begin_lulls(&lookout.voters).await?;
                }
            }
            asked = Instant::now();
            self.extend_lulls(&mut lookout).await?;
        }
        Ok(Some(lookout))
    }

    /// Reads each voter's counters for this member's lulls, and notes what `lookout` finds.
    async fn extend_lulls(&mut self, lookout: &mut Lookout) -> Result<()> {
        let local = self.local.clone();
        let readings = lookout.read(local.link()?).await;
        for ((reading, is_quiet), (member, _)) in readings.into_iter().zip(&lookout.voters) {
            let name = name_of(member);
            match reading {
                None => self.note_unlisted(&name),
                Some(Err(error)) => self.note_unread(&name, &error),
                Some(Ok(census)) => {
                    Lull::extend_in(&mut local.lulls.lock(), member.id, census);
                    if !is_quiet {
                        let text = format!(
                            "{name} still has clients: one may keep a lease there, and would not \
                             learn that it has expired here; point it at this cluster, or repeat \
                             the command if that was etcdctl, as in a health probe"
                        );
                        self.note(Kind::Obstacle, text);
                    }
                }
            }
        }
        Ok(())
    }

    /// Rules out streams from before the first readings. The counters show later ones.
    async fn begin_lulls(&mut self, voters: &[Voter]) -> Result<()> {
        let following = self.following().await?;
        self.check_clients_beside(&following).await?;
        let mut lulls = self.local.lulls.lock();
        for (member, _) in voters.iter().filter(|_| self.may_go_on()) {
            if let Some(lull) = lulls.get_mut(&member.id) {
                lull.since.get_or_insert_with(Instant::now);
            }
        }
        Ok(())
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

/// The shortest of the voters' lulls up to `end`; `None` unless all have begun.
fn shortest(lulls: &BTreeMap<u64, Lull>, voters: &[Voter], end: Instant) -> Option<Duration> {
    voters.iter().try_fold(Duration::MAX, |least, (it, _)| {
        Some(least.min(end.saturating_duration_since(lulls.get(&it.id)?.since?)))
    })
}
