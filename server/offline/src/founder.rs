//! Who a new directory is made for.
//!
//! Described by the server's own flags, checked by the server's own rules: the
//! ids are those that a first boot with these flags would compute. So members
//! that are made on different machines from one file, with one
//! `--initial-cluster`, find each other.

use std::path::{Path, PathBuf, absolute};

use quoin_base::{
    config::{self, LoadError, ServerConfig},
    hosts::Hosts,
};
use quoin_store::{backend::EngineKind, encryption::KeyFile};

use crate::{error::OfflineError, identity::Ids};

const DEFAULT_CLUSTER_FLAG: &str = "--initial-cluster=default=http://localhost:2380";

/// A first member of a cluster that is made from a state.
#[derive(Debug, Clone)]
pub struct Founder {
    /// Where it is to live.
    pub(crate) data_directory: PathBuf,
    /// Directory of the log, if it is not below `data_directory`.
    pub(crate) wal_directory: Option<PathBuf>,
    /// The caller has yet to move the member into place, so a separate log keeps its mark.
    pub(crate) is_staged: bool,
    pub(crate) engine: EngineKind,
    /// Encrypts the directory, if there is one.
    pub(crate) key: Option<KeyFile>,
    pub(crate) ids: Ids,
    /// What the ids were made with.
    pub(crate) token: String,
    /// All first members of the cluster.
    pub(crate) members: Vec<quoin_raft::Member>,
}

impl Founder {
    /// Reads flags of `quoin`, each `--name=value`: `--data-dir`, `--wal-dir`, `--name`,
    /// `--initial-cluster`, `--initial-cluster-token`,
    /// `--initial-advertise-peer-urls`, `--backend-engine`, `--encryption-key-file`. Neither
    /// environment nor other flags count.
    ///
    /// # Errors
    /// [`OfflineError::Flags`] with the server's text.
    pub fn from_flags(flags: &[String]) -> Result<Self, OfflineError> {
        Self::resolving(flags, Hosts::system())
    }

    /// The same without DNS, for the fuzzer.
    #[doc(hidden)]
    pub fn from_flags_offline(flags: &[String]) -> Result<Self, OfflineError> {
        Self::resolving(flags, Hosts::offline())
    }

    fn resolving(flags: &[String], mut hosts: Hosts) -> Result<Self, OfflineError> {
        let loaded = config::load(flags, &[]).map_err(|error| OfflineError::Flags(text(error)))?;
        let mut config = loaded.config;
        // The server replaces this default by its own name and URLs. Here that would hide a
        // forgotten flag, and turn each restored member into a cluster of its own.
        if flags.iter().any(|flag| flag == DEFAULT_CLUSTER_FLAG) {
            let is_default = |member: &config::InitialMember| member.name == "default";
            config.initial_cluster.retain(is_default);
        }
        let checked = config.await_first_boot(&mut hosts);
        checked.map_err(OfflineError::Flags)?;
        let (members, cluster_id) = config.bootstrap_members();
        let own = members.iter().find(|member| member.name == config.name);
        let member_id = own.map(|member| member.id).unwrap_or_default();

        let members = members.into_iter().map(|member| quoin_raft::Member {
            id: member.id,
            name: member.name,
            peer_urls: member.peer_urls,
            is_learner: false,
        });
        let ids = Ids {
            cluster_id,
            member_id,
            joined: false,
        };
        Self::new(&config, ids, members.collect())
    }

    /// A founder with the directories, engine, key and token of `config`.
    pub(crate) fn new(
        config: &ServerConfig,
        ids: Ids,
        members: Vec<quoin_raft::Member>,
    ) -> Result<Self, OfflineError> {
        let key = config.encryption_key_file.as_deref().map(KeyFile::read);
        Ok(Self {
            engine: engine(config)?,
            wal_directory: separate_log(config)?,
            data_directory: config.data_directory.clone(),
            is_staged: false,
            token: config.initial_cluster_token.clone(),
            key: key.transpose()?,
            ids,
            members,
        })
    }

    /// Where the member is made.
    #[doc(hidden)]
    pub fn data_directory(&self) -> &Path {
        &self.data_directory
    }

    /// Id of the new cluster.
    pub fn cluster_id(&self) -> u64 {
        self.ids.cluster_id
    }

    /// Id of this member in it.
    pub fn member_id(&self) -> u64 {
        self.ids.member_id
    }

    /// The fingerprint of the data in the member's directory, once that is made. Blocks.
    pub fn origin(&self) -> Option<u64> {
        let path = self
            .data_directory
            .join("member")
            .join(crate::identity::FILE_NAME);
        let (_, origin) = crate::identity::read(&path).ok()??;
        Some(origin.fingerprint)
    }

    /// The owner that its backend records.
    pub(crate) fn owner(&self) -> quoin_store::backend::Identity {
        quoin_store::backend::Identity {
            cluster_id: self.ids.cluster_id,
            member_id: self.ids.member_id,
        }
    }

    /// Id, name and peer URLs of every first member.
    pub fn members(&self) -> impl Iterator<Item = (u64, &str, &[String])> {
        let members = self.members.iter();
        members.map(|member| (member.id, member.name.as_str(), member.peer_urls.as_slice()))
    }
}

/// The engine that `--backend-engine` names, which must keep its data on disk.
fn engine(config: &ServerConfig) -> Result<EngineKind, OfflineError> {
    match config.backend.engine.map(Into::into).unwrap_or_default() {
        EngineKind::Memory => {
            let text = "--backend-engine=memory keeps nothing on disk; choose redb or sled";
            Err(OfflineError::Flags(text.to_owned()))
        }
        engine => Ok(engine),
    }
}

/// The directory of the log, if it is not made with the rest of the member: where it would
/// be without the flag it is, for the member directory gets its name when all is in it.
pub(crate) fn separate_log(config: &ServerConfig) -> Result<Option<PathBuf>, OfflineError> {
    let whole = |path: &Path| absolute(path).map_err(OfflineError::io("find", path));
    let wal = whole(&config.wal_directory)?;
    match wal.strip_prefix(whole(&config.member_directory())?) {
        Err(_) => Ok(Some(config.wal_directory.clone())),
        Ok(inside) if inside == Path::new("wal") => Ok(None),
        Ok(_) => Err(OfflineError::Flags(format!(
            "--wal-dir={} is in the directory that is to be made; choose one outside of it",
            config.wal_directory.display()
        ))),
    }
}

fn text(error: LoadError) -> String {
    match error {
        LoadError::Syntax(text) => text.trim_end().to_owned(),
        LoadError::Refused { error, .. } => error,
        LoadError::Fatal { notice, .. } => notice
            .fields
            .into_iter()
            .find(|(name, _)| name == "error")
            .map_or(notice.message, |(_, text)| text),
        LoadError::HelpWanted | LoadError::VersionWanted => {
            "--help and --version describe no member".to_owned()
        }
    }
}
