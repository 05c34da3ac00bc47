//! Converts the data directory of an etcd in place, keeping its ids and its files.
//!
//! The new member is built in `quoin.adopting` beside etcd's `member`. Then [`Step`]s swap the
//! two. Renaming etcd's `member` is the commit point: before it, a start discards what was built
//! and converts again; after it, a start finishes the swap. A fence keeps etcd from starting in
//! between, when it would found an empty cluster, and afterwards.

use std::{
    fs::{self, File},
    io::{self, BufRead as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use quoin_base::{
    atomic_file, config::ServerConfig, error_chain::error_chain, markers::STAGING, volume::names_in,
};
use quoin_failpoint::failpoint;
use quoin_raft::{
    LogExamination,
    storage::{Anchor, check_anchors, remove_tree, rename_durably},
};
use quoin_store::{
    backend::Applied,
    etcd_file::{Changes, EtcdFile, EtcdLog, EtcdWal, FENCE, KEPT_MEMBER, etcd_file_in},
};
use rustix::io::Errno;
use sha2::{Digest as _, Sha256};

use crate::{
    EtcdError, Founder, HashCheck, OfflineError,
    directory_lock::DirectoryLock,
    etcd::PLACE,
    etcd_agreement::alarm_against,
    etcd_member::EtcdMember,
    etcd_plan::prove,
    founder::separate_log,
    identity::Ids,
    place::{make_directory, sync, sync_tree},
};

/// Converts the data directory if `etcdutl snapshot restore` made it, or if it is a single
/// etcd's and `--adopt-etcd-data` is set. Finishes a conversion that was interrupted. Leaves
/// every other directory alone. Blocks.
///
/// # Errors
/// etcd still runs, has other members, or its data cannot be taken over whole.
pub fn adopt_etcd_data(config: &ServerConfig) -> Result<(), EtcdError> {
    adopt(config, &STEPS)
}

/// One durable, repeatable change of the directory.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Step {
    /// Copies a separate log of etcd into etcd's `member`, which is kept.
    KeepLog,
    Fence,
    /// The commit point.
    MoveEtcdAside,
    /// Replaces etcd's separate log by the new member's.
    ReplaceLog,
    Publish,
    CleanUp,
}

pub(crate) const STEPS: [Step; 6] = [
    Step::KeepLog,
    Step::Fence,
    Step::MoveEtcdAside,
    Step::ReplaceLog,
    Step::Publish,
    Step::CleanUp,
];
/// How many of [`STEPS`] are done once the conversion is committed.
const COMMITTED_STEPS_COUNT: usize = 3;

/// Runs a conversion as far as `steps` go; tests pass a prefix of [`STEPS`].
pub(crate) fn adopt(config: &ServerConfig, steps: &[Step]) -> Result<(), EtcdError> {
    let (data, member) = (&config.data_directory, config.member_directory());
    let staging = data.join(STAGING);
    let is_etcds = || etcd_file_in(&member, &config.wal_directory).is_some();
    if !data.is_dir() || !is_etcds() && !staging.exists() {
        return Ok(());
    }
    let _anchors = quoin_base::volume::anchor(config);
    let _log_anchor = Anchor::new(&member.join("wal"));
    let _lock = lock(data)?;
    let swap = Swap {
        data,
        log: separate_log(config)?,
        member: &member,
        staging: &staging,
    };
    let has_database = || member.join("snap/db").exists();
    if staging.join("member").exists() && !has_database() {
        swap.check_resumable()?;
        tracing::info!("finishing the interrupted adoption of etcd's data");
        return Ok(swap.run(steps.get(COMMITTED_STEPS_COUNT..).unwrap_or_default())?);
    }
    remove(&staging)?;
    if !is_etcds() {
        return Ok(());
    }
    let opened = EtcdMember::open(
        data,
        Some(&config.wal_directory),
        HashCheck::IfPresent,
        None,
    );
    let etcd = match opened {
        Ok(etcd) if config.adopt_etcd_data => etcd,
        Ok(etcd) if etcd.log.as_ref().is_some_and(EtcdLog::is_restored) => etcd,
        Err(error) if config.adopt_etcd_data => return Err(error),
        // The caller refuses the directory.
        Ok(_) => return Ok(()),
        Err(error) => {
            tracing::warn!(error = error_chain(&error), "cannot read etcd's data");
            return Ok(());
        }
    };
    swap.check_layout()?;
    let (founder, position) = founder(config, &etcd, &staging)?;
    // Keeps etcd out after `make` has closed its own handle.
    let _database = EtcdFile::open(etcd.source.file.path())?;
    let writes = etcd.log.as_ref().map_or(0, EtcdLog::writes_count);
    tracing::info!("writes-to-replay" = writes, "adopting etcd's data");
    if let Some(warning) = &etcd.v2_warning {
        tracing::warn!("{warning}; they stay in etcd's files");
    }
    let import = etcd.make(&founder, Changes::default(), false, position)?;
    let swapped = swap.run(steps);
    // etcd's files are still in place, so etcd may run again and outdate what was built.
    if swapped.is_err()
        && has_database()
        && let Err(error) = remove(&staging)
    {
        tracing::warn!(error = error_chain(&error), "cannot discard the conversion");
    }
    swapped?;
    tracing::info!(
        "cluster-id" = format!("{:x}", founder.cluster_id()),
        "local-member-id" = format!("{:x}", founder.member_id()),
        revision = import.revision,
        "adopted etcd's data"
    );
    Ok(())
}

/// The member that takes over from `etcd`, and where its log begins.
fn founder(
    config: &ServerConfig,
    etcd: &EtcdMember,
    staging: &Path,
) -> Result<(Founder, Applied), EtcdError> {
    let refused = |reason: String| EtcdError::refused(&config.data_directory, reason);
    let log = etcd.whole_log().map_err(|reason| {
        refused(format!(
            "{reason}, so acknowledged writes may be missing; check --wal-dir, then start etcd \
             once, which repairs a torn last record, stop it with SIGTERM and try again; only if \
             etcd cannot start, let `quoinctl import --from-etcd --accept-missing-writes` save \
             what is there"
        ))
    })?;
    let members = match &etcd.membership {
        Ok(membership) => &membership.members,
        Err(reason) => {
            return Err(refused(format!(
                "{reason}, so other members may hold newer writes; check --wal-dir, then start \
                 etcd once, stop it with SIGTERM and try again, or restore a snapshot of it"
            )));
        }
    };
    if !members.iter().any(|member| member.id == log.member_id) {
        return Err(refused(format!(
            "etcd's log is of member {:x}, which was removed or had not joined yet; check \
             --wal-dir, or give the other members' data directories to `quoinctl import \
             --from-etcd`",
            log.member_id
        )));
    }
    if !log.is_restored() && (members.len() > 1 || prove(etcd, &[]).is_err()) {
        return Err(refused(
            "this etcd has other members, or was changing them, and they may hold newer writes; \
             stop all, and give their data directories to `quoinctl import --from-etcd`"
                .to_owned(),
        ));
    }
    let has_alarm = alarm_against(etcd, &[]).is_some();
    if has_alarm && log.is_restored() {
        // The operator has chosen this snapshot, as for `quoinctl snapshot restore`.
        tracing::warn!(
            "the restored snapshot has the alarm CORRUPT, which is how quoin fences an etcd; if \
             it did, that cluster has later writes"
        );
    } else if has_alarm {
        return Err(refused(
            "this etcd has the alarm CORRUPT. If quoin has fenced it, that cluster has the later \
             writes, so export from there. Otherwise restore a snapshot, or take the data as it \
             is with `quoinctl import --from-etcd --accept-missing-writes`"
                .to_owned(),
        ));
    }
    let members = members.iter().map(|member| quoin_raft::Member {
        id: member.id,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        is_learner: member.is_learner,
    });
    let ids = Ids {
        cluster_id: log.cluster_id,
        member_id: log.member_id,
        joined: false,
    };
    let founder = Founder {
        data_directory: staging.to_owned(),
        wal_directory: None,
        ..Founder::new(config, ids, members.collect())?
    };
    // Restored members begin where those of `quoinctl snapshot restore` do. An adopted one
    // goes on from etcd's term, so that clients never see the same cluster's term fall.
    let position = match log.is_restored() {
        true => PLACE,
        false => Applied {
            index: log.end().index.max(PLACE.index),
            term: log.end().term.max(log.term).max(PLACE.term),
        },
    };
    Ok((founder, position))
}

/// The places that the steps work on.
struct Swap<'a> {
    data: &'a Path,
    member: &'a Path,
    staging: &'a Path,
    /// `--wal-dir`, if it is outside `member`. It may be a mount point, so it is never renamed.
    log: Option<PathBuf>,
}

