//! The state of a move on which all members agree, and its changes of phase.

use quoin_proto::quoinapipb::{AnnounceRequest, MovePhase, SourceKind};

/// Standbys whose epochs a source remembers.
const STANDBYS_MAX: usize = 64;

/// The value of `MOVE_ROW`; the default for a cluster without that row.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MoveMark {
    /// A random id. Unlike the cluster id, it differs when a cluster is founded anew.
    #[prost(uint64, tag = "1")]
    pub instance: u64,
    /// Decides whether apply takes clients' writes.
    #[prost(enumeration = "MovePhase", tag = "2")]
    pub phase: i32,
    /// Counts the changes of phase. A fence carries the epoch in which it was raised.
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
    /// Counts the leaders' sessions. Commands of an earlier session are void.
    #[prost(uint64, tag = "4")]
    pub session: u64,
    /// The cluster that this one follows, or has followed last.
    #[prost(message, required, tag = "5")]
    pub source: SourceId,
    /// Counts the times that watch streams and feeds had to end.
    #[prost(uint64, tag = "6")]
    pub breaks_count: u64,
    /// Counts cuts and promotions.
    #[prost(uint64, tag = "7")]
    pub cuts_count: u64,
    /// The last revision that came from the source before the latest of those.
    #[prost(int64, tag = "8")]
    pub cut_revision: i64,
    /// The cluster opened without draining its source.
    #[prost(bool, tag = "9")]
    pub is_promoted: bool,
    /// When the leader closes the way back, in milliseconds since 1970; 0 if it is closed.
    #[prost(int64, tag = "10")]
    pub way_back_until: i64,
    /// After a cut, etcd's history equals this cluster's up to this revision. While the way back
    /// is open, the store holds the later ones through compactions (`mvcc/hold`).
    #[prost(int64, tag = "11")]
    pub mirrored_revision: i64,
    /// The last revision that etcd made by itself after the cut; 0 for none.
    #[prost(int64, tag = "12")]
    pub stray_revision: i64,
    /// `Cutting` or `Returning` while the source may still have the fence of that phase.
    #[prost(enumeration = "MovePhase", tag = "13")]
    pub unsettled: i32,
    /// The source has another history, so the cluster no longer follows or guards it.
    #[prost(bool, tag = "14")]
    pub is_halted: bool,
    /// Why the cluster halted, or why the way back closed early.
    #[prost(string, tag = "15")]
    pub problem: String,
    /// The instance of the standby that has fenced this cluster and not released it; else 0.
    #[prost(uint64, tag = "16")]
    pub fenced_by: u64,
    /// The last announcement of each standby, the latest first.
    #[prost(message, repeated, tag = "17")]
    pub standbys: Vec<AnnounceRequest>,
}

/// Identifies a source.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SourceId {
    /// `None` if there has never been a source.
    #[prost(enumeration = "SourceKind", tag = "1")]
    pub kind: i32,
    /// From the headers of its replies.
    #[prost(uint64, tag = "2")]
    pub cluster_id: u64,
    /// Its [`MoveMark::instance`]; 0 for an etcd.
    #[prost(uint64, tag = "3")]
    pub instance: u64,
}

impl MoveMark {
    /// Whether apply takes clients' writes, and the leader expires leases.
    pub fn takes_writes(&self) -> bool {
        matches!(self.phase(), MovePhase::None | MovePhase::Open)
    }

    /// Whether apply takes the source's changes.
    pub fn follows(&self) -> bool {
        matches!(
            self.phase(),
            MovePhase::Seeding | MovePhase::Following | MovePhase::Cutting
        )
    }

    /// Whether the other cluster compares its revisions with this one's.
    pub fn shares_revisions(&self) -> bool {
        self.follows() || matches!(self.phase(), MovePhase::Fenced | MovePhase::Deposed)
    }

    /// Whether a cut has ever begun. Each seed takes at most two epochs, and a cut any other.
    pub fn has_tried_cut(&self) -> bool {
        self.epoch > 2 * self.breaks_count
    }

    /// Whether the source is or was an etcd.
    pub fn is_of_etcd(&self) -> bool {
        self.source.kind() == SourceKind::Etcd
    }

    /// Whether the cluster has taken the writes over from another Quoin.
    pub fn was_standby(&self) -> bool {
        self.cuts_count > 0 && !self.is_of_etcd()
    }

    /// Whether a standby has taken this cluster's writes over, or is doing so.
    pub fn was_primary(&self) -> bool {
        let has_handed_over = matches!(self.phase(), MovePhase::Fenced | MovePhase::Deposed);
        // A standby's own standby can open too, but does not become its source.
        self.standbys.iter().any(|it| {
            let is_source = self.source.cluster_id == 0 || self.source.instance == it.instance;
            matches!(it.phase(), MovePhase::Cutting | MovePhase::Open)
                && (is_source || has_handed_over)
        })
    }

    /// Whether another cluster could be promoted in this one's place. After a switchover the old
    /// primary could, even if it has never called.
    pub fn has_had_standby(&self) -> bool {
        !self.standbys.is_empty() || self.was_standby() && !self.is_promoted
    }

    /// Whether the cluster is a primary that a standby could take over from now.
    pub fn awaits_switchover(&self) -> bool {
        self.phase() == MovePhase::Open && !self.has_way_back() && !self.standbys.is_empty()
    }

