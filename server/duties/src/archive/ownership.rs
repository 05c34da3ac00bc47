//! The leader claims, confirms or contests the ownership of the archive (`quoin_archive::Owner`).
//!
//! A cluster that is not the owner still archives into its own timeline, and raises an alert.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quoin_archive::{Heir, Owner, Parent, Source, Storage, Timeline};
use quoin_offline::archive::{Catalog, owner_of};
use quoin_state::moving::MoveMark;
use quoin_store::etcd_file::Provenance;
use tokio::time::sleep;

use super::{error::Error, latecomers, notes::Standing, source, standby, worker::Worker};

/// The leader looks at the owner and the other timelines after this many intervals.
const INTERVALS_PER_LOOK: u32 = 6;
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A poll costs less than a wake-up at every applied entry.
const MEMBERS_PAUSE: Duration = Duration::from_secs(1);

/// A live owner drops an heir that has no base after this many looks.
const HEIR_LOOKS_MAX: u32 = 60;

/// After this many failed looks in a row, the cause may keep a restore from reading the owner too.
const FAILED_LOOKS_MAX: u32 = 2;

/// What the owner's leader has found at its earlier looks.
#[derive(Debug, Default)]
struct Memory {
    owner: Owner,
    /// The looks in a row that have found the same heir.
    heir_looks_count: u32,
}

impl Memory {
    /// Takes a look that has found this cluster to be the sole `owner`.
    fn update(&mut self, owner: &mut Owner, is_recorded: bool) {
        if !is_recorded && owner.timeline() == self.owner.timeline() {
            // The timelines alone do not tell former owners from copies.
            owner.clone_from(&self.owner);
        }
        let is_same = owner.heir.is_some() && owner.heir == self.owner.heir;
        self.heir_looks_count = if is_same {
            self.heir_looks_count + 1
        } else {
            0
        };
        // An operator who discards a restore leaves its claim, which no later drill may inherit.
        if self.heir_looks_count >= HEIR_LOOKS_MAX {
            tracing::warn!("a restore with --take-over has uploaded no base; its claim lapses");
            owner.heir = None;
        }
        self.owner.clone_from(owner);
    }
}

/// The reason for a new timeline.
#[derive(Debug)]
pub(super) enum Beginning {
    /// The cluster has never archived.
    First,
    /// The state has all of the parent: after `--force-new-cluster`, which a clone uses too, or
    /// because a writer of the parent was found corrupt.
    Sequel(Parent),
    /// The parent has objects of a history that this cluster does not have.
    Fork(Parent),
}

/// Runs until dropped.
pub(super) async fn run(worker: &Worker, timeline: &Timeline) {
    let Worker {
        member, archive, ..
    } = worker;
    let (mut logged, mut failures_count, memory) = (Standing::Unknown, 0, Arc::default());
    let mut failing = None;
    loop {
        worker.settled_chain().await;
        let stage = |mark: &MoveMark| (mark.epoch, mark.standbys.is_empty());
        let recorded = stage(&member.moving.mark());
        let recorded_members = member.node.membership();
        let looked = async {
            let (mut standing, other) = look(worker, timeline, Arc::clone(&memory)).await?;
            if std::mem::replace(&mut logged, standing) != standing {
                log(standing, timeline, &other);
            }
            if let Some(id) = standby::revived(worker, timeline).await? {
                tracing::error!(
                    "this cluster had left its writes to a standby, and now takes them on older \
                     volumes (split brain); stop it, or if that standby is gone for good, delete \
                     {id}/superseded.json"
                );
                if standing == Standing::Owner {
                    standing = Standing::Shared;
                }
            }
            member.publish(timeline.id(), &standing).await
        };
        if let Err(error) = looked.await {
            let error = archive.count_failure(&error);
            tracing::warn!(error, "cannot confirm the archive's owner; it is retried");
            failures_count += 1;
            worker.requests.lock().is_check_due |= failures_count == FAILED_LOOKS_MAX;
            if failures_count >= FAILED_LOOKS_MAX {
                failing.get_or_insert_with(|| archive.owner_unconfirmed());
            }
        } else {
            (failures_count, failing) = (0, None);
        }
        // An operator may soon wipe a removed host, which must not restore the archive.
        let members_change = async {
            while member.node.membership() == recorded_members {
                sleep(MEMBERS_PAUSE).await;
            }
        };
        // A deposed cluster uploads nothing more, so only a look records its phase.
        tokio::select! {
            biased;
            () = sleep(period(worker)) => {}
            () = member.moving.wait_for(|mark| stage(mark) != recorded) => {}
            () = members_change => {}
        }
    }
}

/// The time within which a live cluster notices another one on its archive.
pub(super) fn period(worker: &Worker) -> Duration {
    PAUSE_MAX.min(
        worker
            .archive
            .config
            .interval
            .saturating_mul(INTERVALS_PER_LOOK),
    )
}