impl Swap<'_> {
    /// Refuses links and mounts that renaming `member` would break or take along.
    fn check_layout(&self) -> Result<(), EtcdError> {
        let data = fs::metadata(self.data).map_err(OfflineError::io("open", self.data))?;
        for path in [self.member.to_owned(), self.member.join("wal")] {
            let found = path.symlink_metadata();
            if found.is_ok_and(|it| it.is_symlink() || it.dev() != data.dev()) {
                let reason = "it is a symbolic link or a mount point, which an adoption cannot \
                              move; let `quoinctl import --from-etcd` make a new data directory";
                return Err(EtcdError::refused(&path, reason));
            }
        }
        if let Some(log) = &self.log
            && let (Ok(real), Ok(member)) = (log.canonicalize(), self.member.canonicalize())
            && real.starts_with(member)
        {
            let reason = "--wal-dir leads into etcd's member directory, which an adoption \
                          renames; leave the flag out if it means member/wal";
            return Err(EtcdError::refused(log, reason));
        }
        Ok(())
    }

    /// Refuses to publish the staged member unless this conversion moved etcd's files aside and
    /// nothing has taken their place. An empty `member`, as init scripts make, is replaced.
    fn check_resumable(&self) -> Result<(), EtcdError> {
        let kept = fs::read_to_string(self.staging.join(KEPT_NAME));
        let is_committed = kept.is_ok_and(|name| self.data.join(name).join("snap/db").exists());
        let is_vacant =
            !self.member.exists() || names_in(self.member).is_ok_and(|names| names.is_empty());
        let reason = match (is_committed, is_vacant) {
            (true, true) => return Ok(()),
            (true, false) => {
                "this interrupted adoption cannot be finished, because `member` is not empty; \
                 move `member` away to finish it, or remove this directory to keep `member`"
            }
            (false, _) => {
                "this interrupted adoption may be out of date, and etcd's files are not where it \
                 left them; put them back as `member`, or remove this directory to do without"
            }
        };
        Err(EtcdError::refused(self.staging, reason))
    }

    fn run(&self, steps: &[Step]) -> Result<(), OfflineError> {
        steps.iter().try_for_each(|step| {
            // A log that is mounted meanwhile has writes that the conversion lacks.
            let is_etcds = matches!(step, Step::Fence | Step::MoveEtcdAside);
            let inside = is_etcds.then(|| self.member.join("wal"));
            let log = self
                .log
                .as_deref()
                .or(inside.as_deref())
                .unwrap_or(self.data);
            check_anchors(log).map_err(OfflineError::io("use", log))?;
            self.take(*step)
        })
    }

    fn take(&self, step: Step) -> Result<(), OfflineError> {
        match (step, &self.log) {
            (Step::KeepLog, Some(log)) => self.keep_log(log),
            (Step::ReplaceLog, Some(log)) => self.replace_log(log),
            (Step::KeepLog | Step::ReplaceLog, None) => Ok(()),
            (Step::Fence, _) => {
                failpoint!("offline-adopt-before-fence");
                let path = self.data.join(FENCE);
                let written = atomic_file::write(&path, FENCE_TEXT.as_bytes());
                written.map_err(OfflineError::io("write", path))
            }
            (Step::MoveEtcdAside, _) => self.move_etcd_aside(),
            (Step::Publish, _) => {
                failpoint!("offline-adopt-before-publish", |text| Err(
                    OfflineError::failpoint(text)
                ));
                rename(&self.staging.join("member"), self.member)
            }
            (Step::CleanUp, _) => {
                failpoint!("offline-adopt-before-clean-up");
                remove(self.staging)
            }
        }
    }

    fn keep_log(&self, log: &Path) -> Result<(), OfflineError> {
        failpoint!("offline-adopt-before-keep-log");
        let kept = self.member.join(KEPT_LOG);
        remove(&kept)?;
        make_directory(&kept)?;
        let wal = EtcdWal::list(log).map_err(OfflineError::io("list", log))?;
        copy(wal.segments(), &kept)?;
        sync(self.member)
    }

    fn move_etcd_aside(&self) -> Result<(), OfflineError> {
        let mut name = KEPT_MEMBER.to_owned();
        let mut number = 1;
        while self.data.join(&name).symlink_metadata().is_ok() {
            number += 1;
            name = format!("{KEPT_MEMBER}.{number}");
        }
        let note = self.staging.join(KEPT_NAME);
        let written = atomic_file::write(&note, name.as_bytes());
        written.map_err(OfflineError::io("write", note))?;
        let kept = self.data.join(name);
        failpoint!("offline-adopt-before-commit", |text| Err(
            OfflineError::failpoint(text)
        ));
        rename(self.member, &kept)?;
        tracing::info!(path = %kept.display(), "kept etcd's files; they get no further writes");
        Ok(())
    }

    /// A resumed adoption may have been given another member's `--wal-dir`.
    fn check_replaceable(&self, log: &Path, wal: &EtcdWal) -> Result<(), OfflineError> {
        let note = self.staging.join(KEPT_NAME);
        let name = fs::read_to_string(&note).map_err(OfflineError::io("read", note))?;
        let kept = self.data.join(name).join(KEPT_LOG);
        let is_kept = |path: &Path| {
            let copy = kept.join(path.file_name().unwrap_or_default());
            matches!((checksum(path), checksum(&copy)), (Ok(one), Ok(other)) if one == other)
        };
        let own = Ids::read(&self.staging.join("member"))?.map(|it| (it.cluster_id, it.member_id));
        let is_foreign = match LogExamination::open(log) {
            Ok(found) => found.identity().is_some_and(|ids| Some(ids) != own),
            Err(error) => error.is_locked(),
        };
        if is_foreign || !wal.segments().all(is_kept) {
            return Err(OfflineError::Flags(format!(
                "{} holds a log of which {} has no copy; finish the adoption with the --wal-dir \
                 that it began with",
                log.display(),
                kept.display()
            )));
        }
        Ok(())
    }

    fn replace_log(&self, log: &Path) -> Result<(), OfflineError> {
        let staged = self.staging.join("member/wal");
        if !staged.exists() {
            return Ok(());
        }
        let wal = EtcdWal::list(log).map_err(OfflineError::io("list", log))?;
        self.check_replaceable(log, &wal)?;
        // etcd preallocates its next segment under one of two names.
        let spares = ["0.tmp", "1.tmp"].map(|name| log.join(name));
        let spares = spares.iter().map(PathBuf::as_path);
        for path in wal.segments().chain(spares.filter(|path| path.exists())) {
            atomic_file::remove(path).map_err(OfflineError::io("remove", path))?;
        }
        failpoint!("offline-adopt-before-copy-log");
        let names = names_in(&staged).map_err(OfflineError::io("list", &staged))?;
        let files: Vec<_> = names.iter().map(|name| staged.join(name)).collect();
        copy(files.iter().map(PathBuf::as_path), log)?;
        rename(&staged, &self.staging.join("wal"))
    }
}

