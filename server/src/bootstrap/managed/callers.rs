//! An empty member's evidence of a cluster that `--initial-cluster` does not list.
//!
//! Every member probes each of its peers at least once per election timeout. So an address that
//! belongs to a live cluster is never quiet for long, and a new cluster needs quiet addresses.

use std::time::Duration;

use quoin_failpoint::planted;
use tokio::time::Instant;

/// The id of a calling member's cluster.
type Caller = u64;

/// The members that have dialled this process.
#[derive(Debug)]
pub(super) struct Callers {
    /// The time without a call after which no cluster is presumed to have a member here.
    quiet: Duration,
    /// When the peer port began to answer.
    listening_since: Option<Instant>,
    last: Option<(Caller, Instant)>,
    /// The ids under which all listed members have been empty, and since when.
    all_empty: Option<(Vec<u64>, Instant)>,
    /// A caller that is none of the listed members. Its silence would not prove its data lost.
    unlisted: Option<Caller>,
}

impl Callers {
    pub(super) fn new(quiet: Duration) -> Self {
        Self {
            quiet,
            listening_since: None,
            last: None,
            all_empty: None,
            unlisted: None,
        }
    }

    pub(super) fn listen(&mut self, now: Instant) {
        self.listening_since = Some(now);
    }

    /// The rest of the time for which a new process must listen.
    pub(super) fn listening_left(&self, now: Instant) -> Duration {
        self.quiet
            .saturating_sub(now - self.listening_since.unwrap_or(now))
    }

    pub(super) fn handle_call(&mut self, caller: Caller, now: Instant) {
        self.last = (!planted!("enrol-ignores-callers")).then_some((caller, now));
    }

    pub(super) fn last(&self) -> Option<(Caller, Instant)> {
        self.last
    }

    /// Notes a survey that began after `call`, and found all listed members empty under `ids`.
    pub(super) fn handle_all_empty(
        &mut self,
        ids: Vec<u64>,
        call: Option<(Caller, Instant)>,
        now: Instant,
    ) {
        match &self.all_empty {
            Some((known, since)) if *known == ids => {
                // An earlier call may be the delayed last one of a listed member.
                let late = call.filter(|(_, at)| *at > *since + self.quiet);
                self.unlisted = late.map(|(caller, _)| caller).or(self.unlisted);
            }
            _ => self.all_empty = Some((ids, now)),
        }
    }

    /// The reason to forbid a new cluster.
    pub(super) fn veto(&self, now: Instant) -> Option<String> {
        let recent = self.last.filter(|(_, at)| now - *at < self.quiet);
        match self.unlisted.or(recent.map(|(caller, _)| caller)) {
            Some(cluster_id) => Some(format!(
                "a member of cluster {cluster_id:x} has dialled this address; restart this member \
                 with all members of that cluster in --initial-cluster, and it joins them"
            )),
            None if self.listening_left(now).is_zero() => None,
            None => Some("it has just started, and listens for calls of a running cluster".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_clears_a_caller_unless_it_called_while_all_listed_members_were_empty() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for (called, later_id, is_cleared) in [(3, 1, true), (5, 2, true), (5, 1, false)] {
            let mut callers = Callers::new(Duration::from_secs(2));
            callers.listen(start);
            assert!(callers.veto(at(1)).is_some() && callers.veto(at(2)).is_none());
            callers.handle_all_empty(vec![1], None, at(2));
            callers.handle_call(7, at(called));
            callers.handle_all_empty(vec![later_id], callers.last(), at(called));
            assert!(callers.veto(at(called + 1)).unwrap().contains("cluster 7"));
            assert_eq!(callers.veto(at(1000)).is_none(), is_cleared);
        }
    }
}
