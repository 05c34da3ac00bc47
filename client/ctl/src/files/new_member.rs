//! The data directory that a restore or an import makes.

use std::path::{Path, PathBuf};

use quoin_offline::archive::REVISION_BUMP;
use quoin_offline::{Changes, EtcdPlan, EtcdSource, Founder, HashCheck, Import, KeyFile, WalCheck};
use serde_json::{Value, json};

use crate::failure::{Failure, STATUS_ERROR};
use crate::files::failure;
use crate::flags::Flags;
use crate::log;

/// What is to be made, and how it differs from the file.
pub(crate) struct Target {
    /// Flags of the server that describe it.
    flags: Vec<String>,
    data_directory: String,
    wal_directory: String,
    /// The revisions to skip, if the operator has chosen.
    pub(super) bump: Option<u64>,
    accepts_no_auth: bool,
    etcd_wal_directory: Option<PathBuf>,
    accepts_missing_writes: bool,
    key: Option<KeyFile>,
}

impl Target {
    pub(crate) fn read(flags: Flags<'_>) -> Result<Self, Failure> {
        let bump = crate::files::bump::asked(flags)?;
        let name = flags.text("name");
        let data_directory = match flags.text("data-dir") {
            "" => format!("{name}.etcd"),
            given => given.to_owned(),
        };
        let mut described = vec![format!("--data-dir={data_directory}")];
        for flag in FLAGS_OF_THE_SERVER {
            if !flags.text(flag).is_empty() {
                described.push(format!("--{flag}={}", flags.text(flag)));
            }
        }
        let wal_directory = match flags.text("wal-dir") {
            "" => format!("{data_directory}/member/wal"),
            given => given.to_owned(),
        };
        Ok(Self {
            flags: described,
            data_directory,
            wal_directory,
            bump,
            accepts_no_auth: flags.switch("accept-no-auth")?,
            etcd_wal_directory: match flags.text("etcd-wal-dir") {
                "" => None,
                given => Some(given.into()),
            },
            accepts_missing_writes: flags.switch("accept-missing-writes")?,
            key: crate::files::key(flags)?,
        })
    }

    /// Clients may know the revisions of missing writes, so by default those are skipped.
    fn changes(&self, may_lack_writes: bool) -> Changes {
        let is_needed = may_lack_writes && self.accepts_missing_writes;
        let default = if is_needed { REVISION_BUMP } else { 0 };
        let skipped_revisions = self.bump.unwrap_or(default.unsigned_abs());
        Changes {
            skipped_revisions,
            is_compacted: skipped_revisions > 0,
        }
    }

    /// Makes the directory; returns what the file holds, the newest revision, and what
    /// etcd's log says of a file that is no snapshot.
    pub(crate) fn make(
        &self,
        path: &Path,
        check: HashCheck,
    ) -> Result<(Import, i64, Option<String>), Failure> {
        let founder = self.founder()?;
        let mut source = self.open(path, check)?;
        let wal = source.check_wal(self.etcd_wal_directory.as_deref());
        let wal = wal.map_err(|error| failure(&error))?;
        let changes = self.changes(!matches!(wal, None | Some(WalCheck::Complete)));
        let note = wal.map(|wal| self.judge_wal(path, wal)).transpose()?;
        let revision = self.make_with(&mut source, &founder, changes)?;
        Ok((source.import().clone(), revision, note))
    }

    /// Opens a file with the member's key, and checks its hash.
    pub(crate) fn open(&self, path: &Path, check: HashCheck) -> Result<EtcdSource, Failure> {
        EtcdSource::open_with(path, check, self.key.as_ref()).map_err(|error| failure(&error))
    }

    pub(crate) fn data_directory(&self) -> &Path {
        Path::new(&self.data_directory)
    }

    /// Checks the flags that describe the member.
    pub(crate) fn founder(&self) -> Result<Founder, Failure> {
        Founder::from_flags(&self.flags).map_err(|error| failure(&error))
    }

    /// The revision that [`Self::make_from`] will return.
    pub(crate) fn first_revision(&self, source: &EtcdSource) -> i64 {
        source.import().revision_after(self.changes(false))
    }

