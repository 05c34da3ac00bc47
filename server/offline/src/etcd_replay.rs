//! Applies the tail of etcd's log to etcd's database, with the applier of members.
//!
//! The database is loaded into a scratch store, and the result is written out as the snapshot
//! that etcd would have saved after a restart. From there a killed etcd takes the same way as
//! any snapshot, with the same checks and options.

use std::{error::Error, path::Path};

use quoin_base::error_chain::error_chain;
use quoin_store::etcd_file::{EtcdLog, Export, TailEntry, release_of};

use crate::{
    EtcdError, EtcdSource, Founder,
    etcd::PLACE,
    etcd_refusal::Refusals,
    etcd_request::{Unfaithful, translate},
    replay::Replay,
    scratch::Scratch,
    state::make_room,
};

/// The newest release of etcd whose requests `etcd_request` knows.
const RELEASE_MAX: (u32, u32) = (3, 7);

/// Returns `source` with the tail of `log` applied. Works below `work_directory`.
pub(crate) fn replay(
    source: &EtcdSource,
    log: &EtcdLog,
    founder: &Founder,
    work_directory: &Path,
) -> Result<EtcdSource, EtcdError> {
    let refused = |reason: String| {
        let advice = "start etcd on this data once more, disarm its alarms if it has any (at \
                      NOSPACE with a larger --quota-backend-bytes), put any key, stop it with \
                      SIGTERM, and try again";
        EtcdError::refused(source.file.path(), format!("{reason}; {advice}"))
    };
    let release = release_of(&source.file)?;
    if let Some((major, minor)) = release.filter(|found| *found > RELEASE_MAX) {
        let reason = format!("the log of etcd {major}.{minor} cannot be replayed");
        return Err(refused(reason));
    }
    let scratch = Scratch::create(work_directory)?;
    let mut replay = Replay::open(
        scratch.unpack(source, founder)?,
        founder,
        source.file.path(),
    )?;
    let is_alone = source.import().old_member_ids.len() == 1;
    let mut refusals = Refusals::new(release, is_alone, source.import().alarms());
    for entry in log.tail.iter().filter(|entry| entry.is_request) {
        apply(&mut replay, &mut refusals, log, entry).map_err(|error| {
            let (index, reason) = (entry.index, error_chain(&*error));
            refused(format!(
                "entry {index} of etcd's log cannot be replayed: {reason}"
            ))
        })?;
        make_room(&replay.backend)?;
    }
    scratch.pack(&Export::new(replay.store.read(), Vec::new()))
}

fn apply(
    replay: &mut Replay,
    refusals: &mut Refusals,
    log: &EtcdLog,
    entry: &TailEntry,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let Some(command) = translate(log.request(entry)?, PLACE.term, &replay.auth)? else {
        return Ok(());
    };
    match replay.apply(&command)? {
        Ok(_) => refusals.note(&command),
        Err(refusal) if refusals.is_shared(&command, &refusal) => {}
        Err(refusal) => return Err(Unfaithful::Refused(refusal).into()),
    }
    Ok(())
}
