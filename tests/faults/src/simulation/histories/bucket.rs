//! The archive's storage that all sites share. It shortens listings, and checks every deletion.

use std::collections::BTreeMap;
use std::{fs, io, path::PathBuf, sync::Arc};

use parking_lot::Mutex;
use quoin_archive::{SEGMENT_BYTES, Storage, storage::Upload};
use quoin_server::bootstrap::{ArchiveKeys, ArchiveTarget};
use quoin_server::encryption::KeyFile;
use quoin_state::cluster::unix_milliseconds;
use tempfile::TempDir;

use super::census::{Census, VolumeId};
use super::tree::WriteId;
use crate::simulation::{archive::FailingStorage, random::Random, record::Record};

/// One client's access. Clones share the objects. Times are milliseconds.
#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    pub(crate) failing: FailingStorage,
    pub(crate) listings: Arc<Mutex<Listings>>,
    /// This site can only read.
    pub(crate) read_only: Arc<Mutex<Option<usize>>>,
    pub(crate) key: Option<KeyFile>,
    /// Has the objects that a reader has opened, which it would otherwise download on threads.
    pub(crate) folder: Arc<TempDir>,
    pub(crate) interval: u64,
    base_interval: u64,
    check_interval: u64,
    retention: u64,
    segment_bytes: usize,
    /// The state at the end of each base and segment, by name.
    ends: Arc<Mutex<BTreeMap<String, WriteId>>>,
    client: Client,
    census: Arc<Mutex<Census>>,
    record: Record,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Client {
    Member(VolumeId),
    Operator,
    /// Meets no fault.
    Oracle,
}

#[derive(Debug)]
pub(crate) struct Listings {
    random: Random,
    /// So many of 1,000 listings are short, until this time.
    pub(crate) short: (u64, u64),
    /// The times at which a member's listing has hidden a timeline.
    pub(crate) hid_timeline_at: Vec<u64>,
}

impl Bucket {
    pub(crate) fn draw(
        record: &Record,
        census: &Arc<Mutex<Census>>,
        random: &mut Random,
    ) -> io::Result<Self> {
        let listings = Listings {
            random: random.fork(),
            short: (0, 0),
            hid_timeline_at: Vec::new(),
        };
        Ok(Self {
            failing: FailingStorage::new(record.clone(), random.fork()),
            listings: Arc::new(Mutex::new(listings)),
            key: random.chance(200).then(KeyFile::ephemeral),
            // Two runs of one seed would otherwise draw the same name.
            folder: Arc::new(TempDir::with_prefix(format!(
                "quoin-{}-",
                std::process::id()
            ))?),
            interval: random.between(250, 800),
            base_interval: random.between(2000, 9000),
            check_interval: random.between(1500, 4000),
            retention: random.pick(&[3000, 8000, 20_000]).unwrap_or(8000),
            segment_bytes: random.pick(&[600, SEGMENT_BYTES]).unwrap_or(600),
            ends: Arc::default(),
            read_only: Arc::default(),
            client: Client::Oracle,
            census: Arc::clone(census),
            record: record.clone(),
        })
    }

    pub(crate) fn flags(&self) -> [String; 5] {
        [
            "--archive=file:///simulated".to_owned(),
            format!("--archive-interval={}ms", self.interval),
            format!("--archive-base-interval={}ms", self.base_interval),
            format!("--archive-check-interval={}ms", self.check_interval),
            format!("--archive-retention={}ms", self.retention),
        ]
    }

    pub(crate) fn access(&self, client: Client) -> Arc<dyn Storage> {
        Arc::new(Self {
            client,
            ..self.clone()
        })
    }

    pub(crate) fn target(&self, volume: VolumeId) -> ArchiveTarget {
        let keys = ArchiveKeys {
            accepted: self.key.clone(),
            is_file_rejected: false,
        };
        ArchiveTarget {
            storage: self.access(Client::Member(volume)),
            keys: Arc::new(Mutex::new(keys)),
            clock: Arc::new(unix_milliseconds),
            segment_bytes: self.segment_bytes,
            journal_bytes: 1 << 20,
        }
    }

