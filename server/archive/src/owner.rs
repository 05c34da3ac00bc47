//! `owner.json`: the timeline that an unattended restore takes.
//!
//! A restored cluster and a drill's copy of it write the same objects. Only the operator, or a sign
//! of life of the former owner, tells them apart. So ownership passes by the operator's command, or
//! on the presumption that the owner is lost, which a live owner then contests.
//!
//! No storage needs conditional writes: the object changes only at such events, the operator's
//! command reads it back, and every leader reads it at intervals, so a lost update raises an alert.

use std::{collections::BTreeSet, sync::Arc};

use quoin_store::mvcc::change_set::Position;
use serde::{Deserialize, Serialize};

use crate::timeline::is_id;
use crate::{Error, Head, Listing, RestorePoint, Storage, Timeline, Waivers, document};

pub(crate) const NAME: &str = "owner.json";
/// A field of the owner would be simpler, but 0.8.0 takes an unknown field for damage.
pub(crate) const CLAIMANT_NAME: &str = "claimant.json";

/// Older timelines count as copies, and need `--timeline`.
const LINE_MAX: usize = 1000;

/// The content of `owner.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The timelines that have owned the archive, the present owner last; empty if none does.
    pub line: Vec<String>,
    /// The owner took over without an operator, presuming that its predecessor was lost.
    pub is_presumed: bool,
    /// The next owner, as soon as it has a base.
    pub heir: Option<Heir>,
    /// A timeline with an equal claim. Until an operator decides, the archive has no owner.
    pub contested_by: Option<String>,
    /// The line before an operator went back to a former owner, in case that was a mistake.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undone_line: Vec<String>,
    /// Former owners that may have been copies. Only 0.8.0 added to it, for lack of their parents.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub disputed: BTreeSet<String>,
}

/// A cluster that is to own the archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heir {
    /// Identifies the heir until it has a timeline.
    pub cluster_id: u64,
    /// The revision at which that cluster starts.
    pub first_revision: i64,
    /// `None` until the cluster begins it.
    pub timeline: Option<String>,
    /// The state that the cluster was made from.
    pub parent: Parent,
    /// Becomes [`Owner::is_presumed`].
    pub is_presumed: bool,
    /// The fingerprint of the restored data; `None` if the cluster id is random.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<u64>,
}

impl Heir {
    /// Records that the restore of `member_id` has named this heir.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write_claimant(&self, storage: &dyn Storage, member_id: u64) -> Result<(), Error> {
        document::write(storage, CLAIMANT_NAME, &(member_id, self.origin))
    }

    /// The member id and the origin of the last call of [`Self::write_claimant`].
    ///
    /// # Errors
    /// The storage failed.
    pub fn claimant(storage: &dyn Storage) -> Result<Option<(u64, Option<u64>)>, Error> {
        document::read(storage, CLAIMANT_NAME)
    }

    /// Whether [`Self::write_claimant`] was last called for `member_id` and this heir's data.
    ///
    /// # Errors
    /// The storage failed.
    pub fn has_claimant(&self, storage: &dyn Storage, member_id: u64) -> Result<bool, Error> {
        Ok(Self::claimant(storage)? == Some((member_id, self.origin)))
    }

    /// Whether it was last called for this heir's data, but not for `member_id`.
    ///
    /// # Errors
    /// The storage failed.
    pub fn has_other_claimant(&self, storage: &dyn Storage, member_id: u64) -> Result<bool, Error> {
        let claimant = Self::claimant(storage)?;
        Ok(claimant.is_some_and(|(id, origin)| id != member_id && origin == self.origin))
    }

    /// Whether a new cluster is this heir. A drill with the same token has its id too, and so has a
    /// member whose restored volume is not mounted.
    pub fn is(&self, cluster_id: u64, origin: u64) -> bool {
        self.cluster_id == cluster_id && self.origin.is_none_or(|it| it == origin)
    }
}

/// The timeline from which another one was restored or has forked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parent {
    /// Its id.
    pub timeline: String,
    /// The two have the same history up to this revision.
    pub revision: i64,
    /// The last shared change of users or leases in that revision, if a later one may differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
}

impl Parent {
    /// A parent that is shared up to exactly `position`.
    pub fn up_to(timeline: &str, position: Position) -> Self {
        Self {
            timeline: timeline.to_owned(),
            revision: position.revision,
            index: Some(position.index),
        }
    }