    /// Makes the directory from an open file, and returns the newest revision.
    pub(crate) fn make_from(
        &self,
        source: &mut EtcdSource,
        founder: &Founder,
    ) -> Result<i64, Failure> {
        self.make_with(source, founder, self.changes(false))
    }

    fn make_with(
        &self,
        source: &mut EtcdSource,
        founder: &Founder,
        changes: Changes,
    ) -> Result<i64, Failure> {
        if self.accepts_no_auth {
            source.waive_auth();
        }
        let made = source.make(founder.clone(), changes);
        let made = made.map_err(|error| failure(&error))?;
        self.tell(source.import(), founder, changes);
        Ok(made.revision)
    }

    /// Like [`Self::make`], from the freshest of `sources` with its log replayed. Prints what
    /// each source holds, also before a refusal.
    pub(crate) fn make_from_freshest(
        &self,
        sources: &[(PathBuf, Option<PathBuf>)],
        check: HashCheck,
    ) -> Result<(Import, i64, Option<String>), Failure> {
        let founder = self.founder()?;
        let plan = EtcdPlan::examine(sources, check, self.key.as_ref())
            .map_err(|error| failure(&error))?;
        crate::output::write((plan.report().join("\n") + "\n").as_bytes())?;
        if sources.len() > 1 {
            log::console("comparing the members' keys and values", &[]);
        }
        let verdict = if plan.has_only_snapshots() {
            let note = "Writes that etcd took after this snapshot are not imported.";
            plan.doubt().map_or(Ok(note.to_owned()), Err)
        } else {
            let proof = plan.proof();
            proof.map(|it| format!("Proven: no acknowledged write is missing: {it}."))
        };
        let changes = self.changes(verdict.is_err());
        let note = match verdict {
            Ok(note) => note,
            Err(gap) if self.accepts_missing_writes => {
                format!("Warning: acknowledged writes may be missing: {gap}.")
            }
            Err(gap) => {
                let text = format!(
                    "acknowledged writes may be missing: {gap}; --accept-missing-writes goes on \
                     all the same"
                );
                return Err(Failure::new(STATUS_ERROR, text));
            }
        };
        let (voters_count, v2) = (plan.voters_count(), plan.v2_warning().map(str::to_owned));
        let import = plan.make(&founder, changes, self.accepts_no_auth);
        let import = import.map_err(|error| failure(&error))?;
        self.tell(&import, &founder, changes);
        self.warn_of_fewer_members(voters_count)?;
        if let Some(v2) = v2 {
            crate::output::write(format!("Warning: {v2}.\n").as_bytes())?;
        }
        let revision = import.revision_after(changes);
        Ok((import, revision, Some(note)))
    }

    /// The flags of a member that joined name only those before it, as kubeadm writes them.
    /// Moving to fewer members is legitimate too, so this is no refusal.
    pub(crate) fn warn_of_fewer_members(&self, old_count: usize) -> Result<(), Failure> {
        let founder = self.founder()?;
        let count = founder.members().count();
        if count >= old_count {
            return Ok(());
        }
        let text = format!(
            "Warning: the data is of a cluster of {old_count} members, but --initial-cluster \
             founds one of {count}. Members that are imported with different lists form separate \
             clusters. Unless the cluster is meant to shrink, remove {} and import again, with \
             the same list of all members on each.\n",
            self.data_directory
        );
        crate::output::write(text.as_bytes())
    }

    /// What to tell the operator, or the refusal of a file that lacks writes.
    fn judge_wal(&self, path: &Path, wal: WalCheck) -> Result<String, Failure> {
        match wal {
            WalCheck::Complete => Ok("The file holds every write of etcd's log.".to_owned()),
            WalCheck::Unverified => Ok(format!("{UNVERIFIED} {TAKE_A_SNAPSHOT}.")),
            WalCheck::Incomplete(loss) if self.accepts_missing_writes => {
                Ok(format!("Warning: {loss}. They are NOT imported."))
            }
            WalCheck::Incomplete(loss) => {
                let text = format!(
                    "{}: {loss}. `quoinctl import --from-etcd=<data directory>` replays the log. \
                     {TAKE_A_SNAPSHOT}; --accept-missing-writes goes on without them",
                    path.display()
                );
                Err(Failure::new(STATUS_ERROR, text))
            }
        }
    }

