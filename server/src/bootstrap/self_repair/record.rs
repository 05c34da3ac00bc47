//! `repair.json`: the repair under way, or the last one (docs/formats/identity.md). Calls block.

use std::io::{self, Read};
use std::{fs::File, path::PathBuf};

use quoin_base::{atomic_file, config::ServerConfig, markers::REPAIR_RECORD};
use quoin_state::cluster::unix_milliseconds;
use serde::{Deserialize, Serialize};

use super::damage::Cause;

const FORMAT: u32 = 1;
const BYTES_MAX: u64 = 4096;
/// A failing disk or a faulty release would otherwise copy the state again and again.
const PAUSE_SECONDS: u64 = 24 * 3600;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Phase {
    /// Damage has stopped a running member, whose files may well open again.
    Found,
    /// The member asks to be replaced, and its files are unchanged.
    Applying,
    /// The cluster has replaced it, so its files are to be set aside.
    Admitted,
    Done,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    format: u32,
    pub(super) cluster_id: u64,
    pub(super) former_id: u64,
    pub(super) member_id: u64,
    /// The fingerprint of the cluster's first state, once the member is admitted.
    pub(super) origin: u64,
    pub(super) phase: Phase,
    pub(super) cause: Cause,
    /// Of the last change of phase, in seconds since 1970.
    pub(super) time: i64,
}

pub(super) fn path(config: &ServerConfig) -> PathBuf {
    config.data_directory.join(REPAIR_RECORD)
}

impl Record {
    /// Draws the id under which the member would join.
    pub(super) fn new(cluster_id: u64, former_id: u64, cause: Cause) -> Self {
        Self {
            format: FORMAT,
            cluster_id,
            former_id,
            member_id: rand::random_range(1..u64::MAX),
            origin: 0,
            phase: Phase::Found,
            cause,
            time: 0,
        }
    }

    pub(super) fn read(config: &ServerConfig) -> io::Result<Option<Self>> {
        let file = match File::open(path(config)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        match serde_json::from_reader(io::BufReader::new(file.take(BYTES_MAX))) {
            Ok(record @ Self { format: FORMAT, .. }) => Ok(Some(record)),
            _ => Err(io::Error::other(format!(
                "{} is damaged or of a later release; check the disk, and delete that file",
                path(config).display()
            ))),
        }
    }

    /// The repair under way, if any. Fails if the last one is too recent for another.
    pub(super) fn unfinished(config: &ServerConfig) -> io::Result<Option<Self>> {
        match Self::read(config)? {
            Some(record) if record.phase != Phase::Done => Ok(Some(record)),
            Some(done) if done.time.abs_diff(unix_milliseconds() / 1000) < PAUSE_SECONDS => {
                Err(io::Error::other(format!(
                    "it has repaired itself in the last 24 hours; check the disk, and delete {} \
                     to allow another repair",
                    path(config).display()
                )))
            }
            _ => Ok(None),
        }
    }

    pub(super) fn enter(&mut self, config: &ServerConfig, phase: Phase) -> io::Result<()> {
        (self.phase, self.time) = (phase, unix_milliseconds() / 1000);
        atomic_file::write(&path(config), &serde_json::to_vec_pretty(self)?)
    }
}