/// Returns the standing, and the other timelines that cause it. A claim has no timeline yet.
async fn look(
    worker: &Worker,
    timeline: &Timeline,
    memory: Arc<Mutex<Memory>>,
) -> Result<(Standing, String), Error> {
    // Only a leader with a quorum may give a sign of life.
    worker.member.gate.pass().await?;
    standby::note_site(worker, timeline).await?;
    standby::note(worker, timeline).await?;
    let timeline = timeline.clone();
    worker
        .run(move |worker| {
            let (storage, id) = (&worker.archive.target.storage, timeline.id());
            let _turn = worker.owner_turn.lock();
            let (recorded, mut owner) = read(storage)?;
            source::restore(&worker, &timeline, &owner)?;
            settle(&mut owner, &worker, id)?;
            let is_owner = |it: &Owner| it.timeline() == Some(id) && it.contested_by.is_none();
            // Before the claim, so that the former owner's copies never count as successors.
            let moved = if is_owner(&owner) {
                memory.lock().update(&mut owner, recorded.is_some());
                let has_looked = worker.member.note::<Standing>(id).is_owner();
                latecomers::outlive(&timeline, &mut owner, has_looked, worker.archive.now())?
            } else {
                Vec::new()
            };
            let has_changed = recorded.as_ref() != Some(&owner);
            // A look of the timeline that is being left would drop its successor's claim.
            let is_leaving = worker.requests.lock().is_leaving;
            let is_current = !is_leaving && worker.member.mark().timeline == id;
            if has_changed && !owner.line.is_empty() && is_current {
                replace(&**storage, recorded.as_ref(), &owner)?;
            }
            let mut claimants = owner
                .timeline()
                .into_iter()
                .chain(owner.contested_by.as_deref());
            let is_claimed = owner.heir.as_ref().is_some_and(|it| !it.is_presumed);
            Ok(match is_owner(&owner) {
                true if is_claimed => (Standing::Shared, String::new()),
                true if has_changed || moved.is_empty() => (Standing::Owner, String::new()),
                true => (Standing::Shared, moved.join(",")),
                false => (
                    Standing::Guest,
                    claimants
                        .find(|it| *it != id)
                        .unwrap_or_default()
                        .to_owned(),
                ),
            })
        })
        .await
}

/// The recorded owner, and the owner that a restore would presume with or without it. Blocks.
pub(super) fn read(storage: &Arc<dyn Storage>) -> Result<(Option<Owner>, Owner), Error> {
    let recorded = Owner::read(&**storage)?;
    let owner = recorded.clone().map_or_else(|| owner_of(storage), Ok)?;
    Ok((recorded, owner))
}

/// Writes `owner`, unless the object has changed since it was `recorded`. No storage makes the two
/// steps atomic, so `archive take-over` reads its decision back. Blocks.
pub(super) fn replace(
    storage: &dyn Storage,
    recorded: Option<&Owner>,
    owner: &Owner,
) -> Result<(), Error> {
    if Owner::read(storage)?.as_ref() != recorded {
        return Err(Error::OwnerChanged);
    }
    Ok(owner.write(storage)?)
}

/// Changes `owner` by the fact that the timeline `id` is alive and has a base. Blocks.
fn settle(owner: &mut Owner, worker: &Worker, id: &str) -> Result<(), Error> {
    let (storage, cluster_id) = (&worker.archive.target.storage, worker.member.cluster_id);
    let open = |id: &str| Timeline::new(Arc::clone(storage), id);
    if owner.heir_timeline() == Some(id) {
        if let Some(former) = owner.timeline().map(open)
            && !former.is_distrusted()?
        {
            owner.refute_heir(former.head()?.as_ref());
        }
        owner.inherit();
    } else if owner.timeline() == Some(id) {
        // The owner is not lost, or the late restore of one of its members has named it again.
        owner.heir.take_if(|heir| {
            heir.is_presumed || heir.cluster_id == cluster_id && heir.timeline.is_none()
        });
        // Readers take an heir with a base for the owner, also if it died before its claim.
        if let Some(heir) = owner.heir_timeline().map(open)
            && !heir.bases()?.is_empty()
        {
            owner.inherit();
            // This takes the heir's first look, and so accepts no more than that would have.
            latecomers::outlive(&heir, owner, false, worker.archive.now())?;
        }
    } else if owner.is_presumed && owner.has_in_line(id) {
        owner.contested_by.get_or_insert_with(|| id.to_owned());
    }
    Ok(())
}

