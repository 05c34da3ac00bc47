//! Stores the leader's notes about a move in the replicated state, for later leaders.
//!
//! Notes travel like the archive's, as attributes under ids that no member has. Every release
//! stores those alike, so they protect a cluster whose upgrade is not finalized too. Each names its
//! subject, and counts as absent once the mark has another. Bytes: docs/formats/move.md.

use quoin_proto::quoinapipb::MovePhase;
use quoin_proto::quoinpb::{MemberAttributes, command::Request};
use quoin_state::moving::MoveMark;
use quoin_store::backend::MOVE_NOTE_ID;

use crate::error::Result;
use crate::member::Local;

/// The number of each kind is stored. 14 is [`quoin_state::replica::SurvivorNote`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Note {
    /// A revision at which the store had all of the source's keys.
    WholeCopy = 0,
    /// An epoch of the source that had reached every revision in the store, as `TERM.NONCE`.
    SourceEpoch = 1,
    /// The timeline in the source's archive.
    SourceTimeline = 2,
    /// Not empty if the operator has asked for reverse replication.
    ReverseReplication = 3,
    /// Not empty once `move back` has run. The rollback window then has no time limit.
    RollbackBegun = 4,
    /// The source's revision to which a promotion has gone back from an unfinished seed.
    KeptRevision = 5,
    /// Not empty if the promotion ran without `--follow`. Such a cluster deposes nobody.
    Drill = 6,
    /// The source's last change of users, as `TERM.NONCE.REVISION INDEX`.
    UsersPoint = 7,
    /// After a promotion, the source's endpoints, or `-` once it is deposed or given up.
    Undeposed = 8,
    /// A revision far ahead of the store's, at which a cluster in `--follow` has answered.
    BumpedRevision = 9,
    /// The timeline that the source has begun since it diverged.
    SourceFork = 10,
    /// How the source was last found to differ from this cluster, in words.
    Difference = 11,
    /// A Raft index that etcd had applied.
    EtcdIndex = 12,
    /// The last revision and the users that came from etcd (`outbound::last_shared`).
    LastShared = 13,
    /// The last values of `SourceEpoch` with the revisions that they had reached, newest first.
    EarlierEpochs = 15,
    /// The random id of this cluster's promotion.
    Promotion = 16,
    /// The cluster whose writes this one gets, or which has deposed it ([`crate::writer`]).
    Writer = 17,
    /// The promotions that can no longer depose this cluster ([`crate::spent`]), newest first.
    Spent = 18,
}

impl Note {
    fn subject(self, mark: &MoveMark) -> String {
        match self {
            // The seed under way, or else the next one.
            Self::WholeCopy => {
                let is_before = mark.phase() != MovePhase::Seeding;
                format!("{} ", mark.breaks_count + u64::from(is_before))
            }
            Self::SourceEpoch
            | Self::EarlierEpochs
            | Self::UsersPoint
            | Self::BumpedRevision
            | Self::Difference
            | Self::EtcdIndex => {
                format!("{}.{} ", mark.source.instance, mark.cuts_count)
            }
            Self::KeptRevision
            | Self::Drill
            | Self::Undeposed
            | Self::LastShared
            | Self::Promotion => {
                format!("{} ", mark.cuts_count + u64::from(mark.follows()))
            }
            Self::Writer => format!("{} ", mark.epoch),
            Self::Spent => format!("{} ", mark.instance),
            Self::SourceTimeline | Self::SourceFork => format!("{} ", mark.source.instance),
            Self::ReverseReplication | Self::RollbackBegun => format!("{} ", mark.way_back_until),
        }
    }

    /// Empty if there is no such note.
    pub(crate) fn read(self, local: &Local) -> String {
        let stored = local.cluster.published_name(MOVE_NOTE_ID + self as u64);
        let subject = self.subject(&local.mark());
        let text = stored.as_deref().and_then(|it| it.strip_prefix(&subject));
        text.unwrap_or_default().to_owned()
    }

    /// Like [`Self::read`] for a note whose subject is the source and the cut, after any cuts.
    pub(crate) fn read_despite_cuts(self, local: &Local) -> Option<String> {
        let stored = local.cluster.published_name(MOVE_NOTE_ID + self as u64)?;
        let rest = stored.strip_prefix(&format!("{}.", local.mark().source.instance))?;
        rest.split_once(' ').map(|(_, text)| text.to_owned())
    }

    pub(crate) fn number(self, local: &Local) -> Option<i64> {
        self.read(local).parse().ok()
    }

    pub(crate) fn is_set(self, local: &Local) -> bool {
        !self.read(local).is_empty()
    }

    pub(crate) fn encode(self, local: &Local, text: &str) -> MemberAttributes {
        MemberAttributes {
            member_id: MOVE_NOTE_ID + self as u64,
            name: self.subject(&local.mark()) + text,
            client_urls: Vec::new(),
        }
    }

    pub(crate) async fn set(self, local: &Local, is_set: bool) -> Result<()> {
        self.write(local, if is_set { "yes" } else { "" }).await
    }

    /// Commits `text`, unless the note has it already.
    pub(crate) async fn write(self, local: &Local, text: &str) -> Result<()> {
        if self.read(local) != text {
            let request = Request::MemberAttributes(self.encode(local, text));
            Box::pin(local.proposer.propose(request)).await?;
        }
        Ok(())
    }
}