    /// The last position that the two share.
    pub fn position(&self) -> Position {
        Position {
            revision: self.revision,
            index: self.index.unwrap_or(u64::MAX),
        }
    }
}

impl Owner {
    /// The last former owners in which the owner looks for late objects.
    pub const FORMERS_MAX: usize = 4;

    /// `None` if the object is missing or damaged, as in an archive of a release before 0.8.0.
    ///
    /// # Errors
    /// The storage failed.
    pub fn read(storage: &dyn Storage) -> Result<Option<Self>, Error> {
        let owner: Option<Self> = document::read(storage, NAME)?;
        // The ids become paths.
        Ok(owner.filter(|owner| {
            let parent = owner.heir.as_ref().map(|heir| &heir.parent.timeline);
            let mut others = owner.undone_line.iter().chain(parent);
            owner.named_timelines().all(is_id) && others.all(|it| is_id(it))
        }))
    }

    /// Replaces the object.
    ///
    /// # Errors
    /// The storage failed; the object is the old or the new one.
    pub fn write(&self, storage: &dyn Storage) -> Result<(), Error> {
        document::write(storage, NAME, self)
    }

    /// Makes `timeline` the owner, on an operator's command.
    ///
    /// # Errors
    /// The storage failed.
    pub fn hand_to(mut self, timeline: &Timeline) -> Result<(), Error> {
        self.end_contest(timeline.id());
        self.extend_line(timeline.id());
        self.add_ancestors(timeline);
        timeline.outlive_others()?;
        // The source may be in cold storage.
        if let Ok(Some(source)) = timeline.source() {
            // This outlasts a loss of `owner.json`, after which every owner is a presumed one.
            let (time, ends) = (timeline.began(), timeline.outlived()?);
            let (parent, listing) = (source.parent, Some(Listing { time, ends }));
            RestorePoint { parent, listing }.write(timeline.storage())?;
        }
        Waivers::accept_all(timeline, &self)?;
        let decided = Self {
            line: self.line,
            undone_line: self.undone_line,
            disputed: self.disputed,
            ..Self::default()
        };
        decided.write(timeline.storage())
    }

    /// Puts the last ancestors of the owner `own` into the line, so that it looks for late
    /// objects in them. They may never have owned the archive, or the line may have been lost.
    pub fn add_ancestors(&mut self, own: &Timeline) {
        assert_eq!(self.timeline(), Some(own.id()));
        let mut place = self.line.len() - 1;
        for ancestor in own.ancestors().take(Self::FORMERS_MAX) {
            match self.line.iter().position(|it| it == ancestor.id()) {
                Some(found) => place = found,
                None => self.line.insert(place, ancestor.id().to_owned()),
            }
        }
    }

    /// The present owner `own`, and then the last former ones, newest first.
    pub fn recent_line(&self, own: &Timeline) -> Vec<Timeline> {
        assert_eq!(self.timeline(), Some(own.id()));
        let ids = self.line.iter().rev().take(1 + Self::FORMERS_MAX);
        ids.map(|id| own.sibling(id)).collect()
    }

    /// The timelines beside `own` that the line lacks: copies, and owners that an operator has
    /// undone or that a lost record has named.
    ///
    /// # Errors
    /// The storage failed.
    pub fn others_outside_line(&self, own: &Timeline) -> Result<Vec<Timeline>, Error> {
        let mut others = own.others(self.undone_line.iter())?;
        others.retain(|it| !self.has_in_line(it.id()));
        Ok(others)
    }

    /// Makes the heir the owner, if it has begun its timeline.
    pub fn inherit(&mut self) {
        if let Some(heir) = self.heir.take_if(|heir| heir.timeline.is_some()) {
            let (id, parent) = (heir.timeline.unwrap_or_default(), heir.parent.timeline);
            // Owners after an uncontested parent may have been production, so they stay.
            let has_won = self.contested_by.as_ref() == Some(&parent);
            if !heir.is_presumed {
                self.end_contest(&id);
            }
            if has_won || !self.line.contains(&parent) {
                self.extend_line(&parent);
            }
            self.extend_line(&id);
            self.is_presumed = heir.is_presumed;
        }
    }

    /// An operator who chooses a third timeline has not said which contestant was production, so
    /// both become former owners.
    fn end_contest(&mut self, chosen: &str) {
        if let Some(rival) = self.contested_by.take()
            && self.timeline() != Some(chosen)
            && !self.line.contains(&rival)
        {
            self.line.push(rival);
        }
    }