    /// Whether a standby with this cluster id has announced itself.
    pub fn has_standby(&self, cluster_id: u64) -> bool {
        self.standbys.iter().any(|it| it.cluster_id == cluster_id)
    }

    /// Whether the rollback window is open.
    pub fn has_way_back(&self) -> bool {
        self.way_back_until != 0
    }

    /// Whether `standby` is this cluster's, and has changed its phase since its last announcement.
    pub fn is_news(&self, standby: &AnnounceRequest) -> bool {
        let is_known = |known: &AnnounceRequest| {
            known.instance == standby.instance && known.epoch >= standby.epoch
        };
        standby.instance != 0
            && standby.source_instance == self.instance
            && !self.standbys.iter().any(is_known)
    }

    /// Holds after every step that has made this mark of `before`. Does nothing in release builds.
    pub(crate) fn check_invariants(&self, before: &Self) {
        use MovePhase::{Cutting, Fenced, Open, Returning};
        let phase = self.phase();
        debug_assert_ne!(phase, MovePhase::None);
        // A fence carries its epoch, so two phases with one epoch could lift each other's.
        debug_assert!(self.epoch >= before.epoch + u64::from(phase != before.phase()));
        debug_assert!(self.session >= before.session && self.breaks_count >= before.breaks_count);
        debug_assert!(
            self.cuts_count > before.cuts_count || !(before.follows() && self.takes_writes()),
            "a follower opens only by a cut or a promotion"
        );
        debug_assert!(match self.unsettled() {
            MovePhase::None => true,
            Cutting | Returning => self.follows(),
            _ => false,
        });
        debug_assert!(match self.has_way_back() {
            true => matches!(phase, Open | Returning),
            false => phase != Returning,
        });
        debug_assert!(phase != Fenced || self.fenced_by != 0);
        debug_assert!(self.mirrored_revision >= self.cut_revision);
        debug_assert!(self.standbys.len() <= STANDBYS_MAX);
    }

    pub(crate) fn enter(&mut self, phase: MovePhase) {
        self.set_phase(phase);
        self.epoch += 1;
        self.breaks_count += u64::from(matches!(phase, MovePhase::Seeding | MovePhase::Deposed));
    }

    /// Opens after the source's `revision`.
    pub(crate) fn open(&mut self, revision: i64, is_promoted: bool) {
        self.enter(MovePhase::Open);
        self.set_unsettled(MovePhase::None);
        (self.cut_revision, self.mirrored_revision) = (revision, revision);
        (self.is_promoted, self.is_halted) = (is_promoted, false);
        self.cuts_count += 1;
        self.problem.clear();
    }

    /// Follows the source again, which may still be fenced.
    pub(crate) fn fall_back(&mut self) {
        (self.unsettled, self.way_back_until) = (self.phase, 0);
        self.enter(MovePhase::Following);
    }

    /// Follows a standby's phase. The standby commits a phase before it announces it, so its log
    /// decides the outcome of a switch for both clusters.
    pub(crate) fn hear(&mut self, standby: &AnnounceRequest) {
        use MovePhase::{Cutting, Deposed, Fenced, Following, Open, Seeding};
        if !self.is_news(standby) {
            return;
        }
        self.standbys
            .retain(|known| known.instance != standby.instance);
        self.standbys.insert(0, *standby);
        self.standbys.truncate(STANDBYS_MAX);
        let holds_fence = self.fenced_by == standby.instance;
        match (self.phase(), standby.phase()) {
            (Open, Cutting) if !self.has_way_back() => {
                self.fenced_by = standby.instance;
                self.enter(Fenced);
            }
            (phase, Seeding | Following) if holds_fence => {
                self.fenced_by = 0;
                if phase == Fenced {
                    self.enter(Open);
                }
            }
            (Fenced, Open) if holds_fence && !standby.is_promoted => {
                self.source = SourceId {
                    kind: SourceKind::Quoin.into(),
                    cluster_id: standby.cluster_id,
                    instance: standby.instance,
                };
                (self.fenced_by, self.is_promoted, self.stray_revision) = (0, false, 0);
                self.is_halted = false;
                self.problem.clear();
                self.enter(Following);
            }
            // In `Open`, a standby holds the fence only if an operator has broken it.
            (Open | Fenced, Open) if holds_fence || standby.is_promoted => {
                (self.fenced_by, self.way_back_until) = (0, 0);
                self.enter(Deposed);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::MovePhase::{Cutting, Deposed, Fenced, Following, Open, Returning};
    use super::*;

    #[test]
    fn only_a_cluster_that_a_standby_has_succeeded_was_a_primary() {
        let (none, etcd, other, successor) = ((0, 0), (1, 0), (2, 5), (3, 7));
        for (phase, (cluster_id, instance), standby_phase, expected) in [
            (Fenced, none, Cutting, true),
            (Fenced, etcd, Cutting, true),
            (Deposed, other, Open, true),
            (Following, successor, Open, true),
            (Following, other, Following, false),
            (Following, other, Open, false),
            (Open, etcd, Open, false),
            (Returning, etcd, Open, false),
        ] {
            let standby = AnnounceRequest {
                instance: successor.1,
                phase: standby_phase.into(),
                ..AnnounceRequest::default()
            };
            let mark = MoveMark {
                phase: phase.into(),
                source: SourceId {
                    cluster_id,
                    instance,
                    ..SourceId::default()
                },
                standbys: vec![standby],
                ..MoveMark::default()
            };
            assert_eq!(mark.was_primary(), expected, "{mark:?}");
        }
    }
}