fn checksum(path: &Path) -> io::Result<[u8; 32]> {
    let (mut file, mut hash) = (io::BufReader::new(File::open(path)?), Sha256::new());
    while let length @ 1.. = file.fill_buf()?.len() {
        hash.update(file.buffer());
        file.consume(length);
    }
    Ok(hash.finalize().into())
}

/// Keeps two conversions of one directory apart, until the file is closed.
fn lock(data: &Path) -> Result<DirectoryLock, OfflineError> {
    let directory = DirectoryLock::open(data).map_err(OfflineError::io("open", data))?;
    match directory.take() {
        Err(Errno::WOULDBLOCK) => Err(OfflineError::Busy {
            path: data.to_owned(),
        }),
        // Not every file system has locks.
        _ => Ok(directory),
    }
}

/// Copies files into `directory`, durably.
fn copy<'a>(files: impl Iterator<Item = &'a Path>, directory: &Path) -> Result<(), OfflineError> {
    for file in files {
        let target = directory.join(file.file_name().unwrap_or_default());
        let anchored = check_anchors(file).and_then(|()| check_anchors(&target));
        (anchored.and_then(|()| fs::copy(file, &target)))
            .map_err(OfflineError::io("write", &target))?;
    }
    sync_tree(directory).map_err(OfflineError::io("sync", directory))
}

