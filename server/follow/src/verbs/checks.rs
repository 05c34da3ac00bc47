//! The checks of a rehearsal. Each adds findings, and changes neither cluster.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use quoin_proto::etcdserverpb::{Member, StatusResponse};
use quoin_proto::quoinapipb::finding::Kind;
use quoin_state::alarm::describe;
use tokio::time::sleep;

use super::verb::Verb;
use crate::error::{Error, Result};
use crate::source::fence::{self, Fence};
use crate::source::{
    Connection, Link,
    census::{self, Census},
    lookout::Voter,
    path,
};

/// The census looks at etcd this often, this far apart.
const CENSUS_SAMPLES: u32 = 8;
const CENSUS_PAUSE: Duration = Duration::from_millis(250);

impl Verb {
    pub(super) async fn check_alarms(&mut self, source: &Connection) -> Result<()> {
        let local = self.local.clone();
        if let Some(split) = local.split_problem() {
            self.note(Kind::Failure, split);
        }
        if local.agreement.is_hash_disputed() {
            let text = "the stored data of this cluster's members differs; see `quoinctl status`";
            self.note(Kind::Obstacle, text);
        }
        let own_fence = Fence::of(&local.mark());
        for alarm in fence::alarms(source)
            .await?
            .iter()
            .filter(|it| !own_fence.covers(it))
        {
            // Only etcd's fence is an alarm, which another can override.
            let kind = if source.is_etcd() {
                Kind::Failure
            } else {
                Kind::Obstacle
            };
            self.note(
                kind,
                format!(
                    "the source has the alarm {}; remove its cause, and disarm it, or repair the \
                     member if that is quarantined",
                    describe(alarm)
                ),
            );
        }
        // A rollback frees this cluster's space, so only an alarm stands in its way.
        let count = if local.mark().follows() {
            usize::MAX
        } else {
            local.alarms.list(0).len()
        };
        for obstacle in local.own_obstacles().into_iter().take(count) {
            self.note(Kind::Obstacle, obstacle);
        }
        Ok(())
    }

    pub(super) async fn check_etcd_quota(&mut self) -> Result<()> {
        let is_tight = |bytes: u64, quota: u64| bytes > quota / 10 * 9;
        let local = self.local.clone();
        for member in local.link()?.connect_all().await {
            let status: StatusResponse = member.call(path::STATUS, &()).await?;
            let (bytes, endpoint) = (status.db_size.unsigned_abs(), &member.endpoint);
            let quota = census::quota_bytes(local.link()?, member.position).await;
            if let Some(quota) = quota.filter(|quota| is_tight(bytes, quota.unsigned_abs())) {
                self.note(
                    Kind::Obstacle,
                    format!(
                        "etcd uses {bytes} bytes of its quota of {quota} at {endpoint}, and its \
                         NOSPACE can undo the fence; compact and defragment it"
                    ),
                );
            }
        }
        Ok(())
    }

    /// Names what the cut would leave behind in etcd, or leave unprotected.
    pub(super) async fn check_left_behind(&mut self, etcd: &Connection) -> Result<()> {
        if !etcd.has_fragile_alarms() {
            return Ok(());
        }
        if self.local.link()?.has_v2_keys(etcd.position).await {
            self.note(
                Kind::Obstacle,
                "etcd has keys of the v2 API, which are neither copied nor fenced; move their \
                 clients to the v3 API",
            );
        }
        if self.local.auth.is_enforced() {
            self.note(
                Kind::Warning,
                "once fenced, this release of etcd lets any client make itself root; close \
                 its client port to all but this cluster",
            );
        }
        Ok(())
    }

    /// `watched` is the member on which this cluster has a watch stream.
    pub(super) async fn check_clients(
        &mut self,
        etcd: &Connection,
        watched: Option<u64>,
    ) -> Result<()> {
        let local = self.local.clone();
        let (link, _activity) = (local.link()?, local.begin("looking for clients of etcd"));
        let members = self.locate_voters(etcd).await?;
        let looks = (members.iter()).map(|(it, at)| clients(link, *at, watched == Some(it.id)));
        let looks = join_all(looks).await;
        let is_unused = (looks.iter()).all(|it| matches!(it, Ok(Some(signs)) if signs.is_empty()));
        for (found, (member, _)) in looks.into_iter().zip(&members) {
            let name = name_of(member);
            match found {
                Ok(Some(signs)) if signs.is_empty() => {}
                Ok(Some(signs)) => self.note(
                    Kind::Obstacle,
                    format!(
                        "{name} still has clients: {signs}; `ss -tn` on its host shows their \
                         addresses"
                    ),
                ),
                Ok(None) => self.note_unlisted(&name),
                Err(error) => self.note_unread(&name, &error),
            }
        }
        if is_unused {
            self.note(
                Kind::Ok,
                format!(
                    "etcd had no other client's stream or call for {:?}; an idle client does \
                 not show",
                    CENSUS_PAUSE * CENSUS_SAMPLES
                ),
            );
        }
        Ok(())
    }

    pub(super) async fn locate_voters(&self, etcd: &Connection) -> Result<Vec<Voter>> {
        let dialled = self.local.link()?.connect_all().await;
        let positions = BTreeMap::from_iter(dialled.iter().map(|it| (it.member_id, it.position)));
        let locate = |member: Member| {
            let position = positions.get(&member.id).copied();
            (member, position)
        };
        Ok(etcd.voters().await?.into_iter().map(locate).collect())
    }

    pub(super) fn note_unlisted(&mut self, name: &str) {
        let text = format!("{name} is down or missing from --follow, so its clients are unknown");
        self.note(Kind::Obstacle, text);
    }

    pub(super) fn note_unread(&mut self, name: &str, error: &Error) {
        let text = format!("the clients of {name} are unknown: {error}");
        self.note(Kind::Obstacle, text);
    }
}

/// The signs of clients at one member, without this cluster's short streams. etcd reads the
/// counters of begun and ended renewals at different moments, so one sample can err either way.
async fn clients(link: &Link, position: Option<usize>, is_watched: bool) -> Result<Option<String>> {
    let Some(position) = position else {
        return Ok(None);
    };
    let first = Census::take(link, position).await?;
    let (mut watches, mut renewals, mut calls) =
        (first.watch_streams, vec![first.renewal_streams], 0);
    for _ in 0..CENSUS_SAMPLES {
        sleep(CENSUS_PAUSE).await;
        let next = Census::take(link, position).await?;
        watches = watches.min(next.watch_streams);
        renewals.push(next.renewal_streams);
        calls = next.foreign_calls - first.foreign_calls;
    }
    renewals.sort_unstable();
    let (watches, renewals) = (
        watches - i64::from(is_watched),
        renewals[renewals.len() / 2],
    );
    Ok(Some(
        census::signs(watches, renewals, calls).unwrap_or_default(),
    ))
}

pub(super) fn name_of(member: &Member) -> String {
    format!("etcd's member {:?} ({:x})", member.name, member.id)
}