/// Records the parent of `timeline` and its claim to the archive, before it begins. Blocks.
pub(super) fn announce(
    worker: &Worker,
    timeline: &Timeline,
    beginning: &Beginning,
) -> Result<(), Error> {
    let (storage, member) = (&worker.archive.target.storage, &worker.member);
    let _turn = worker.owner_turn.lock();
    let recorded = Owner::read(&**storage)?;
    let others = match Catalog::read_all(storage) {
        // An unreadable timeline must not keep this cluster from being backed up.
        Err(_) if recorded.is_some() => Vec::new(),
        others => others?,
    };
    if recorded.is_none() && others.is_empty() {
        return Ok(());
    }
    let noted = source::note_clock(worker, timeline, &others);
    let mut owner = recorded.clone().map_or_else(|| owner_of(storage), Ok)?;
    let id = Some(timeline.id().to_owned());
    match beginning {
        Beginning::First => {
            let (cluster_id, origin) = (member.cluster_id, member.node.origin());
            if let Some(heir) = owner.heir.as_mut().filter(|it| it.is(cluster_id, origin)) {
                noted?;
                heir.timeline = id;
                // The quoinctl of 0.8.0 leaves no source in the directory.
                timeline.write_source(&Source {
                    parent: heir.parent.clone(),
                    is_complete: false,
                    is_presumed: false,
                })?;
            } else if let Some(made_from) = Provenance::of_state(&member.backend.read())
                && let Some(source) = source::nearest(storage, &made_from)?
            {
                // The id says since when the cluster serves, so a storage that takes no writes must
                // not delay it. A later look writes both records.
                let _ = noted.and_then(|()| Ok(timeline.write_source(&source)?));
            } else {
                noted?;
            }
        }
        Beginning::Sequel(parent) | Beginning::Fork(parent) => {
            noted?;
            let has_claim = owner.contested_by.is_none()
                && [owner.timeline(), owner.heir_timeline()].contains(&Some(&parent.timeline));
            if has_claim && matches!(beginning, Beginning::Fork(_)) {
                owner.contested_by = id;
            } else if has_claim {
                owner.heir = Some(Heir {
                    cluster_id: member.cluster_id,
                    first_revision: member.store.revision(),
                    timeline: id,
                    parent: parent.clone(),
                    is_presumed: true,
                    origin: None,
                });
            }
            timeline.write_parent(parent)?;
        }
    }
    if recorded.as_ref() != Some(&owner) {
        replace(&**storage, recorded.as_ref(), &owner)?;
    }
    if owner.heir_timeline() == Some(timeline.id())
        && let Err(error) = latecomers::list_early(timeline, &owner)
    {
        // A former owner's folder must not keep this cluster from being backed up.
        let error = worker.archive.count_failure(&error.into());
        tracing::warn!(
            error,
            "cannot record what the former owners have; it is retried"
        );
    }
    Ok(())
}

fn log(standing: Standing, timeline: &Timeline, other: &str) {
    let timeline = timeline.id();
    match standing {
        Standing::Unknown => {}
        Standing::Owner => tracing::info!(timeline, "this cluster owns the archive"),
        Standing::Shared if other.is_empty() => tracing::warn!(
            timeline,
            "a restore with --take-over has claimed this archive, so an unattended restore would \
             wait for an operator; if it is discarded, run `quoinctl archive take-over URL \
             --timeline={timeline}`"
        ),
        Standing::Shared => tracing::warn!(
            timeline,
            other,
            "another cluster writes to this archive, so an unattended restore would wait for an \
             operator; give that cluster its own --archive"
        ),
        Standing::Guest => tracing::error!(
            timeline,
            other,
            "this cluster does not own the archive, so an unattended restore would not bring it \
             back. If it is a copy, give it its own --archive. If it started empty by mistake, \
             stop it, move its data aside and restore the archive. If it has the right data, stop \
             the other cluster, and run `quoinctl archive take-over URL --timeline={timeline}`"
        ),
    }
}

#[cfg(test)]
mod tests {
    use quoin_store::mvcc::change_set::Position;

    use super::*;

    #[test]
    fn each_heir_lapses_after_its_own_looks() {
        let (mut memory, mut owner) = (Memory::default(), Owner::default());
        for cluster_id in [1, 2] {
            owner.heir = Some(Heir {
                cluster_id,
                first_revision: 1,
                timeline: Some("heir".into()),
                parent: Parent::up_to("owner", Position::default()),
                is_presumed: false,
                origin: None,
            });
            (0..HEIR_LOOKS_MAX).for_each(|_| memory.update(&mut owner, true));
            assert!(owner.heir.is_some());
        }
        memory.update(&mut owner, true);
        assert_eq!(owner.heir, None);
    }

    #[test]
    fn a_lost_record_gets_its_former_owners_back() {
        let (mut memory, mut owner) = (Memory::default(), Owner::default());
        owner.line = vec!["former".into(), "own".into()];
        memory.update(&mut owner, true);
        owner.line.remove(0);
        memory.update(&mut owner, false);
        assert_eq!(owner.line, ["former", "own"]);
    }
}
