//! One history of one cluster in an archive: its folder, its head and its objects.

use std::{io, ops::RangeInclusive, sync::Arc};

use quoin_failpoint::{failpoint, planted};
use quoin_store::mvcc::change_set::Position;

use crate::object::{parse_time, sortable, time_text};
use crate::{Error, Head, Kind, Object, Storage, document};

/// The name of an empty marker object.
const DISTRUSTED: &str = "distrusted";

/// The most that one request of S3 deletes.
const DELETED_AT_ONCE: usize = 1000;

/// A timeline's folder. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Timeline {
    storage: Arc<dyn Storage>,
    id: Arc<str>,
}

impl Timeline {
    /// Touches no object.
    pub fn new(storage: Arc<dyn Storage>, id: &str) -> Self {
        Self {
            storage,
            id: id.into(),
        }
    }

    /// An id for a timeline that begins at `time`. Ids sort by that time.
    pub fn new_id(time: i64) -> String {
        format!("{}-{:08x}", time_text(time), rand::random::<u32>())
    }

    /// The timelines in `storage`, by id. Other folders are ignored.
    ///
    /// # Errors
    /// The storage failed.
    pub fn all(storage: &Arc<dyn Storage>) -> Result<Vec<Self>, Error> {
        let mut ids = storage
            .folders()
            .map_err(Error::storage("list", "the archive"))?;
        ids.retain(|id| is_id(id));
        ids.sort();
        Ok(ids
            .iter()
            .map(|id| Self::new(Arc::clone(storage), id))
            .collect())
    }

    /// Another timeline of the same archive.
    pub fn sibling(&self, id: &str) -> Self {
        Self::new(Arc::clone(&self.storage), id)
    }

    /// The name of the folder.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The time at which the timeline began, in milliseconds since 1970.
    pub fn began(&self) -> i64 {
        time_of_id(&self.id).unwrap_or_default()
    }

    /// The directory or bucket of the whole archive.
    pub fn storage(&self) -> &dyn Storage {
        &*self.storage
    }

    /// The name of `object` in the storage.
    pub fn name_of(&self, object: &Object) -> String {
        format!(
            "{}/{}/{}",
            self.id,
            object.kind.folder(),
            object.file_name()
        )
    }

    /// The name of the head in the storage.
    pub fn head_name(&self) -> String {
        format!("{}/timeline.json", self.id)
    }

    /// `None` if the head is missing or damaged. Read it before a listing, which then has every
    /// object up to its end.
    ///
    /// # Errors
    /// The storage failed, or the format is a later one.
    pub fn head(&self) -> Result<Option<Head>, Error> {
        let bytes = document::read_bytes(self.storage(), &self.head_name())?;
        let timeline = self.id().to_owned();
        Head::decode(&self.id, &bytes).map_err(|format| Error::Format { timeline, format })
    }

    /// Replaces the head.
    ///
    /// # Errors
    /// The storage failed; the head is the old or the new one.
    pub fn write_head(&self, head: &Head) -> Result<(), Error> {
        let name = self.head_name();
        failpoint!("archive-before-head", |text| Err(Error::storage(
            "write", &name
        )(
            io::Error::other(text)
        )));
        document::write_json(self.storage(), &name, &head.encode(&self.id))
    }

    /// Records that a member which wrote to this timeline was found corrupt, unless that is known.
    ///
    /// # Errors
    /// The storage failed.
    pub fn distrust(&self) -> Result<(), Error> {
        if self.is_distrusted()? {
            return Ok(());
        }
        let name = format!("{}/{DISTRUSTED}", self.id);
        let written = self
            .storage
            .create(&name)
            .and_then(|upload| upload.finish());
        written.map_err(Error::storage("write", &name))
    }

    /// Whether a leader has called [`Self::distrust`].
    ///
    /// # Errors
    /// The storage failed.
    pub fn is_distrusted(&self) -> Result<bool, Error> {
        self.exists(&format!("{}/{DISTRUSTED}", self.id))
    }

    /// Whether `object` is still there.
    ///
    /// # Errors
    /// The storage failed.
    pub fn has(&self, object: &Object) -> Result<bool, Error> {
        self.exists(&self.name_of(object))
    }

    /// All bases, oldest first.
    ///
    /// # Errors
    /// The storage failed.
    pub fn bases(&self) -> Result<Vec<Object>, Error> {
        self.list(Kind::Base, Position::default()..=Position::MAX, &|_| true)
    }

