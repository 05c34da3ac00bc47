//! A store that a test changes and archives step by step, and the readers of that archive.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use prost::Message;
use quoin_archive::{Head, Kind, Object, ReadBack, Stamp, Timeline, Writer, storage::Memory};
use quoin_proto::quoinpb::LeaseRecord;
use quoin_store::backend::{Backend, Config, EngineKind, Identity, Table, Unlogged};
use quoin_store::etcd_file::Export;
use quoin_store::mvcc::change_set::{DATA_TABLES, Position};
use quoin_store::mvcc::{CompactionProgress, Feed, Previous, Store, WriteTransaction};
use tempfile::TempDir;

use crate::archive::{ArchiveError, Catalog, Fault, Past, Reader, Target, Verified, probe, verify};
use crate::{Changes, EtcdFile, Import, KeyFile};

pub(super) type Rows = BTreeMap<(Table, Bytes), Bytes>;

pub(super) struct Source {
    pub(super) store: Store,
    pub(super) storage: Memory,
    pub(super) timeline: Timeline,
    pub(super) key: Option<KeyFile>,
    pub(super) segment_bytes: usize,
    /// The end of the last object.
    pub(super) end: Position,
    pub(super) head: Head,
    /// Entry `n` has the time `10 * n`.
    pub(super) stamps: Vec<Stamp>,
    directory: TempDir,
}

/// A snapshot file of the archive, imported.
pub(super) struct Restored {
    pub(super) store: Store,
    pub(super) rows_revision: Option<i64>,
    pub(super) bypassed: Vec<Fault>,
    _directory: TempDir,
}

impl Source {
    pub(super) fn new(is_sealed: bool, journal_bytes: usize) -> Self {
        let (directory, storage) = (TempDir::new().unwrap(), Memory::default());
        let store = Store::open(backend(&directory)).unwrap();
        store.start_journal(journal_bytes);
        let mut source = Self {
            store,
            timeline: Timeline::new(Arc::new(storage.clone()), &Timeline::new_id(0)),
            storage,
            key: is_sealed.then(KeyFile::ephemeral),
            segment_bytes: usize::MAX,
            end: Position::default(),
            head: Head::default(),
            stamps: Vec::new(),
            directory,
        };
        source.entry(|tx| tx.hold_history(Some(1)));
        source
    }

    /// Applies an entry with one request.
    pub(super) fn entry(&mut self, write: impl FnOnce(&mut WriteTransaction)) {
        let index = self.stamps.len() as u64 + 1;
        let mut tx = self.store.write();
        write(&mut tx);
        tx.end();
        tx.commit((index, 1));
        while let CompactionProgress::Working { .. } = self.store.compaction_step(100) {}
        let feed = Feed::open(&self.store, &self.store.read(), self.end);
        let position = feed.unwrap().end();
        self.stamps.push(Stamp {
            position,
            time: 10 * index.cast_signed(),
        });
    }

    /// Makes revisions until the store has `revision`.
    pub(super) fn put_until(&mut self, revision: i64) {
        while self.store.revision() < revision {
            self.entry(|tx| put(tx, "key", b"value", 0));
        }
    }

    /// Uploads a base of the present, which closes a gap unless segments reach it.
    pub(super) fn base(&mut self) -> Object {
        let Stamp { position: to, time } = *self.stamps.last().unwrap();
        let base = Object {
            to,
            from: self.end,
            time,
            epoch: None,
            kind: Kind::Base,
            bytes: 0,
        };
        let export = Export::new(self.store.read(), Vec::new());
        let base = self
            .writer()
            .base(base, &export, &export.measure().unwrap())
            .unwrap();
        self.head.start = self.head.start.or(Some(to));
        self.reach(to);
        base
    }

    /// Uploads the changes after `from`, and returns the last segment.
    pub(super) fn segments(&mut self, mut from: Position) -> Option<Object> {
        let (feed, mut last) = (
            Feed::open(&self.store, &self.store.read(), from).unwrap(),
            None,
        );
        let stamp = self.stamps.last_mut().unwrap();
        stamp.position = stamp.position.max(feed.end());
        while from < feed.end() {
            from = last
                .insert(self.writer().segment(&feed, from, &self.stamps).unwrap())
                .to;
        }
        self.reach(from);
        last
    }

    /// Makes revisions up to `revision`, and uploads them.
    pub(super) fn segment_until(&mut self, revision: i64) -> Object {
        self.put_until(revision);
        self.segments(self.end).unwrap()
    }

