//! Reads the peers' clocks, so that this member knows the cluster's time.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quoin_base::cluster_clock::Turnout;
use quoin_raft::ForwardError;
use tokio::time::{sleep, timeout};

use super::{Replica, Tag};

/// Beyond what the links take. A dead peer holds up a round for this long.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl Replica {
    /// The cluster's time, for a stamp. Waits while that is in doubt, as after a jump of the clock.
    pub async fn time(&self) -> i64 {
        loop {
            if let Some(time) = self.try_time().await {
                return time;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Like [`Self::time`], but gives up after one round.
    pub async fn try_time(&self) -> Option<i64> {
        if let Some(time) = self.clock.compared_now() {
            return Some(time);
        }
        self.compare_clocks().await;
        self.clock.compared_now()
    }

    /// Asks every peer for its time, once. Releases before 0.12.19 refuse, and do not count.
    pub async fn compare_clocks(&self) {
        let has_leader = self.node.status().leader.is_some();
        let present_peers = || {
            let members = self.node.membership().into_iter().map(|it| it.id);
            Vec::from_iter(members.filter(|id| *id != self.member_id))
        };
        let peers = present_peers();
        let round = self.clock.begin_round(&peers);
        let limit = ANSWER_WAIT_MAX + 3 * self.node.commit_delay();
        let has_started = &|peer| self.cluster.published_name(peer).is_some();
        let ask = |peer| async move {
            let asked = self.node.request_member(peer, Tag::Clock.call(&[]));
            let answer = match timeout(limit, asked).await.ok()? {
                Ok(answer) => answer,
                // A member that is still joining may refuse too, and will have a clock soon.
                Err(ForwardError::Handler(_)) if has_started(peer) => Bytes::new(),
                Err(_) => return None,
            };
            self.clock.note(round, peer, answer);
            Some(peer)
        };
        let heard = join_all(peers.iter().copied().map(ask)).await;
        let voters = self.node.voters();
        let is_heard = |id: &&u64| **id == self.member_id || heard.contains(&Some(**id));
        let turnout = match 2 * voters.iter().filter(is_heard).count() > voters.len() {
            // The leader may have added a member during the round.
            true if present_peers().iter().all(|id| is_heard(&id)) => Turnout::All,
            true => Turnout::Quorum,
            false => Turnout::Minority,
        };
        // A member that starts before its peers must wait for them, however long that takes.
        if has_leader {
            self.clock.end_round(round, turnout);
        }
    }
}