    /// The segments that have changes after `from` and up to `to`, oldest first.
    ///
    /// # Errors
    /// The storage failed.
    pub fn segments(&self, from: Position, to: Position) -> Result<Vec<Object>, Error> {
        let overlaps = |segment: &Object| segment.to > from && segment.from < to;
        self.list(Kind::Segment, from..=Position::MAX, &overlaps)
    }

    /// The objects that no restore from the base `kept` on needs, bases first.
    ///
    /// # Errors
    /// The storage failed.
    pub fn before(&self, kept: &Object) -> Result<Vec<Object>, Error> {
        let ends = Position::default()..=kept.to;
        let is_older =
            |base: &Object| base.rank() < kept.rank() || planted!("archive-expires-kept-base");
        let mut objects = self.list(Kind::Base, ends.clone(), &is_older)?;
        objects.extend(self.list(Kind::Segment, ends, &|_| true)?);
        Ok(objects)
    }

    /// Deletes the result of [`Self::before`]. After an interruption no base has lost its segments.
    ///
    /// # Errors
    /// The storage failed.
    pub fn expire(&self, objects: &[Object]) -> Result<(), Error> {
        debug_assert!(objects.is_sorted_by_key(|it| it.kind));
        let (bases, segments) =
            objects.split_at(objects.partition_point(|it| it.kind == Kind::Base));
        self.delete(bases)?;
        failpoint!("archive-expiry-before-segments");
        self.delete(segments)
    }

    /// The `listed` timelines and the `named` ones, by id.
    pub(crate) fn all_with<'a>(
        storage: &Arc<dyn Storage>,
        mut listed: Vec<Self>,
        named: impl Iterator<Item = &'a str>,
    ) -> Vec<Self> {
        listed.extend(named.map(|id| Self::new(Arc::clone(storage), id)));
        listed.sort_by(|one, other| one.id().cmp(other.id()));
        listed.dedup_by(|one, other| one.id() == other.id());
        listed
    }

    /// Fails if `listed` lacks this timeline, because it may then hide a rival as well.
    pub(crate) fn check_listed(&self, listed: &[Self]) -> Result<(), Error> {
        if listed.iter().any(|it| it.id() == self.id()) {
            return Ok(());
        }
        let short = io::Error::other(format!("the listing lacks timeline {}", self.id()));
        Err(Error::storage("list", "the archive")(short))
    }

    /// The other timelines of the archive: the listed ones, and the `known` ones.
    pub(crate) fn others<'a>(
        &self,
        known: impl Iterator<Item = &'a String>,
    ) -> Result<Vec<Self>, Error> {
        let listed = Self::all(&self.storage)?;
        self.check_listed(&listed)?;
        let known = known.map(String::as_str).filter(|id| is_id(id));
        let mut all = Self::all_with(&self.storage, listed, known);
        all.retain(|it| it.id() != self.id());
        Ok(all)
    }

    pub(crate) fn exists(&self, name: &str) -> Result<bool, Error> {
        self.storage
            .exists(name)
            .map_err(Error::storage("look for", name))
    }

    fn delete(&self, objects: &[Object]) -> Result<(), Error> {
        objects.chunks(DELETED_AT_ONCE).try_for_each(|some| {
            let names: Vec<_> = some.iter().map(|object| self.name_of(object)).collect();
            let deleted = self.storage.delete(&names);
            deleted.map_err(Error::storage("delete expired objects of", &self.id))
        })
    }

    fn list(
        &self,
        kind: Kind,
        ends: RangeInclusive<Position>,
        is_wanted: &dyn Fn(&Object) -> bool,
    ) -> Result<Vec<Object>, Error> {
        let folder = format!("{}/{}", self.id, kind.folder());
        // A name goes on with '_' after its position, which sorts before '~'.
        let (after, before) = (sortable(*ends.start()), sortable(*ends.end()) + "~");
        let mut objects = Vec::new();
        let listed = self
            .storage
            .list(&folder, (&after, &before), &mut |name, bytes| {
                let object = Object::parse(kind, name, bytes);
                objects.extend(object.filter(|it| ends.contains(&it.to) && is_wanted(it)));
            });
        listed.map_err(Error::storage("list", &folder))?;
        objects.sort_unstable();
        Ok(objects)
    }
}

pub(crate) fn is_id(text: &str) -> bool {
    time_of_id(text).is_some()
}

fn time_of_id(id: &str) -> Option<i64> {
    let (text, random) = id.split_once('-')?;
    u32::from_str_radix(random, 16).ok()?;
    parse_time(text).filter(|time| time_text(*time) == text)
}
