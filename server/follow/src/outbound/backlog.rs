//! Reads the revisions that etcd lacks. The history hold keeps them through compactions.

use std::ops::ControlFlow;

use quoin_base::blocking;
use quoin_store::mvcc::change_set::{Change, Effect, Position};
use quoin_store::mvcc::{Feed, Store, record::Record};
use xxhash_rust::xxh3::Xxh3;

use crate::error::{Error, Result};
use crate::source::MESSAGE_BYTES_MAX;

/// What one read returns, unless a single revision has more.
pub(super) const READ_BYTES: usize = 1 << 20;

/// The changes of one revision.
#[derive(Debug)]
pub(super) struct Revision {
    pub(super) number: i64,
    /// At least one.
    pub(super) records: Vec<Record>,
    /// Of the encoded records, which is about what they take in a request.
    pub(super) bytes: usize,
}

impl Revision {
    /// Groups the records among `changes`.
    pub(super) fn all_of(changes: Vec<Change>) -> Result<Vec<Self>> {
        let mut revisions: Vec<Self> = Vec::new();
        for Change { position, effect } in changes {
            let Some(Effect::Record(encoded)) = effect else {
                continue;
            };
            let (number, bytes) = (position.revision, encoded.len());
            let record = Record::decode(encoded)?;
            match revisions.last_mut().filter(|last| last.number == number) {
                Some(last) => {
                    last.records.push(record);
                    last.bytes += bytes;
                }
                None => revisions.push(Self {
                    number,
                    records: vec![record],
                    bytes,
                }),
            }
        }
        Ok(revisions)
    }

    /// Whether both make the same puts and deletions, at whatever revision.
    pub(super) fn has_effect_of(&self, other: &Self) -> bool {
        let effect = |it: &Record| (it.key(), it.value(), it.lease(), it.is_tombstone());
        (self.records.iter().map(effect)).eq(other.records.iter().map(effect))
    }

    /// Covers every field but the mod revision. It is stored (docs/formats/move.md).
    pub(super) fn digest(&self) -> u64 {
        let mut hasher = Xxh3::new();
        for record in &self.records {
            for field in [record.key(), record.value()] {
                hasher.update(&(field.len() as u64).to_be_bytes());
                hasher.update(&field);
            }
            for number in [record.create_revision(), record.version(), record.lease()] {
                hasher.update(&number.to_be_bytes());
            }
        }
        hasher.digest()
    }

    pub(super) fn only_deletes(&self) -> bool {
        self.records.iter().all(Record::is_tombstone)
    }

    /// The leases to which it attaches keys, with repetitions.
    pub(super) fn leases(&self) -> impl Iterator<Item = i64> {
        self.records.iter().map(Record::lease).filter(|id| *id != 0)
    }
}

/// The first revisions of `after + 1..=through`, up to about [`READ_BYTES`].
pub(super) async fn read(store: &Store, after: i64, through: i64) -> Result<Vec<Revision>> {
    if after >= through {
        return Ok(Vec::new());
    }
    let view = store.read();
    if after < view.rollback_floor()? {
        return Err(Error::Compacted(after));
    }
    let read = move || {
        let (mut changes, mut bytes, mut last) = (Vec::new(), 0, after);
        let start = Position::of_revision(after);
        Feed::pinned(None, &view, start)?.read(start, &mut |change| {
            let revision = change.position.revision;
            let is_enough = revision > last && (bytes > READ_BYTES || revision > through);
            match &change.effect {
                Some(Effect::Record(encoded)) if !is_enough && bytes <= MESSAGE_BYTES_MAX => {
                    (last, bytes) = (revision, bytes + encoded.len());
                    changes.push(change.clone());
                    ControlFlow::Continue(())
                }
                _ => ControlFlow::Break(()),
            }
        })?;
        match bytes > MESSAGE_BYTES_MAX {
            true => Err(Error::TooLarge(last)),
            false => Revision::all_of(changes),
        }
    };
    blocking::spawn(read).await?
}