/// Renames, durably.
fn rename(from: &Path, to: &Path) -> Result<(), OfflineError> {
    rename_durably(from, to).map_err(OfflineError::io("rename", from))
}

/// Removes a directory if it exists. Its `member` loses that name first, so that an interrupted
/// removal leaves nothing that passes for a finished conversion.
fn remove(directory: &Path) -> Result<(), OfflineError> {
    if directory.join("member").exists() {
        rename(&directory.join("member"), &directory.join("discarded"))?;
    }
    remove_tree(directory).map_err(OfflineError::io("remove", directory))
}

/// The file in [`STAGING`] that holds the new name of etcd's `member`. The conversion is
/// committed once that name exists.
const KEPT_NAME: &str = "kept-as";
/// Where etcd's `member` keeps the copy of a separate log.
const KEPT_LOG: &str = "wal.copy";
const FENCE_TEXT: &str = "\
Quoin has converted this data directory. etcd refuses to start while this file exists.

member       is Quoin's, and holds the current data.
member.etcd  holds etcd's files as they were before the move. They lack every later write.

If member/snap/db exists, member is etcd's (the conversion was interrupted, or etcd's files
were put back), and this file can be removed.

To go back to etcd with the current data, stop Quoin and run:

    quoinctl export --data-dir=THIS_DIRECTORY --to-etcd=back.db
    etcdutl snapshot restore back.db --data-dir=NEW_DIRECTORY ...

Quoin's docs/moving.md has the details.
";