    /// Drops an heir that presumed the owner lost, if the owner's `head` has later writes.
    pub fn refute_heir(&mut self, head: Option<&Head>) {
        let end = head.and_then(|head| head.end).unwrap_or_default();
        self.heir
            .take_if(|heir| heir.is_presumed && heir.parent.position() < end);
    }

    /// Whether the timeline `id` holds the past of another cluster than the one that writes it.
    pub fn is_past_of_another(&self, id: &str) -> bool {
        let is_sole_owner = self.timeline() == Some(id) && self.contested_by.is_none();
        !is_sole_owner && self.line.iter().chain(&self.disputed).any(|it| it == id)
    }

    /// Whether the timeline `id` is the owner or a former one.
    pub fn has_in_line(&self, id: &str) -> bool {
        self.line.iter().any(|it| it == id)
    }

    /// Whether the timeline `id` is in the line, or in the one that an operator has undone.
    pub fn has_listed(&self, id: &str) -> bool {
        self.line.iter().chain(&self.undone_line).any(|it| it == id)
    }

    /// The last timeline of the line, contested or not.
    pub fn timeline(&self) -> Option<&str> {
        self.line.last().map(String::as_str)
    }

    /// The heir's timeline.
    pub fn heir_timeline(&self) -> Option<&str> {
        self.heir.as_ref()?.timeline.as_deref()
    }

    /// The listed timelines and those that this object names, which a short listing cannot hide.
    ///
    /// # Errors
    /// The storage failed, or its listing lacks an owner that is there.
    pub fn all_timelines(&self, storage: &Arc<dyn Storage>) -> Result<Vec<Timeline>, Error> {
        let owner = self.timeline();
        let owner = owner.map(|id| Timeline::new(Arc::clone(storage), id));
        // Before the listing, because an operator may be copying the folder back.
        let present = owner.filter(|it| it.exists(&it.head_name()).unwrap_or(true));
        let listed = Timeline::all(storage)?;
        present.map_or(Ok(()), |it| it.check_listed(&listed))?;
        Ok(Timeline::all_with(storage, listed, self.named_timelines()))
    }

    fn named_timelines(&self) -> impl Iterator<Item = &str> {
        let named = self.line.iter().chain(&self.contested_by);
        named.map(String::as_str).chain(self.heir_timeline())
    }

    /// If a former owner returns, those that came after it were copies.
    fn extend_line(&mut self, id: &str) {
        let place_in = |line: &[String]| line.iter().position(|it| it == id);
        if place_in(&self.line).is_none() && place_in(&self.undone_line).is_some() {
            std::mem::swap(&mut self.line, &mut self.undone_line);
        }
        if let Some(place) = place_in(&self.line) {
            if place + 1 < self.line.len() && !self.undone_line.starts_with(&self.line) {
                self.undone_line.clone_from(&self.line);
            }
            self.line.truncate(place);
        }
        self.line.push(id.to_owned());
        self.line.drain(..self.line.len().saturating_sub(LINE_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_heirs_line_leads_through_its_parent() {
        for (parent, rival, line) in [
            ("b", None, "abh"),
            ("a", None, "abh"),
            ("x", None, "abxh"),
            ("a", Some("a"), "ah"),
            ("b", Some("a"), "abh"),
            ("x", Some("a"), "abxh"),
            ("b", Some("f"), "abfh"),
            ("f", Some("f"), "abfh"),
        ] {
            let mut owner = Owner {
                line: vec!["a".into(), "b".into()],
                heir: Some(Heir {
                    cluster_id: 1,
                    first_revision: 1,
                    timeline: Some("h".into()),
                    parent: Parent::up_to(parent, Position::default()),
                    is_presumed: false,
                    origin: None,
                }),
                contested_by: rival.map(str::to_owned),
                ..Owner::default()
            };
            owner.inherit();
            assert_eq!(owner.line.concat(), line);
            assert_eq!(owner.contested_by, None);
        }
    }

    #[test]
    fn naming_the_right_owner_after_wrong_ones_restores_its_line() {
        for (named, line) in [
            ("abcac", "abc"),
            ("abcbac", "abc"),
            ("abcaxc", "abc"),
            ("axa", "a"),
        ] {
            let mut owner = Owner::default();
            named
                .chars()
                .for_each(|id| owner.extend_line(&id.to_string()));
            assert_eq!(owner.line.concat(), line, "{named}");
        }
    }
}
