//! The members' answers, and what follows from them for the quorum.

use quoin_client::proto::etcdserverpb::{self as pb, StatusResponse};
use quoin_client::proto::quoinapipb::LinksResponse;
use quoin_client::{Client, Error};

use crate::metrics::Metrics;
use crate::output::plain;

#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The listed members by name, and then the endpoints that lead to none of them.
    pub(super) members: Vec<Member>,
    /// If members with one cluster id serve from different quorums: a line about each of them.
    pub(super) sides: Vec<String>,
    /// Why the given password was not used.
    pub(super) no_login: Option<&'static str>,
    /// No entry was committed, because a member may lack the room.
    pub(super) are_disks_untried: bool,
    /// Each of `--metrics-endpoints` that has failed, with the reason.
    pub(super) unread_pages: Vec<String>,
    /// If a store is nearly full: the prefixes with the most bytes, in words.
    pub(super) largest_prefixes: Vec<String>,
    /// Seconds since 1970.
    pub(super) time: f64,
}

#[derive(Debug, Default)]
pub(super) struct Member {
    pub(super) endpoint: String,
    pub(super) listed: Option<pb::Member>,
    pub(super) answer: Option<Answer>,
    /// The reason for a missing answer, status or quorum.
    pub(super) error: Option<Error>,
}

/// What a member has said of itself. A part is missing if it was refused.
#[derive(Debug, Default)]
pub(super) struct Answer {
    pub(super) status: Option<StatusResponse>,
    pub(super) quoin_version: Option<String>,
    pub(super) links: Option<LinksResponse>,
    pub(super) metrics: Metrics,
    /// The samples that have come with the status, also at a port without the page.
    pub(super) status_metrics: Metrics,
    pub(super) members: Vec<pb::Member>,
    /// It has served a linearizable read, and has not failed to commit an entry.
    pub(super) has_quorum: bool,
    /// Its connection leads to this member, also behind a load balancer.
    pub(super) client: Option<Client>,
}

impl Survey {
    pub(super) fn is_split(&self) -> bool {
        !self.sides.is_empty()
    }

    /// Without the answers of strangers, which say nothing about this cluster.
    pub(super) fn answers(&self) -> impl Iterator<Item = &Answer> {
        let own = self.members.iter().filter(|it| !self.is_stranger(it));
        own.filter_map(|it| it.answer.as_ref())
    }

    pub(super) fn is_stranger(&self, member: &Member) -> bool {
        member.listed.is_none() && self.voters().next().is_some()
    }

    pub(super) fn has_quorum(&self) -> bool {
        // A voter whose disk hangs, or that waits for a snapshot, confirms reads while no write
        // commits. Without a trial write, the others must be a majority by themselves.
        let mut answers = self.voters().filter_map(|it| it.answer.as_ref());
        let is_in_doubt = self.are_disks_untried
            && answers.any(|it| it.has_stalled_disk() || self.is_stuck_behind(it))
            && self.voters().filter(|it| it.serves()).count() <= self.voters().count() / 2;
        !is_in_doubt && !self.has_stalled_commit() && self.answers().any(|it| it.has_quorum)
    }

    /// Whether the member follows a leader, but lacks committed entries and has served no read.
    fn is_stuck_behind(&self, answer: &Answer) -> bool {
        let index = |it: &Answer| Some(it.status.as_ref()?.raft_index);
        let committed = self.answers().filter_map(index).max();
        answer.has_leader()
            && !answer.has_quorum
            && !answer.is_quarantined()
            && index(answer).is_some_and(|it| Some(it) < committed)
    }

    /// Whether other clients' writes show what a trial write would have.
    pub(super) fn has_stalled_commit(&self) -> bool {
        // A member that serves knows best. The cause of the stall may hold up all reads too.
        let is_served = self.answers().any(|it| it.has_quorum);
        let mut informed =
            (self.answers()).filter(|it| it.has_quorum || !is_served && it.has_leader());
        self.are_disks_untried && informed.any(|it| it.vitals().has_stalled_commit())
    }

