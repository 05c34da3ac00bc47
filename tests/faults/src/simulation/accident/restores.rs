//! Restores the archive with the product's reader, and finds each result in the tree.
//!
//! - No restore of any timeline mixes histories.
//! - If a member is green by a check, the unattended restore had its cluster's data at that check.
//! - The unattended restore never gives a drill's data, and a short listing never makes it older.
//! - A restore to a time gives no later write, if an earlier stamp contradicts the wrong clock.
//! - Without other trouble, a minority's wrong clock dates no object.
//! - While production owns the archive, no time or revision gives a drill's write unasked.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use quoin_archive::{Head, Object};
use quoin_offline::archive::{Catalog, History, Past, Reader, Target, choose};
use quoin_store::mvcc::record;

use super::conditions::{exposes_slow_clock, has_jumped, true_time};
use super::estate::Estate;
use crate::simulation::histories::{Client, VolumeId, WriteId, id_of};
use crate::simulation::{archive::Checked, process};

/// The most milliseconds from a check's read to its stamp, unless the process is paused.
const CHECK_MS: u64 = 100;
/// The revisions, and the times, to which each timeline is restored.
const SAMPLES_COUNT: usize = 6;

/// A state, or the product's reason to give none.
pub(super) type Restored = Result<WriteId, String>;

type Listing = (Option<Head>, Vec<Object>);

#[derive(Default)]
pub(super) struct Restores {
    /// The last restore of each timeline.
    latest: BTreeMap<String, (Listing, Restored)>,
    /// Since when the unattended restore has not had a member's data.
    wrong_since: BTreeMap<VolumeId, u64>,
}

impl Estate {
    /// Whether an upload may have ended a wrong restore. The next upload can begin another, and a
    /// member that checks between the two is rightly green.
    pub(super) fn may_have_become_right(&self) -> bool {
        self.bucket.failing.take_has_stored() && !self.restores.wrong_since.is_empty()
    }

    /// The state that a managed member would found its cluster with.
    pub(super) fn unattended(&mut self, client: Client) -> Checked<Restored> {
        match History::find(self.bucket.access(client)) {
            Ok(Some(history)) => self.latest(&history.newest),
            Ok(None) => Ok(Ok(0)),
            Err(refusal) => Ok(Err(refusal.to_string())),
        }
    }

    pub(super) fn check_latest(&mut self) -> Checked {
        let catalogs = Catalog::read_all(&self.bucket.access(Client::Oracle))?;
        catalogs
            .iter()
            .try_for_each(|it| self.latest(it).map(drop))?;
        let restored = self.unattended(Client::Oracle)?;
        self.record
            .tell(|| format!("an unattended restore gives {restored:?}"));
        // In an empty directory any cluster is the first, and no object names an owner.
        if let Ok(state) = restored
            && !self.conditions.was_unmounted
        {
            let cluster = self.census.lock().tree.get(state).cluster;
            if self.census.lock().clusters[cluster].is_drill {
                return Err(
                    format!("the unattended restore gives write {state} of a drill").into(),
                );
            }
            if self.record.now() < self.bucket.listings.lock().short.1 {
                self.check_short_listing(state)?;
            }
        }
        let volumes = Vec::from_iter((0..self.worlds.len()).flat_map(|site| self.enabled(site)));
        self.restores
            .wrong_since
            .retain(|it, _| volumes.contains(it));
        volumes
            .into_iter()
            .try_for_each(|it| self.check_green(it, &restored))
    }

    /// Restores every timeline to some revisions and times.
    pub(super) fn check_past(&mut self) -> Checked {
        for catalog in Catalog::read_all(&self.bucket.access(Client::Oracle))? {
            if self.conditions.is_clock_outvoted
                && let Some(object) = catalog.objects().find(|it| has_jumped(it.time))
            {
                return Err(format!("an outvoted clock has dated {object:?}").into());
            }
            let stamped = Vec::from_iter(catalog.bases.iter().take(1).chain(&catalog.segments));
            for object in stamped.iter().step_by(stamped.len() / SAMPLES_COUNT + 1) {
                let _may_be_in_gap =
                    self.restore(&catalog, Target::Revision(object.to.revision))?;
                let time = true_time(object.time) + self.random.below(500);
                let target = Target::Time(process::EPOCH_MS + time.cast_signed());
                let Ok(state) = self.restore(&catalog, target)? else {
                    self.record.count("archive-time-refused");
                    continue;
                };
                self.record.count("archive-time-restored");
                let write = self.census.lock().tree.get(state);
                let mut earlier = stamped.iter().filter(|it| it.to.revision < write.revision);
                if write.time > time && earlier.any(|it| exposes_slow_clock(it.time)) {
                    let id = catalog.timeline.id();
                    return Err(format!(
                        "a restore of {id} to {time} ms gives the later {write:?}"
                    )
                    .into());
                }
            }
        }
        Ok(())
    }

