//! A cluster of one in memory, whose committed steps go into the trace.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use prost::Message;
use quoin_archive::{Timeline, storage::Memory};
use quoin_base::{config, telemetry::metrics::Metrics};
use quoin_raft::storage::FaultyStorage;
use quoin_raft::transport::memory::MemoryNetwork;
use quoin_raft::{Blocking, LogId, LogStore, Member, Placement, WalConfig};
use quoin_state::cluster::{ArchiveMark, ArchiveStep, unix_milliseconds};
use quoin_state::moving::{MoveMark, MoveStep};
use quoin_state::proposal::frame::FrameReader;
use quoin_store::backend::{self, MOVE_ROW, SimulatedDisk, SimulatedEngine, Table};
use quoin_store::mvcc::{Store, change_set::Position};
use tokio::sync::Notify;

use super::Trace;
use crate::bootstrap::{ArchiveTarget, Ground, Observer, Seen, SimulatedMember};

/// Writes one member's steps into the trace.
pub(super) struct Scribe {
    pub(super) name: String,
    pub(super) trace: Trace,
    /// `None` without `--archive`.
    pub(super) archive: Option<Memory>,
}

pub(super) fn cluster_id(name: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(name.as_bytes())
}

pub(super) fn move_mark(store: &Store) -> MoveMark {
    let row = store.read().backend().row(Table::Meta, MOVE_ROW);
    MoveMark::decode(row.unwrap_or_default()).unwrap()
}

pub(super) fn archive_mark(store: &Store, name: &str) -> ArchiveMark {
    ArchiveMark::read(store.read().backend(), cluster_id(name))
}

pub(super) async fn start(scribe: Scribe, source: Option<quoin_follow::Source>) -> SimulatedMember {
    let mut flags = vec![format!("--name={}", scribe.name)];
    let target = scribe.archive.clone().map(|storage| {
        flags.push("--archive=file:///archive".to_owned());
        ArchiveTarget {
            storage: Arc::new(storage),
            keys: Arc::default(),
            clock: Arc::new(unix_milliseconds),
            segment_bytes: 1 << 20,
            journal_bytes: 1 << 20,
        }
    });
    let founder = Member {
        id: 1,
        name: scribe.name.clone(),
        peer_urls: vec!["http://member:1".to_owned()],
        is_learner: false,
    };
    let (disk, no_delay) = (FaultyStorage::new(0), Arc::new(|| Duration::ZERO));
    let wal = WalConfig::new("/wal".into());
    let mut raft = quoin_raft::Config::new(1, cluster_id(&scribe.name), vec![founder], wal);
    raft.wal.segment_bytes = 1 << 20;
    raft.placement = Placement::CallersRuntime;
    raft.blocking = Blocking::InPlace(no_delay.clone());
    let waiting = Arc::new(Notify::new());
    let wake = Arc::clone(&waiting);
    let opened = LogStore::open_pumped(Arc::new(disk.clone()), &raft, move || wake.notify_one());
    let ((log, pump), transport) = (opened.unwrap(), MemoryNetwork::new().join("member:1"));
    let write = Arc::new(move || {
        while pump.begin() {
            assert!(pump.finish());
        }
        true
    });
    let (writer, durable) = (Arc::clone(&write), log.durable());
    tokio::spawn(async move {
        while writer() {
            waiting.notified().await;
        }
    });
    let ground = Ground {
        config: config::load(&flags, &[]).unwrap().config,
        raft,
        log,
        transport: Arc::new(transport),
        backend: backend::Ground {
            disk: SimulatedDisk::new(SimulatedEngine::Memory, disk),
            durable: Arc::new(move || durable.index()),
            urge_log: write,
            delay: no_delay,
        },
        limits: Box::new(|_| {}),
        metrics: Arc::new(Metrics::new(false).unwrap()),
        observer: Arc::new(scribe),
    };
    let started = SimulatedMember::start_following(ground, target, source);
    started.await.unwrap()
}

impl Observer for Scribe {
    fn resumed(&self, _: Option<LogId>, _: &Seen<'_>, _: bool) {}

    fn applied(&self, _: LogId, content: &[u8], state: &Seen<'_>) {
        let commands = FrameReader::open(Bytes::copy_from_slice(content));
        // A blank entry and a membership do not decode as commands.
        for command in commands.into_iter().flatten().map_while(Result::ok) {
            let moved = command.move_step().and_then(|it| of_move(it, state.store));
            let archived = || Some(self.of_archive(command.archive_step()?, state.store));
            if let Some(line) = moved.or_else(archived) {
                self.trace.note(format!("{} commits {line}", self.name));
            }
        }
    }
}

/// Leaves out the steps that copy data, whose number depends on timing.
fn of_move(step: &MoveStep, store: &Store) -> Option<String> {
    use MoveStep::{Changes, Delete, Granted, Mirrored, Rows, Seed};
    if let Seed(_) | Changes(_) | Delete(_) | Rows(_) | Granted(_) | Mirrored(_) = step {
        return None;
    }
    let mark = move_mark(store);
    let notes = [
        (mark.unsettled != 0, ", source may be fenced"),
        (mark.has_way_back(), ", way back open"),
    ];
    let notes: String = notes.iter().filter(|it| it.0).map(|it| it.1).collect();
    let (name, phase, epoch) = (name_of(step), mark.phase(), mark.epoch);
    Some(format!("{name:8} -> {phase:?} in epoch {epoch}{notes}"))
}

impl Scribe {
    /// The step, and the revisions of the objects that the storage has at that moment.
    fn of_archive(&self, step: &ArchiveStep, store: &Store) -> String {
        let mark = archive_mark(store, &self.name);
        let timeline = Timeline::new(Arc::new(self.archive.clone().unwrap()), &mark.timeline);
        let segments = timeline.segments(Position::default(), Position::MAX);
        let [bases, segments] = [timeline.bases(), segments]
            .map(|objects| Vec::from_iter(objects.unwrap().iter().map(|it| it.to.revision)));
        let step = match step {
            ArchiveStep::Intend(to) | ArchiveStep::Archived(to) => {
                format!("{} {}", name_of(step), to.revision)
            }
            _ => name_of(step),
        };
        let gap = if mark.is_in_gap { ", in a gap" } else { "" };
        format!("{step:10} with bases {bases:?}, segments {segments:?}{gap}")
    }
}

fn name_of(step: &impl std::fmt::Debug) -> String {
    let text = format!("{step:?}");
    text.split('(').next().unwrap().to_owned()
}