    fn storage(&self) -> &dyn Storage {
        match self.client {
            Client::Oracle => &self.failing.present,
            _ => &self.failing,
        }
    }

    /// Drops all of `listed`, its end or any part. Returns whether it has dropped something.
    fn shorten<T>(&self, listed: &mut Vec<T>) -> bool {
        let Listings {
            random,
            short: (odds, until),
            ..
        } = &mut *self.listings.lock();
        let count = listed.len();
        if self.client != Client::Oracle && self.record.now() < *until && random.chance(*odds) {
            match random.below(4) {
                0 => listed.truncate(random.below(count as u64) as usize),
                1 => listed.retain(|_| random.chance(700)),
                _ => listed.clear(),
            }
            self.record.note(
                "archive-short-listing",
                &[count as u64, listed.len() as u64],
            );
        }
        listed.len() < count
    }

    /// An object may go only if its timeline keeps a base that has its writes, and whose state is
    /// older than the retention by the true time.
    fn check_deletion(&self, names: &[String]) -> Result<(), String> {
        let (present, ends) = (self.failing.present.objects.lock(), self.ends.lock());
        let tree = &self.census.lock().tree;
        for name in names.iter().filter(|name| present.contains_key(*name)) {
            let end = ends
                .get(name)
                .ok_or_else(|| format!("{name}, which never expires"))?;
            let folder = format!("{}/base/", name.split('/').next().unwrap_or_default());
            let kept = present
                .keys()
                .filter(|it| it.starts_with(&folder) && !names.contains(it));
            let kept = kept
                .filter_map(|base| ends.get(base))
                .filter(|it| tree.has(**it, *end));
            match kept.map(|state| tree.get(*state).time).min() {
                None => return Err(format!("the timeline's last copy of write {end}, {name}")),
                Some(time) if time + self.retention > self.record.now() => {
                    return Err(format!(
                        "{name} inside the retention: its next base is of {time} ms"
                    ));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }
}

impl Storage for Bucket {
    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>> {
        let read_only = *self.read_only.lock();
        if matches!(self.client, Client::Member(it) if Some(it.0) == read_only) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let revision = name
            .rsplit('/')
            .next()
            .and_then(|it| it.split_once('.')?.0.parse().ok());
        if let (Client::Member(volume), Some(revision)) = (self.client, revision) {
            let mut census = self.census.lock();
            let state = census.holding(volume).state;
            self.ends
                .lock()
                .insert(name.to_owned(), census.tree.at(state, revision));
        }
        self.record.tell(|| format!("{:?} uploads", self.client));
        self.storage().create(name)
    }

    fn open(&self, name: &str, offset: u64) -> io::Result<Box<dyn io::Read + Send>> {
        self.storage().open(name, offset)
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        self.storage().exists(name)
    }

    fn list(
        &self,
        folder: &str,
        between: (&str, &str),
        visit: &mut dyn FnMut(&str, u64),
    ) -> io::Result<()> {
        let mut listed = Vec::new();
        let mut collect = |name: &str, bytes| listed.push((name.to_owned(), bytes));
        self.storage().list(folder, between, &mut collect)?;
        self.shorten(&mut listed);
        listed.iter().for_each(|(name, bytes)| visit(name, *bytes));
        Ok(())
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        let mut listed = self.storage().folders()?;
        if self.shorten(&mut listed) && self.client != Client::Operator {
            self.listings.lock().hid_timeline_at.push(self.record.now());
        }
        Ok(listed)
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        if let Err(problem) = self.check_deletion(names) {
            self.record
                .violated(|| format!("archive: {:?} deletes {problem}", self.client));
        }
        self.storage().delete(names)
    }

    fn local_path(&self, name: &str) -> Option<PathBuf> {
        let content = self.failing.present.objects.lock().get(name)?.clone();
        let file = format!("{:x}", xxhash_rust::xxh3::xxh3_128(&content));
        let path = self.folder.path().join(file);
        (path.exists() || fs::write(&path, content).is_ok()).then_some(path)
    }
}
