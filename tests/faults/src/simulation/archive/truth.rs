//! The cluster's state after every entry, read from the first store that applies it.
//!
//! A store shows no state between the commands of one entry. At a position there, the rows that the
//! entry changes may have any value, and the compact revision lies between the entry's two.

use std::{collections::BTreeMap, error::Error, ops::ControlFlow, sync::Arc};

use bytes::Bytes;
use prost::Message;
use quoin_server::base::revision::Revision;
use quoin_state::{
    cluster::{ArchiveCommand, ArchiveMark, ArchiveStep},
    proposal::frame::FrameReader,
};
use quoin_store::{
    backend::{AUTH_ENFORCED_ROW, Table},
    etcd_file::{EtcdFile, Image},
    mvcc::{Store, change_set::Position, record},
};

use crate::simulation::CLUSTER_ID;

/// The error is a violation.
pub(crate) type Checked<T = ()> = Result<T, Box<dyn Error>>;

#[derive(Debug)]
pub(super) struct Truth {
    /// By log index; the first is the empty store.
    pub(super) entries: Vec<Entry>,
    /// Every record that was ever written, in order.
    records: Vec<(Revision, Bytes)>,
    /// A member has released the history hold since the last gap began.
    is_released: bool,
}

#[derive(Debug)]
pub(super) struct Entry {
    /// Shared with the previous entry if it is equal.
    pub(super) image: Arc<Image>,
    pub(super) mark: ArchiveMark,
    commands_count: usize,
    /// When it was first applied, in simulated milliseconds.
    time: i64,
}

/// The archive's field of a command, which `Envelope` keeps private.
#[derive(Message)]
struct Command {
    #[prost(message, optional, tag = "105")]
    archive: Option<ArchiveCommand>,
}

impl Truth {
    pub(super) fn new() -> Self {
        let image = Arc::new(Image {
            revision: 1,
            compact_revision: None,
            rows: BTreeMap::new(),
        });
        let empty = Entry {
            image,
            mark: ArchiveMark::default(),
            commands_count: 0,
            time: 0,
        };
        Self {
            entries: vec![empty],
            records: Vec::new(),
            is_released: false,
        }
    }

    /// Adds the entry that `store` has just applied, and checks its change of the mark.
    pub(super) fn push(&mut self, content: &[u8], store: &Store, time: i64) -> Checked {
        let (view, before) = (store.read(), &self.entries[self.entries.len() - 1]);
        let mut image = Image {
            revision: view.revision(),
            compact_revision: view.stored_compact_revision()?,
            rows: BTreeMap::new(),
        };
        for table in [
            Table::Lease,
            Table::Auth,
            Table::AuthUsers,
            Table::AuthRoles,
        ] {
            let rows = view.backend().rows(table).into_iter();
            image
                .rows
                .extend(rows.map(|(key, value)| ((table, key), value)));
        }
        normalize(&mut image);
        if image.revision > before.image.revision {
            view.backend().scan(
                before.image.revision + 1..=image.revision,
                &mut |at, encoded| {
                    self.records.push((at, encoded.clone()));
                    ControlFlow::Continue(())
                },
            )?;
        }
        let frame = FrameReader::open(Bytes::copy_from_slice(content));
        let commands = Vec::from_iter(frame.into_iter().flatten().flatten());
        for command in commands.iter().filter(|command| command.request.is_none()) {
            let archive = Command::decode(&command.encode_to_vec()[..])?.archive;
            self.is_released |= archive.and_then(|it| it.step) == Some(ArchiveStep::Release(()));
        }
        let mark = ArchiveMark::read(view.backend(), CLUSTER_ID);
        if mark.gaps_count > before.mark.gaps_count && !std::mem::take(&mut self.is_released) {
            return Err("a gap begins, and no member has released the history hold".into());
        }
        // Removed records stay readable until a checkpoint, so they seldom cause a gap.
        let removed = store.finished_compact_revision();
        if mark.archived.is_some_and(|at| at.revision < removed)
            && !mark.is_in_gap
            && !self.is_released
        {
            return Err(format!("compaction has removed held history, up to {removed}").into());
        }
        // A quarantine, the only reason for this, is a violation of its own.
        if !before.mark.timeline.is_empty() && mark.timeline != before.mark.timeline {
            return Err("a second timeline begins".into());
        }
        let image = if image == *before.image {
            Arc::clone(&before.image)
        } else {
            Arc::new(image)
        };
        self.entries.push(Entry {
            image,
            mark,
            commands_count: commands.len(),
            time,
        });
        Ok(())
    }