    pub(super) fn catalog(&self) -> Catalog {
        Catalog::read(self.timeline.clone()).unwrap()
    }

    pub(super) fn reader(&self) -> Reader {
        Reader::new(
            self.timeline.clone(),
            self.key.clone(),
            self.directory.path(),
        )
        .unwrap()
    }

    /// Also checks that no download and no unpacked base stays behind.
    pub(super) fn verify(&self) -> Verified {
        let work = TempDir::new().unwrap();
        let reader = Reader::new(self.timeline.clone(), self.key.clone(), work.path()).unwrap();
        let verified = verify(&self.catalog(), &reader, &mut |_| {}).unwrap();
        let scratch = work.path().read_dir().unwrap().next().unwrap().unwrap();
        let left = scratch
            .path()
            .read_dir()
            .unwrap()
            .map(|it| it.unwrap().file_name());
        assert_eq!(Vec::from_iter(left), ["LOCK"]);
        verified
    }

    /// Whether the leader's check passes.
    pub(super) fn passes_probe(&self) -> bool {
        let read_back = ReadBack {
            timeline: &self.timeline,
            key: self.key.as_ref(),
            pace: &|_| Ok(()),
        };
        probe(&self.catalog(), read_back).failure.is_none()
    }

    pub(super) fn restore(&self, target: Target) -> Result<Restored, ArchiveError> {
        let (reader, directory) = (self.reader(), TempDir::new().unwrap());
        let past = Past::read(&self.catalog(), &reader, target, &mut |_| {})?;
        let path = directory.path().join("snapshot.db");
        past.save(&mut std::fs::File::create(&path).unwrap(), &mut |_| {})?;
        let (file, backend) = (
            EtcdFile::open_with(&path, None).unwrap(),
            backend(&directory),
        );
        file.verify_hash().unwrap();
        let mut staging = backend.stage().unwrap();
        let mut sink = |chunk: Bytes| {
            staging.write(&chunk).unwrap();
            Ok(())
        };
        Import::read(&file)
            .unwrap()
            .stream(&file, Changes::default(), &mut sink)
            .unwrap();
        backend.install(staging).unwrap();
        Ok(Restored {
            store: Store::open(backend).unwrap(),
            rows_revision: past.rows_revision,
            bypassed: past.bypassed,
            _directory: directory,
        })
    }

    /// The causes of a restore's failure, and the last revision that it names.
    pub(super) fn shortfall(&self, target: Target) -> (Vec<Fault>, Option<i64>) {
        match self.restore(target).err() {
            Some(ArchiveError::Unreachable { faults, reachable }) => (faults, reachable),
            other => panic!("{target:?}: {other:?}"),
        }
    }

    fn reach(&mut self, end: Position) {
        self.end = self.end.max(end);
        self.head.end = Some(self.end);
        self.timeline.write_head(&self.head).unwrap();
    }

    fn writer(&self) -> Writer<'_> {
        Writer {
            timeline: &self.timeline,
            key: self.key.as_ref(),
            epoch: self.head.point().map(|it| it.epoch),
            segment_bytes: self.segment_bytes,
            pace: &|| Ok(()),
        }
    }
}

pub(super) fn put(tx: &mut WriteTransaction, key: &str, value: &[u8], lease: i64) {
    tx.put(key.to_owned().into(), value, lease, Previous::Skip)
        .unwrap();
}

pub(super) fn grant(tx: &mut WriteTransaction, id: i64, ttl: i64) {
    let lease = LeaseRecord {
        id,
        ttl,
        remaining_ttl: 0,
    };
    tx.put_row(Table::Lease, &id.to_be_bytes(), &lease.encode_to_vec());
}

pub(super) fn rows(store: &Store) -> Rows {
    let of_table = |table| {
        let rows = store.read().backend().rows(table).into_iter();
        rows.map(move |(key, value)| ((table, key), value))
    };
    DATA_TABLES.into_iter().flat_map(of_table).collect()
}

/// The first and last revision of each span.
pub(super) fn revisions(verified: &Verified) -> Vec<(i64, i64)> {
    verified
        .spans
        .iter()
        .map(|span| (span.first.to.revision, span.last.to.revision))
        .collect()
}

fn backend(directory: &TempDir) -> Backend {
    let owner = Identity {
        cluster_id: 1,
        member_id: 2,
    };
    let config = Config::new(directory.path().join("state"), EngineKind::Memory, owner);
    Backend::open(config, Arc::new(Unlogged)).unwrap()
}
