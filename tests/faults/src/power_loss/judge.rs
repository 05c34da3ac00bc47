//! What an image has to hold.
//!
//! It opens as a member opens its data; its state is the one that the log made, at
//! whatever revision it stands; nothing acknowledged before the power went is missing.

use std::{
    collections::HashMap,
    path::Path,
    time::{Duration, Instant},
};

use prost::Message;
use quoin_proto::mvccpb::KeyValue;
use quoin_server::{
    base::{error_chain::error_chain, key_range::KeyRange},
    encryption::KeyFile,
    mvcc::{RangeQuery, ReadTransaction},
    offline::{OfflineError, Position, Restarted},
};

use super::{
    truth::Truth,
    violation::{Kind, Wrong},
};

/// Judges all images of one run.
#[derive(Debug)]
pub(super) struct Judge<'a> {
    truth: &'a Truth,
    /// The members' key, if they ran with one.
    key: Option<KeyFile>,
    /// Digests by the last entry they are of: a function of the log.
    digests: HashMap<(u64, u64, u64), u128>,
    /// Hashes of everything stored by revision and compact revision.
    hashes: HashMap<(i64, i64), u32>,
}

/// A member's image, opened.
#[derive(Debug)]
pub(super) enum Found {
    /// The member had not come to write a log.
    Nothing,
    /// It can go on.
    State(Box<Restarted>),
}

impl<'a> Judge<'a> {
    pub(super) fn new(truth: &'a Truth, key: Option<KeyFile>) -> Self {
        Self {
            truth,
            key,
            digests: HashMap::new(),
            hashes: HashMap::new(),
        }
    }

    /// Judges the images of all members of one moment; `acknowledged` is the newest
    /// revision of which a client knew then. Returns what is wrong.
    pub(super) fn judge(&mut self, images: &[&Path], acknowledged: i64) -> Vec<Wrong> {
        let mut wrong = Vec::new();
        let mut found = Vec::new();
        for image in images {
            match self.open(image) {
                Ok(state) => found.push(state),
                Err(error) => wrong.push(error),
            }
        }
        if !wrong.is_empty() {
            return wrong;
        }
        // What any majority finds, by its freshest log. Source: Raft paper, 5.4.1.
        let majority = images.len() / 2 + 1;
        let mut lasts: Vec<(Position, &Found)> =
            found.iter().map(|found| (found.last(), found)).collect();
        lasts.sort_by_key(|(last, _)| *last);
        // Who can be the freshest of a majority.
        for (_, found) in lasts.iter().skip(majority - 1) {
            match found {
                Found::State(state) => {
                    wrong.extend(self.check(&state.read(), acknowledged, images.len() == 1));
                }
                Found::Nothing if acknowledged > 1 => wrong.push(Kind::Missing.because(format!(
                    "revision {acknowledged} was acknowledged, and nothing is left"
                ))),
                Found::Nothing => {}
            }
        }
        wrong
    }

    fn open(&mut self, image: &Path) -> Result<Found, Wrong> {
        let opened = open_unlocked(&image.join("data"), self.key.as_ref());
        let opened = opened.map_err(|error| {
            Kind::from(&error).because(format!("does not open: {}", error_chain(&error)))
        })?;
        let Some(state) = opened else {
            return Ok(Found::Nothing);
        };
        if let Some((digest, base)) = state.digest {
            let known = *self
                .digests
                .entry((state.last.term, state.last.index, base))
                .or_insert(digest);
            if known != digest {
                return Err(Kind::Untrue.because(format!(
                    "the digest at {:?} is {digest:032x}, of another image {known:032x}",
                    state.last
                )));
            }
        }
        Ok(Found::State(Box::new(state)))
    }

    /// `is_alone`: everything in the log is committed, acknowledged or not.
    fn check(
        &mut self,
        view: &ReadTransaction,
        acknowledged: i64,
        is_alone: bool,
    ) -> Option<Wrong> {
        let revision = view.revision();
        if revision < acknowledged {
            return Some(Kind::Missing.because(format!(
                "revision {acknowledged} was acknowledged, the newest one is {revision}"
            )));
        }
        let newest = match is_alone {
            true => revision,
            false => acknowledged.max(1),
        };
        if newest > self.truth.revision() {
            return Some(Kind::Untrue.because(format!(
                "revision {newest} is held, the newest that ever was is {}",
                self.truth.revision()
            )));
        }
        let compacted = view.compact_revision();
        let between = newest - (newest - compacted) / 2;
        for at in [newest, between] {
            if at < compacted.max(1) {
                continue;
            }
            if let Some(difference) = self.difference(view, at) {
                return Some(difference);
            }
        }
        let hash = match view.hash_kv(newest) {
            Ok(hash) => hash.hash,
            // Compacted: the next one is not.
            Err(_) if newest < compacted => return None,
            Err(error) => {
                return Some(Kind::State.because(format!("no hash: {}", error_chain(&error))));
            }
        };
        let known = *self.hashes.entry((newest, compacted)).or_insert(hash);
        (known != hash).then(|| {
            Kind::Untrue.because(format!(
                "the hash at {newest} is {hash}, of another image {known}"
            ))
        })
    }

    fn difference(&self, view: &ReadTransaction, revision: i64) -> Option<Wrong> {
        let query = RangeQuery {
            revision,
            ..RangeQuery::new(KeyRange::all())
        };
        let found = match view.range(&query) {
            Ok(found) => found,
            Err(error) => {
                let text = format!("cannot be read: {}", error_chain(&error));
                return Some(Kind::State.because(text));
            }
        };
        let pairs = found.kvs.into_iter().map(KeyValue::decode);
        match pairs.collect::<Result<Vec<_>, _>>() {
            Ok(pairs) => {
                let difference = self.truth.difference(revision, pairs);
                difference.map(|text| Kind::Untrue.because(text))
            }
            Err(error) => Some(Kind::State.because(format!("a pair does not decode: {error}"))),
        }
    }
}

/// Opens an image. A process that another thread is starting holds everything that is
/// open here for a moment, locks too.
fn open_unlocked(data: &Path, key: Option<&KeyFile>) -> Result<Option<Restarted>, OfflineError> {
    let started = Instant::now();
    loop {
        match Restarted::open(data, key) {
            Err(OfflineError::Log(error)) if error.is_locked() && started.elapsed() < LOCK_MAX => {
                // There is no event to wait for: the lock is a file lock.
                std::thread::sleep(LOCK_POLL);
            }
            opened => return opened,
        }
    }
}

/// Longest wait for a lock.
const LOCK_MAX: Duration = Duration::from_secs(10);
/// How often it is looked at.
const LOCK_POLL: Duration = Duration::from_millis(5);

impl Found {
    fn last(&self) -> Position {
        match self {
            Self::Nothing => Position::default(),
            Self::State(state) => state.last,
        }
    }
}