    pub(super) fn last(&self) -> &Entry {
        &self.entries[self.entries.len() - 1]
    }

    /// The entry that contains `position`, after the one before it.
    pub(super) fn around(&self, position: Position) -> Checked<[&Entry; 2]> {
        let index = match position.index {
            0 => self
                .entries
                .partition_point(|it| it.image.revision < position.revision),
            index => usize::try_from(index)?,
        };
        let entry = self
            .entries
            .get(index)
            .ok_or_else(|| format!("{position:?} was not applied"))?;
        Ok([&self.entries[index.saturating_sub(1)], entry])
    }

    /// The records of the revisions after `from` and up to `to`.
    pub(super) fn records(&self, from: i64, to: i64) -> &[(Revision, Bytes)] {
        let end_of = |main| self.records.partition_point(|(at, _)| at.main <= main);
        &self.records[end_of(from)..end_of(to)]
    }

    /// The puts that are alive at `revision`, by key.
    fn alive(&self, revision: i64) -> BTreeMap<&[u8], &(Revision, Bytes)> {
        let mut alive = BTreeMap::new();
        alive.extend(
            self.records(0, revision)
                .iter()
                .map(|it| (record::key_of(&it.1), it)),
        );
        alive.retain(|_, (_, encoded)| !record::is_tombstone(encoded));
        alive
    }

    /// A restore to `time` must not bring changes from after it.
    pub(super) fn check_time(&self, position: Position, time: i64) -> Checked {
        match self.around(position)?[1].time {
            applied if applied <= time => Ok(()),
            applied => Err(format!("{position:?} is dated {time} ms, before {applied} ms").into()),
        }
    }

    /// Compares the rows and the compact revision of `found` with those at `position`.
    pub(super) fn check_rows(&self, position: Position, found: &Image) -> Checked {
        let [before, after] = self.around(position)?;
        let is_entry_end = position.revision == after.image.revision
            && (position.index > 0 || after.commands_count == 1);
        let (old, new) = (
            if is_entry_end {
                &after.image
            } else {
                &before.image
            },
            &after.image,
        );
        let is_wrong = |key: &&(Table, Bytes)| {
            let value = new.rows.get(key);
            found.rows.get(key) != value && old.rows.get(key) == value
        };
        if found.rows != new.rows
            && let Some(key) = found.rows.keys().chain(new.rows.keys()).find(is_wrong)
        {
            let [found, new] = [found, &**new].map(|image| image.rows.get(key));
            return Err(format!("row {key:?} is {found:?}, not {new:?}, at {position:?}").into());
        }
        match (
            old.compact_revision..=new.compact_revision,
            found.compact_revision,
        ) {
            (range, found) if range.contains(&found) => Ok(()),
            (range, found) => {
                Err(format!("compacted at {found:?}, not {range:?}, at {position:?}").into())
            }
        }
    }

    /// Checks that `file` has exactly the records up to `revision` that its compaction keeps, and
    /// the lease of every key. Returns the rest of its content.
    pub(super) fn check_file(&self, revision: i64, file: &EtcdFile) -> Checked<Image> {
        let (image, mut found) = (Image::read(file)?, Vec::new());
        let _ = file.for_each_record(&mut |at, encoded| {
            found.push((at, encoded.clone()));
            ControlFlow::Continue(())
        })?;
        let compacted = image.compact_revision.unwrap_or(0);
        let mut kept = Vec::from_iter(self.alive(compacted).into_values());
        let later = self.records(compacted - 1, revision).iter();
        kept.extend(
            later.filter(|(at, encoded)| at.main > compacted || record::is_tombstone(encoded)),
        );
        kept.sort();
        if image.revision != revision || !found.iter().eq(kept) {
            return Err(format!("the records are not those of revision {revision}").into());
        }
        for (at, encoded) in self.alive(revision).into_values() {
            let lease = record::Record::decode(encoded.clone())?.lease();
            let row = (Table::Lease, Bytes::copy_from_slice(&lease.to_be_bytes()));
            if lease != 0 && !image.rows.contains_key(&row) {
                return Err(format!("lease {lease} of the put at {at:?} is missing").into());
            }
        }
        Ok(image)
    }
}

/// Removes the row that says that authentication is not enforced, as a snapshot file does.
pub(super) fn normalize(image: &mut Image) {
    let key = (Table::Auth, Bytes::from_static(AUTH_ENFORCED_ROW));
    if image.rows.get(&key).is_some_and(|value| value[..] == [0]) {
        image.rows.remove(&key);
    }
}
