//! A member's call to the leader about the move. Bytes: docs/formats/move.md.

use std::time::Duration;

use prost::Message;
use quoin_proto::quoinapipb::{
    AnnounceRequest, AnnounceResponse, MovePhase, MoveRequest, MoveResponse, MoveStatusResponse,
};
use quoin_proto::reason::Reason;
use quoin_state::replica::Tag;
use tokio::time::Instant;

use crate::error::Refusal;
use crate::member::{Figures, Local};

/// With no field set, it asks for the status.
#[derive(Message)]
pub(crate) struct Question {
    /// Names a verb, so that a repeated question does not start it again.
    #[prost(uint64, tag = "1")]
    pub(crate) job: u64,
    /// Starts that verb.
    #[prost(message, optional, tag = "2")]
    pub(crate) request: Option<MoveRequest>,
    #[prost(message, optional, tag = "3")]
    pub(crate) standby: Option<AnnounceRequest>,
    /// A member that asks for the figures, and whether it has `--follow`.
    #[prost(uint64, tag = "4")]
    pub(crate) member_id: u64,
    #[prost(bool, tag = "5")]
    pub(crate) has_source: bool,
    /// That member has reached the source after the leader said that it could not.
    #[prost(bool, tag = "6")]
    pub(crate) reaches_source: bool,
    /// The cut in `request` is to be followed by reverse replication.
    #[prost(bool, tag = "7")]
    pub(crate) replicates_back: bool,
    /// Why the member that asks cannot connect to the source anew.
    #[prost(string, optional, tag = "8")]
    pub(crate) redial_failure: Option<String>,
    /// A lease that the leader is to copy from etcd; else 0.
    #[prost(int64, tag = "9")]
    pub(crate) lease_id: i64,
    /// etcd has just told that member that it has the lease.
    #[prost(bool, tag = "10")]
    pub(crate) expects_lease: bool,
    /// The id of the promotion of `standby`. Absent before 0.12.29.
    #[prost(uint64, optional, tag = "11")]
    pub(crate) promotion: Option<u64>,
    /// The time since the operator gave the command of `request`. 0 before 0.12.33.
    #[prost(uint64, tag = "12")]
    pub(crate) age_millis: u64,
}

#[derive(Message)]
pub(crate) struct Answer {
    #[prost(message, required, tag = "1")]
    pub(crate) status: MoveStatusResponse,
    /// `None` while the verb runs.
    #[prost(message, optional, tag = "2")]
    pub(crate) outcome: Option<MoveResponse>,
    #[prost(message, optional, tag = "3")]
    pub(crate) announced: Option<AnnounceResponse>,
    #[prost(string, optional, tag = "4")]
    pub(crate) refusal: Option<String>,
    /// The name of the refusal's [`Reason`], if it has one.
    #[prost(string, tag = "5")]
    pub(crate) reason: String,
    /// Milliseconds since the users were those of etcd; the maximum if never. Absent before 0.11.0.
    #[prost(uint64, optional, tag = "6")]
    pub(crate) users_age_millis: Option<u64>,
    /// The leader cannot reach the source.
    #[prost(bool, tag = "7")]
    pub(crate) is_cut_off: bool,
    /// The member of etcd that is to get no calls; else 0.
    #[prost(uint64, tag = "8")]
    pub(crate) avoided_id: u64,
    /// The rest of the rollback window. Absent before 0.12.2.
    #[prost(uint32, optional, tag = "9")]
    pub(crate) window_left_seconds: Option<u32>,
    /// The log has that lease as etcd had it after the question. Never before 0.12.7.
    #[prost(bool, tag = "10")]
    pub(crate) has_copied_lease: bool,
    /// See [`Figures::etcd_members`]. Empty before 0.12.8.
    #[prost(uint64, repeated, tag = "11")]
    pub(crate) etcd_members: Vec<u64>,
}

impl Answer {
    /// Takes the leader's figures over. The question was sent at `asked`.
    pub(crate) fn update(&self, figures: &mut Figures, asked: Instant) {
        let status = &self.status;
        let time = |millis: Option<u64>| {
            let millis = millis.filter(|millis| *millis < u64::MAX)?;
            asked.checked_sub(Duration::from_millis(millis))
        };
        // An older leader reports a problem when it cannot copy the users.
        let older_age = status.lag_millis.filter(|_| status.problem.is_empty());
        let users_at = time(self.users_age_millis.or(older_age));
        // A primary that becomes a standby would count its lag from its own last cut.
        let is_primary = status.phase() == MovePhase::Open && status.way_back_until == 0;
        let known_at = figures.current_at.filter(|_| !is_primary);
        *figures = Figures {
            source_revision: status.source_revision,
            current_at: time(status.lag_millis).max(known_at),
            users_current_at: users_at.max(figures.users_current_at),
            activity: status.activity.clone(),
            problem: status.problem.clone(),
            etcd_members: self.etcd_members.clone(),
            // If the leader has not, its problem says so.
            has_checked_fence: true,
            ..Figures::default()
        };
    }
}

impl Question {
    pub(crate) async fn ask(&self, local: &Local) -> Result<Answer, Refusal> {
        let answer = local.call_leader(Tag::Move, &self.encode_to_vec()).await;
        let answer = answer.ok().and_then(|it| Answer::decode(it).ok());
        let mut answer = answer.ok_or(Refusal::Unknown)?;
        match answer.refusal.take() {
            Some(text) => Err(Refusal::Leader(Reason::named(&answer.reason), text)),
            None => Ok(answer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_outlasts_an_election_but_not_a_time_as_the_primary() {
        let (mut figures, asked) = (Figures::default(), Instant::now());
        let mut hear = |phase, lag_millis| {
            let mut answer = Answer::default();
            answer.status.set_phase(phase);
            answer.status.lag_millis = lag_millis;
            answer.update(&mut figures, asked);
            figures.current_at
        };
        assert_eq!(hear(MovePhase::Following, Some(0)), Some(asked));
        assert_eq!(hear(MovePhase::Following, None), Some(asked));
        hear(MovePhase::Open, None);
        assert_eq!(hear(MovePhase::Following, None), None);
    }
}