    /// The member that knows best what concerns the whole cluster.
    pub(super) fn freshest(&self) -> Option<&Answer> {
        self.answers().max_by_key(|it| it.freshness())
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> {
        let is_voter = |it: &&Member| it.listed.as_ref().is_some_and(|it| !it.is_learner);
        self.members.iter().filter(is_voter)
    }

    /// The voters that may still fail. One that could not be asked counts as failed.
    pub(super) fn tolerance(&self) -> usize {
        let serves = |id| self.voters().any(|it| it.id() == Some(id) && it.serves());
        // A voter that misses a link forms no quorum with the one at its other end.
        let is_linked = |member: &Member| {
            let mut peers = member
                .answer
                .iter()
                .flat_map(|it| &it.links)
                .flat_map(|it| &it.peers);
            !peers.any(|it| !it.error.is_empty() && serves(it.id))
        };
        let serving_count = self
            .voters()
            .filter(|it| it.serves() && !self.is_split() && is_linked(it))
            .count();
        serving_count.saturating_sub(self.voters().count() / 2 + 1)
    }
}

impl Member {
    pub(super) fn id(&self) -> Option<u64> {
        let listed = self.listed.as_ref().map(|it| it.id);
        listed.or_else(|| self.answer.as_ref()?.id())
    }

    /// Escaped for a terminal.
    pub(super) fn name(&self) -> String {
        match &self.listed {
            Some(listed) if listed.name.is_empty() => format!("{:x}", listed.id),
            Some(listed) => plain(listed.name.as_bytes()),
            None => plain(self.endpoint.as_bytes()),
        }
    }

    pub(super) fn serves(&self) -> bool {
        self.answer
            .as_ref()
            .is_some_and(|it| it.has_quorum && !it.is_quarantined() && !it.has_stalled_disk())
    }
}

impl Answer {
    pub(super) fn cluster_id(&self) -> Option<u64> {
        Some(self.status.as_ref()?.header?.cluster_id)
    }

    pub(super) fn has_leader(&self) -> bool {
        match &self.status {
            Some(status) => status.leader != 0,
            None => self.metrics.is_set("etcd_server_has_leader"),
        }
    }

    pub(super) fn is_leader(&self) -> bool {
        match &self.status {
            Some(status) => Some(status.leader) == self.id(),
            None => self.metrics.is_set("etcd_server_is_leader"),
        }
    }

    pub(super) fn is_learner(&self) -> bool {
        match &self.status {
            Some(status) => status.is_learner,
            None => self.metrics.is_set("etcd_server_is_learner"),
        }
    }

    pub(super) fn is_quarantined(&self) -> bool {
        let of_quoin = self
            .status
            .as_ref()
            .filter(|_| self.quoin_version.is_some());
        crate::diagnosis::is_quarantined(&self.metrics, of_quoin)
    }

    /// The samples that tell whether the member can take a write.
    pub(super) fn vitals(&self) -> &Metrics {
        match self.metrics.0.is_empty() {
            true => &self.status_metrics,
            false => &self.metrics,
        }
    }

    /// Such a member serves reads, but acknowledges no entry.
    fn has_stalled_disk(&self) -> bool {
        self.vitals().has_stalled_backend()
            || self
                .links
                .as_ref()
                .is_some_and(|it| it.sync_micros >= Some(it.election_timeout_micros))
    }

    pub(super) fn id(&self) -> Option<u64> {
        let header = self.status.as_ref().and_then(|it| it.header);
        header
            .map(|it| it.member_id)
            .or_else(|| self.metrics.member_id())
    }

    pub(super) fn is_of(&self, cluster_id: Option<u64>, id: u64) -> bool {
        self.id() == Some(id) && self.cluster_id().is_none_or(|it| Some(it) == cluster_id)
    }

    pub(super) fn freshness(&self) -> impl Ord + use<> {
        let applied = self.status.as_ref().map(|it| it.raft_applied_index);
        (self.has_quorum, self.is_leader(), applied)
    }
}