    fn tell(&self, import: &Import, founder: &Founder, changes: Changes) {
        let revision = import.revision_after(changes);
        if changes.skipped_revisions > 0 {
            let fields = [
                ("latest-revision", json!(import.revision)),
                ("bump-amount", json!(changes.skipped_revisions)),
                ("new-latest-revision", json!(revision)),
            ];
            log::console("bumping latest revision", &fields);
        }
        if changes.is_compacted {
            log::console(
                "marking revision compacted",
                &[("revision", json!(revision))],
            );
        }
        for (id, _name, peer_urls) in founder.members() {
            let fields = [
                ("cluster-id", json!(format!("{:x}", founder.cluster_id()))),
                ("local-member-id", json!("0")),
                ("added-peer-id", json!(format!("{id:x}"))),
                ("added-peer-peer-urls", json!(peer_urls)),
                ("added-peer-is-learner", json!(false)),
            ];
            log::console("added member", &fields);
        }
        let is_old = |id: u64| import.old_member_ids.contains(&format!("{id:x}"));
        if founder.members().any(|(id, ..)| is_old(id)) {
            log::console(SAME_IDS, &[]);
        }
        if import.alarms_count > 0 {
            let kept = [("alarms", json!(import.alarms_count))];
            log::console(
                "alarms of the file are kept, see quoinctl alarm list",
                &kept,
            );
        }
        if !import.corrupt_member_ids().all(is_old) {
            log::console(FENCED, &[]);
        }
        if import.has_auth {
            let text = match self.accepts_no_auth {
                true => "authentication is kept switched on but is NOT enforced",
                false => "authentication stays on, with the users and roles of the file",
            };
            log::console(text, &[]);
        }
    }

    pub(crate) fn log_fields(&self, path: &Path) -> [(&'static str, Value); 3] {
        [
            ("path", json!(path.display().to_string())),
            ("wal-dir", json!(self.wal_directory)),
            ("data-dir", json!(self.data_directory)),
        ]
    }

    pub(crate) fn report(&self, import: &Import, revision: i64) -> String {
        let compacted = match import.compact_revision {
            _ if revision > import.revision => format!("compacted up to {revision}"),
            Some(compacted) => format!("compacted up to {compacted}"),
            None => "never compacted".to_owned(),
        };
        format!(
            "Imported into {}: revision {revision}, {compacted}, {} leases, {} users, {} alarms\n\
             Start the member with the same --name, --initial-cluster, \
             --initial-cluster-token and --initial-advertise-peer-urls.\n",
            self.data_directory, import.leases_count, import.users_count, import.alarms_count
        )
    }
}

const FENCED: &str = "warning: the file has the alarm CORRUPT for no member, which is how quoin \
                      fences an etcd; if so, that cluster has later writes";
/// Ids come from peer URLs and token: with the same ones, an old member passes for a new one.
const SAME_IDS: &str = "members have the ids that they had in the old cluster: never start one \
    on its old data again, it could replace what is restored; another --initial-cluster-token \
    gives them new ids";

const UNVERIFIED: &str = "Warning: the file is no snapshot but etcd's own database, and no log \
    that reaches its end was found (--etcd-wal-dir names one). If etcd was killed or was running \
    when the file was copied, its last acknowledged writes are missing.";

const TAKE_A_SNAPSHOT: &str = "For a whole file, start etcd on its directory again, with enough \
    members for a quorum, run `etcdctl snapshot save etcd.db`, and use etcd.db";

/// Passed on as they are.
const FLAGS_OF_THE_SERVER: [&str; 7] = [
    "encryption-key-file",
    "wal-dir",
    "name",
    "initial-cluster",
    "initial-cluster-token",
    "initial-advertise-peer-urls",
    "backend-engine",
];
