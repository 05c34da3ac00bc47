//! Stops etcd's writes with the alarm CORRUPT, which etcd enforces at apply.
//!
//! An alarm's member id can be any number. Ours has 24 bits of the cluster's instance, 20 of the
//! epoch and 20 random ones. So a call that arrives late never lifts a later fence, and a fence
//! that is raised late is recognised as abandoned.

use quoin_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, StatusResponse, alarm_request::AlarmAction,
};
use quoin_state::moving::MoveMark;

use super::{calls::path, connection::Connection};
use crate::error::{Error, Result};

const FIELD_BITS: u32 = 20;
const FIELD_MAX: u64 = (1 << FIELD_BITS) - 1;

/// The fences of one cluster up to one epoch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fence {
    /// An id without its random bits.
    prefix: u64,
}

impl Fence {
    pub(crate) fn of(mark: &MoveMark) -> Self {
        Self {
            prefix: mark.instance >> (2 * FIELD_BITS) << FIELD_BITS | mark.epoch.min(FIELD_MAX),
        }
    }

    /// Whether this cluster raised `alarm`, in this epoch or earlier.
    pub(crate) fn covers(self, alarm: &AlarmMember) -> bool {
        alarm.alarm() == AlarmType::Corrupt
            && (self.prefix & !FIELD_MAX..=self.prefix).contains(&(alarm.member_id >> FIELD_BITS))
    }

    /// Whether this cluster raised `alarm`, also in an epoch that its members have not reached.
    pub(crate) fn is_kin(self, alarm: &AlarmMember) -> bool {
        let prefix = self.prefix | FIELD_MAX;
        Self { prefix }.covers(alarm)
    }

    pub(crate) async fn raise(self, etcd: &Connection) -> Result<AlarmMember> {
        let member_id = self.prefix << FIELD_BITS | rand::random_range(0..=FIELD_MAX);
        change(etcd, AlarmAction::Activate, member_id).await?;
        Ok(AlarmMember {
            member_id,
            alarm: AlarmType::Corrupt.into(),
        })
    }

    /// The active alarms that [`Self::covers`], and the others.
    pub(crate) async fn sort_alarms(
        self,
        etcd: &Connection,
    ) -> Result<(Vec<AlarmMember>, Vec<AlarmMember>)> {
        let alarms = alarms(etcd).await?.into_iter();
        Ok(alarms.partition(|alarm| self.covers(alarm)))
    }
}

/// Fails if there is an alarm that is no fence of this cluster.
pub(crate) fn refuse_others(others: &[AlarmMember]) -> Result<()> {
    match others.iter().map(AlarmMember::alarm).max() {
        None => Ok(()),
        Some(AlarmType::Corrupt) => Err(Error::Corrupt),
        Some(_) => Err(Error::NoSpace),
    }
}

pub(crate) async fn lift(etcd: &Connection, fences: &[AlarmMember]) -> Result<()> {
    for fence in fences {
        change(etcd, AlarmAction::Deactivate, fence.member_id).await?;
    }
    Ok(())
}

/// Whether the member has applied an alarm CORRUPT, of whomever. This adds nothing to etcd's log.
pub(crate) async fn is_raised(etcd: &Connection) -> Result<bool> {
    let status: StatusResponse = etcd.call(path::STATUS, &()).await?;
    let name = AlarmType::Corrupt.as_str_name();
    Ok(status.errors.iter().any(|it| it.contains(name)))
}

/// All active alarms, read through the source's log.
pub(crate) async fn alarms(source: &Connection) -> Result<Vec<AlarmMember>> {
    Ok(source.call::<AlarmResponse>(path::ALARM, &()).await?.alarms)
}

async fn change(etcd: &Connection, action: AlarmAction, member_id: u64) -> Result<()> {
    etcd.call(
        path::ALARM,
        &AlarmRequest {
            action: action.into(),
            member_id,
            alarm: AlarmType::Corrupt.into(),
        },
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_covers_neither_later_epochs_nor_other_clusters() {
        let fence = |instance: u64, epoch| {
            Fence::of(&MoveMark {
                instance: instance << 40,
                epoch,
                ..MoveMark::default()
            })
        };
        let raised = AlarmMember {
            member_id: 0xabcd_ef00_0051_2345,
            alarm: AlarmType::Corrupt.into(),
        };
        let fences = [
            fence(0xab_cdef, 4),
            fence(0xab_cdef, 5),
            fence(0xab_cdef, 6),
            fence(0xab_cdf0, 6),
        ];
        assert_eq!(
            fences.map(|it| it.covers(&raised)),
            [false, true, true, false]
        );
    }
}