    /// Asks for points of every timeline without naming it. Production has the state `own`.
    pub(super) fn check_descent(&mut self, own: WriteId) -> Checked {
        if self.conditions.was_unmounted {
            // The records of the parents may be lost.
            return Ok(());
        }
        let all = Catalog::read_all(&self.bucket.access(Client::Oracle))?;
        let ends = all.iter().filter_map(|it| it.objects().max());
        for target in ends.flat_map(|it| [Target::Time(it.time), Target::Revision(it.to.revision)])
        {
            let Ok(chosen) = choose(all.clone(), None, target) else {
                self.record.count("archive-past-refused");
                continue;
            };
            let Ok(state) = self.restore(&chosen, target)? else {
                continue;
            };
            let census = self.census.lock();
            let is_drill = census.clusters[census.tree.get(state).cluster].is_drill;
            if is_drill && !census.tree.has(own, state) {
                return Err(
                    format!("production's past at {target:?} is write {state} of a drill").into(),
                );
            }
        }
        Ok(())
    }

    /// A listing can hide only objects that the head does not cover yet.
    fn check_short_listing(&mut self, whole: WriteId) -> Checked {
        let head = History::find(self.bucket.access(Client::Oracle))?.and_then(|it| it.newest.head);
        let (Some(end), Ok(short)) = (
            head.and_then(|it| it.end),
            self.unattended(Client::Operator)?,
        ) else {
            return Ok(());
        };
        let tree = &self.census.lock().tree;
        match tree.has(short, tree.at(whole, end.revision)) {
            true => Ok(()),
            false => Err(format!("a short listing restores write {short}, and not {whole}").into()),
        }
    }

    fn check_green(&mut self, volume: VolumeId, restored: &Restored) -> Checked {
        let Some(health) = self.member(volume).running().map(|it| it.archive_health()) else {
            self.restores.wrong_since.remove(&volume);
            return Ok(());
        };
        let census = self.census.lock();
        let (tree, own) = (&census.tree, &census.volumes[&volume]);
        let archived = tree.at(own.state, health.revision);
        let is_ahead = |state| tree.has(state, own.state) && tree.get(state).cluster == own.cluster;
        let is_own = |&state: &WriteId| {
            tree.has(state, archived) && (tree.has(own.state, state) || is_ahead(state))
        };
        if restored.as_ref().is_ok_and(is_own) {
            self.restores.wrong_since.remove(&volume);
            return Ok(());
        }
        let since = *self
            .restores
            .wrong_since
            .entry(volume)
            .or_insert(self.record.now());
        let checked = true_time(health.checked_at);
        let during = checked.saturating_sub(CHECK_MS)..=checked;
        // No check can know of a rival that the listing hides.
        let is_misled = self
            .bucket
            .listings
            .lock()
            .hid_timeline_at
            .iter()
            .any(|at| during.contains(at));
        match health.is_green && since < *during.start() && !is_misled {
            true => Err(format!(
                "member {volume:?} is green at write {archived} by a check at {checked} ms; since \
                 {since} ms the unattended restore is wrong, and gives {restored:?}"
            )
            .into()),
            false => Ok(()),
        }
    }

    fn latest(&mut self, catalog: &Catalog) -> Checked<Restored> {
        let (id, listing) = (
            catalog.timeline.id(),
            (catalog.head.clone(), catalog.objects().copied().collect()),
        );
        if let Some((_, restored)) = self.restores.latest.get(id).filter(|it| it.0 == listing) {
            return Ok(restored.clone());
        }
        let restored = self.restore(catalog, Target::Latest)?;
        self.restores
            .latest
            .insert(id.to_owned(), (listing, restored.clone()));
        Ok(restored)
    }

    pub(super) fn reader(&self, catalog: &Catalog) -> Checked<Reader> {
        Ok(Reader::new(
            catalog.timeline.clone(),
            self.bucket.key.clone(),
            self.bucket.folder.path(),
        )?)
    }

    fn restore(&self, catalog: &Catalog, target: Target) -> Checked<Restored> {
        let (reader, mut writes) = (self.reader(catalog)?, Vec::new());
        let past = match Past::read(catalog, &reader, target, &mut |_| {}) {
            Ok(past) => past,
            Err(refusal) => return Ok(Err(refusal.to_string())),
        };
        past.for_each_record("", &mut |_| {}, &mut |at, encoded| {
            writes.extend(id_of(record::key_of(encoded)).map(|id| (at.main, id)));
            ControlFlow::Continue(())
        })?;
        self.record.count("archive-restore");
        let named = |problem| {
            format!(
                "the restore of {} to {target:?} {problem}",
                catalog.timeline.id()
            )
        };
        Ok(Ok(self
            .census
            .lock()
            .tree
            .state_of(writes)
            .map_err(named)?))
    }
}
