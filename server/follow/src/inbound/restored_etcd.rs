//! Notices an etcd that has returned from a backup or on an old volume, whatever its revision.
//!
//! Such an etcd keeps its ids, and has no epochs that `ancestry` could check. Following it would
//! delete the writes that only this cluster still has.

use std::{sync::Arc, sync::atomic::Ordering, time::Duration};

use tokio::time::{sleep, timeout};

use super::{old_copy, snapshot::Snapshot};
use crate::error::{Error, Result};
use crate::likeness;
use crate::member::{Local, TICK};
use crate::notes::Note;
use crate::source::Connection;

/// Enough for the other members of etcd to elect a leader.
const SECOND_OPINION_TIMEOUT: Duration = Duration::from_secs(10);

/// The revision, the auth revision and the lease ids of this cluster's copy.
pub(super) type Extent = (i64, u64, Vec<i64>);

/// Commits etcd's Raft index if the copy has changed since it was `noted`. Leases and users make no
/// revision, so only that index shows their loss.
pub(super) async fn note_index(local: &Local, etcd: &Connection, noted: &mut Extent) -> Result<()> {
    let extent = (local.revision(), local.auth.revision(), local.lessor.ids());
    if extent != *noted {
        let index = etcd.confirmed_status().await?.raft_applied_index;
        Note::EtcdIndex.write(local, &index.to_string()).await?;
        *noted = extent;
    }
    Ok(())
}

/// Fails with `Diverged` if etcd's Raft index has gone back.
async fn check_index(local: &Local, etcd: &Connection) -> Result<()> {
    let Some(noted) = Note::EtcdIndex.number(local) else {
        return Ok(());
    };
    // The verdict is final, and behind a proxy a member that lags may answer.
    for pause in [Duration::ZERO, TICK] {
        sleep(pause).await;
        let status = etcd.confirmed_status().await?;
        if status.raft_index.max(status.raft_applied_index) >= noted.unsigned_abs() {
            return Ok(());
        }
    }
    Err(Error::Diverged(
        "its Raft index has gone back, as after a restore or on an old volume".to_owned(),
    ))
}

/// Must pass before a member uses a connection for a client. It may have reconnected before the
/// leader, and its writes would take a restored etcd back to this cluster's revision.
pub(crate) async fn vet(local: &Local, etcd: &Connection) -> Result<()> {
    check_progress(local, etcd).await?;
    let members = local.figures.borrow().etcd_members.clone();
    let is_followed = etcd.is_among(&members).await?;
    let outliers = &local.link()?.outliers;
    let is_usable = || is_followed && !outliers.contains(etcd);
    if is_usable() && etcd.compared_revision.load(Ordering::Relaxed) == 0 {
        Box::pin(likeness::check(local, etcd)).await?;
    }
    is_usable().then_some(()).ok_or(Error::Superseded)
}

async fn check_progress(local: &Local, etcd: &Connection) -> Result<()> {
    let check = async || {
        let known = local.revision();
        match etcd.revision().await? {
            theirs if theirs < known => Err(Error::Diverged(format!(
                "it had gone back to revision {theirs}"
            ))),
            _ => check_index(local, etcd).await,
        }
    };
    etcd.vetted
        .get_or_try_init(|| Box::pin(check()))
        .await
        .copied()
}

/// Like [`vet`], for the leader, whose verdict is final. etcd's first member founds the cluster
/// anew if it starts without its volume, while the others still have everything.
pub(super) async fn check(local: &Local, etcd: &Connection) -> Result<()> {
    let (mut verdict, link) = (check_progress(local, etcd).await, local.link()?);
    likeness::check(local, etcd).await?;
    if let Some(revision) = link.outliers.revision_of(etcd) {
        // A member that has only skipped a write keeps its Raft index.
        let is_restored = matches!(check_index(local, etcd).await, Err(Error::Diverged(_)));
        if !is_restored && !likeness::do_most_differ(local, etcd).await? {
            // The next session prefers another member.
            return Err(Error::TimedOut(
                "a member of etcd that has this cluster's history",
            ));
        }
        let text = format!("revision {revision} differs");
        verdict = verdict.and(Err(Error::Diverged(text)));
    }
    let may_be_alone = etcd.is_leader() && link.source.endpoints.len() > 1;
    if !(may_be_alone && matches!(verdict, Err(Error::Diverged(_)))) {
        return verdict;
    }
    tracing::warn!(
        endpoint = etcd.endpoint,
        "etcd has older data here; asking its other members"
    );
    let another = async {
        loop {
            match find_intact(local, etcd).await {
                Ok(found) => return found,
                Err(_) => sleep(TICK / 4).await,
            }
        }
    };
    match timeout(SECOND_OPINION_TIMEOUT, another).await {
        Ok(Some(other)) => Err(Error::SplitSource(format!("{} and {other}", etcd.endpoint))),
        _ => verdict,
    }
}

/// The endpoint of a member that `older` does not lead, and that has lost nothing. An error leaves
/// the question open.
async fn find_intact(local: &Local, older: &Connection) -> Result<Option<String>> {
    let mut members = local.link()?.connect_all().await.into_iter();
    let other = members
        .find(|it| it.member_id != older.member_id)
        .ok_or(Error::TimedOut("etcd's other members"))?;
    if other.confirmed_status().await?.leader == older.member_id {
        return Ok(None);
    }
    match check_progress(local, &other).await {
        Err(Error::Diverged(_)) => Ok(None),
        Ok(()) if likeness::check(local, &other).await? == Some(false) => Ok(None),
        checked => checked.map(|()| Some(other.endpoint)),
    }
}

/// Fails with `Diverged` if a restore has bumped etcd's revision since this cluster's copy.
pub(super) async fn check_bumps(local: &Local, snapshot: &Arc<Snapshot>) -> Result<()> {
    let Some(own) = old_copy::whole_revision(local).filter(|it| *it > 1) else {
        return Ok(());
    };
    match snapshot.bumps().await?.last() {
        Some(bump) if *bump > own => Err(Error::Diverged(format!(
            "it was restored from a backup, with a bump to revision {bump}"
        ))),
        _ => Ok(()),
    }
}
