//! Opens the files of one etcd member: a database with its log, or a snapshot.
//!
//! The files are only read, and stay locked against a starting etcd while this is open.

use std::path::{Path, PathBuf};

use quoin_proto::etcdserverpb::Member;
use quoin_store::{
    backend::Applied,
    etcd_file::{
        Changes, Description, EtcdLog, EtcdWal, History, Import, Membership, UnknownMembership,
        is_left_by_adoption,
    },
};

use crate::{
    EtcdError, EtcdSource, Founder, HashCheck, NewDirectory, OfflineError, etcd_replay::replay,
};

/// An opened data directory or file of etcd.
#[derive(Debug)]
pub(crate) struct EtcdMember {
    /// As the user named it.
    pub(crate) path: PathBuf,
    pub(crate) source: EtcdSource,
    /// The last entry that the database holds.
    pub(crate) database: Applied,
    /// `None` for a snapshot, and for a database whose log was not found.
    pub(crate) log: Option<EtcdLog>,
    /// Raft's membership at the end of `log`, or why that is unknown.
    pub(crate) membership: Result<Membership, String>,
    /// The members that the database lists, which may be out of date.
    listed: Vec<Member>,
    /// What to tell the operator about keys of the v2 API, if there are any.
    pub(crate) v2_warning: Option<String>,
}

impl EtcdMember {
    /// Opens a data directory, a `member` directory or a file. The log is in `wal_directory`,
    /// by default beside the database.
    pub(crate) fn open(
        path: &Path,
        wal_directory: Option<&Path>,
        check: HashCheck,
        key: Option<&crate::KeyFile>,
    ) -> Result<Self, EtcdError> {
        let source = EtcdSource::open_with(&database_in(path)?, check, key)?;
        let description = Description::of(&source.file)?;
        let wal_directory = wal_directory.map(Path::to_owned);
        let mut history = None;
        if let Some(directory) = wal_directory.or_else(|| source.wal_beside())
            && !source.file.has_hash()
        {
            let wal = EtcdWal::list(&directory).map_err(OfflineError::io("list", &directory))?;
            let snap = source.file.path().with_file_name(".");
            let read = |_| History::read(&wal, &snap, &description);
            history = wal.first_segment().map(read);
        }
        let mut member = Self {
            path: path.to_owned(),
            source,
            database: description.position,
            log: None,
            membership: Err(NO_LOG.to_owned()),
            listed: description.members,
            v2_warning: None,
        };
        if let Some(mut history) = history {
            if let Err(foreign @ UnknownMembership::Foreign) = &history.membership {
                // A replay would mix another cluster's keys in.
                let reason = format!(
                    "{foreign}; check --wal-dir or --etcd-wal-dir. If the log is lost, copy \
                     member/snap/db elsewhere, and import that file"
                );
                return Err(EtcdError::refused(path, reason));
            }
            if history.log.damage.is_some() {
                // The unreadable part may overrule what is not marked as committed.
                let committed = history.log.commit_index;
                history.log.tail.retain(|entry| entry.index <= committed);
            }
            member.log = Some(history.log);
            member.membership = history.membership.map_err(|error| error.to_string());
            member.v2_warning = (!history.v2_keys.is_empty())
                .then(|| format!("keys of the v2 API are not moved ({})", history.v2_keys));
        }
        Ok(member)
    }

    /// Raft's members if they are known, otherwise the database's. No proof may rest on these.
    pub(crate) fn members(&self) -> &[Member] {
        let known = self.membership.as_ref();
        known.map_or(&self.listed, |membership| &membership.members)
    }

    /// The last entry that a member made from this holds.
    pub(crate) fn end(&self) -> Applied {
        self.log.as_ref().map_or(self.database, EtcdLog::end)
    }

    /// The highest revision that a replay can come to: each write makes one at most.
    pub(crate) fn revision_max(&self) -> i64 {
        let writes = self.log.as_ref().map_or(0, EtcdLog::writes_count);
        (self.source.import().revision).saturating_add_unsigned(writes as u64)
    }

    /// The log, if it shows every entry that this member ever confirmed; otherwise why not.
    pub(crate) fn whole_log(&self) -> Result<&EtcdLog, String> {
        let log = self.log.as_ref().ok_or(NO_LOG)?;
        if let Some(damage) = &log.damage {
            return Err(format!("etcd's log cannot be read to its end ({damage})"));
        }
        if log.last_index < self.database.index {
            return Err(format!(
                "etcd's log ends at entry {}, before the database (entry {})",
                log.last_index, self.database.index
            ));
        }
        Ok(log)
    }

    /// Whether these are the files that an adoption moved aside.
    pub(crate) fn was_adopted(&self) -> bool {
        let database = self.source.file.path().canonicalize().unwrap_or_default();
        let member = database.ancestors().nth(2).and_then(Path::file_name);
        member.is_some_and(is_left_by_adoption)
    }

    /// Makes the directory of `founder`, at `position` of its log; returns what it holds.
    pub(crate) fn make(
        self,
        founder: &Founder,
        changes: Changes,
        waives_auth: bool,
        position: Applied,
    ) -> Result<Import, EtcdError> {
        let mut directory = NewDirectory::create(founder.clone())?;
        directory.name_source(&self.path);
        // Clients see the term of the last entry that a member has applied.
        directory.resume_term(self.end().term);
        let log = self.log.as_ref().filter(|log| log.needs_replay());
        let replayed = log.map(|log| replay(&self.source, log, founder, &directory.scratch()));
        let (mut replayed, mut original) = (replayed.transpose()?, self.source);
        let source = replayed.as_mut().unwrap_or(&mut original);
        if waives_auth {
            source.waive_auth();
        }
        source.write_to(&mut directory, changes)?;
        let mut import = source.import().clone();
        drop(replayed);
        directory.finish(position)?;
        import.old_member_ids = original.import().old_member_ids.clone();
        Ok(import)
    }
}

fn database_in(path: &Path) -> Result<PathBuf, EtcdError> {
    if !path.is_dir() {
        return Ok(path.to_owned());
    }
    let member = Some(path.join("member")).filter(|member| member.is_dir());
    let member = member.unwrap_or_else(|| path.to_owned());
    let database = member.join("snap/db");
    if member.join("backend").exists() {
        let reason = "it belongs to a quoin member; `quoinctl recover` reads those";
        return Err(EtcdError::refused(path, reason));
    }
    match database.try_exists() {
        Ok(false) => Err(EtcdError::refused(
            path,
            "it holds no member/snap/db; name the --data-dir of an etcd, or a snapshot",
        )),
        _ => Ok(database),
    }
}

const NO_LOG: &str = "etcd's log was not found";
