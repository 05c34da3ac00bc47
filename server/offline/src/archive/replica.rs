//! A base in a sealed scratch store, to which segments are applied as foreign changes.

use std::path::PathBuf;

use bytes::Bytes;
use prost::Message;
use quoin_archive::Object;
use quoin_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, CompactionRequest, alarm_request::AlarmAction,
};
use quoin_proto::quoinpb::command::Request;
use quoin_state::proposal::{Envelope, Reply};
use quoin_store::backend::{AUTH_ENFORCED_ROW, Table};
use quoin_store::etcd_file::EtcdFile;
use quoin_store::mvcc::change_set::{Change, DATA_TABLES, Position};
use quoin_store::mvcc::{CompactionProgress, HashKv};

use super::{error::ArchiveError, reader::Reader};
use crate::{EtcdError, EtcdSource, Founder, OfflineError};
use crate::{replay::Replay, scratch::Scratch, state::make_room};

/// A command ends with the position that takes it to this size. No proposer limits it here, so a
/// revision may be larger than any entry of a log.
const COMMAND_BYTES: usize = 1 << 20;

pub(super) struct Replica {
    replay: Replay,
    /// The position of the last change applied, or else of the base.
    applied: Position,
    /// The base's file, for errors.
    path: PathBuf,
    /// After the store that has files in it.
    _scratch: Scratch,
}

/// The parts of a state that two ways to one position must agree on.
pub(super) struct Summary {
    pub(super) hash: HashKv,
    pub(super) rows: [Vec<(Bytes, Bytes)>; DATA_TABLES.len()],
}

impl Replica {
    /// Unpacks `file`, the content of `base`.
    pub(super) fn open(
        reader: &Reader,
        base: &Object,
        file: EtcdFile,
    ) -> Result<Self, OfflineError> {
        let (path, founder) = (file.path().to_owned(), Founder::from_flags(&[])?);
        let scratch = reader.new_scratch()?;
        let unpack = || scratch.unpack(&EtcdSource::of(file)?, &founder);
        let backend = unpack().map_err(|error| match error {
            EtcdError::Directory(error) => error,
            error => OfflineError::state(&path)(error),
        })?;
        let mut replica = Self {
            replay: Replay::open(backend, &founder, &path)?,
            applied: base.to,
            path,
            _scratch: scratch,
        };
        // A base has the alarms of its time, and no segment tells of their end.
        let alarms = replica.replay.backend.read().rows(Table::Alarm);
        for (key, _) in alarms {
            let AlarmMember { member_id, alarm } = AlarmMember::decode(key).unwrap_or_default();
            let action = AlarmAction::Deactivate.into();
            replica.request(Request::Alarm(AlarmRequest {
                action,
                member_id,
                alarm,
            }))?;
        }
        Ok(replica)
    }

    /// Applies the new changes of `segment` up to `end`. After an error the state is of no use.
    pub(super) fn follow(
        &mut self,
        reader: &Reader,
        segment: &Object,
        end: Position,
    ) -> Result<(), ArchiveError> {
        let start = self.applied;
        let mut flush = |changes: Vec<Change>| {
            let Some(last) = changes.last() else {
                return Ok(());
            };
            let after = std::mem::replace(&mut self.applied, last.position);
            let reply = self.apply(&Envelope::changes(after, changes))?;
            reply
                .map(drop)
                .map_err(|refusal| reader.damaged(segment, &refusal.to_string()))
        };
        let (mut changes, mut bytes, mut outcome) = (Vec::<Change>::new(), 0, Ok(()));
        reader.segment(segment, &mut |position, effect| {
            if position <= start || position > end || outcome.is_err() {
                return;
            }
            if bytes >= COMMAND_BYTES && changes.last().is_some_and(|it| it.position < position) {
                (outcome, bytes) = (flush(std::mem::take(&mut changes)), 0);
            }
            let change = Change::new(position, effect);
            bytes += change.encoded_len();
            changes.push(change);
        })?;
        outcome.and_then(|()| flush(changes))
    }

    /// Raises the compact revision to `revision`, unless it is there already.
    pub(super) fn compact(&mut self, revision: i64) -> Result<(), OfflineError> {
        self.request(Request::Compaction(CompactionRequest {
            revision,
            physical: false,
        }))
    }

    pub(super) fn summary(&self) -> Result<Summary, OfflineError> {
        let view = self.replay.store.read();
        let rows = DATA_TABLES.map(|table| {
            let mut rows = view.backend().rows(table);
            // A base does not have this row.
            rows.retain(|(key, _)| table != Table::Auth || key != AUTH_ENFORCED_ROW);
            rows
        });
        let hash = view.hash_kv(0).map_err(OfflineError::state(&self.path))?;
        Ok(Summary { hash, rows })
    }

    /// Applies a request whose refusal does not matter.
    fn request(&mut self, request: Request) -> Result<(), OfflineError> {
        self.apply(&Envelope::internal(request)).map(drop)
    }

    /// Also does a member's background work, without which memory would grow with the history.
    fn apply(&mut self, command: &Envelope) -> Result<Reply, OfflineError> {
        let reply = self
            .replay
            .apply(command)
            .map_err(OfflineError::state(&self.path))?;
        let store = &self.replay.store;
        while let CompactionProgress::Working { .. } = store.compaction_step(usize::MAX) {}
        make_room(&self.replay.backend)?;
        Ok(reply)
    }
}
