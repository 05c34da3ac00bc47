//! Who this member is.
//!
//! On first boot the ids are computed from the initial cluster, static or found by
//! DNS, or told by the cluster that is joined, and written to `member/identity.json`, in one atomic
//! step before anything else is created. From then on that file decides, whatever
//! the flags say: as with etcd, `--initial-cluster` and its companions count on
//! first boot only.

use std::{fs, path::Path};

use quoin_base::{
    config::{ClusterState, ServerConfig},
    hosts::Hosts,
};
use quoin_failpoint::failpoint;
use quoin_offline::{
    identity::{FILE_NAME, Ids, read, write},
    identity_error::IdentityError,
    pairing::has_log,
};
use quoin_raft::{LogExamination, LogId, Origin};
use quoin_state::cluster::origin;
use quoin_store::backend::Recovered;

use super::{
    discovery, founding,
    join::{self, Joined},
};
use crate::peer::PeerNetwork;

/// Ids of the cluster and its first members.
#[derive(Debug, Clone)]
pub(super) struct Identity {
    pub(super) cluster_id: u64,
    pub(super) member_id: u64,
    /// The cluster or an enrolment has given the member its id.
    pub(super) has_joined: bool,
    /// The first membership, used by Raft on first boot only. Empty for a member
    /// that joined: it waits for the leader, however often it starts.
    pub(super) members: Vec<quoin_raft::Member>,
    /// Peer URLs of the others in the initial cluster.
    pub(super) contacts: Vec<String>,
}

impl Identity {
    /// Reads the identity below `config.member_directory()`, or finds it out and
    /// stores it on first boot.
    pub(super) async fn open(
        config: &ServerConfig,
        network: &PeerNetwork,
    ) -> Result<Self, IdentityError> {
        let path = config.member_directory().join(FILE_NAME);
        let stored = read(&path)?;
        // Without a log there is still a first membership to write.
        let is_first_boot = stored.is_none() || !has_log(&config.wal_directory);
        let discovered;
        let config = if is_first_boot && config.discovers() {
            discovered = discovery::discover(config).await?;
            &discovered
        } else {
            config
        };
        if let Some((ids, _)) = stored {
            let (cluster_id, member_id) = (ids.cluster_id, ids.member_id);
            // The file may have outlived the log, and the state be too young to tell.
            if is_first_boot
                && founding::has_run_before(config, network, cluster_id, member_id).await
            {
                let path = config.wal_directory.display().to_string();
                return Err(IdentityError::LogMissing { path, member_id });
            }
            return Ok(Self::of(ids, config));
        }
        config
            .await_first_boot(&mut Hosts::system())
            .map_err(IdentityError::FirstBoot)?;
        let (ids, origin) = match config.initial_cluster_state {
            // The state may be a restored one, so `open_origin` derives its origin.
            ClusterState::New if config.member_directory().join("backend").exists() => {
                (founded(config, network).await?, Origin::default())
            }
            ClusterState::New => (founded(config, network).await?, origin::empty()),
            ClusterState::Existing => joined(config, network).await?,
        };
        check_readable(&config.wal_directory)?;
        let of_log = || LogExamination::open(&config.wal_directory).ok()?.identity();
        let is_foreign = |it| it != (ids.cluster_id, ids.member_id);
        if has_log(&config.wal_directory) && of_log().is_some_and(is_foreign) {
            // The log is about to refuse these ids, and the file would overrule corrected flags.
            return Ok(Self::of(ids, config));
        }
        failpoint!("bootstrap-identity-before-write", |text| Err(
            quoin_offline::identity::failed(&path, std::io::Error::other(text))
        ));
        write(&path, ids, &origin)?;
        failpoint!("bootstrap-identity-after-write");
        Ok(Self::of(ids, config))
    }

    /// Asks DNS for the first members again, if a log that is still new needs them: an
    /// earlier start may have ended when it had made the log, and before it wrote them.
    pub(super) async fn find_founders(
        &mut self,
        config: &ServerConfig,
    ) -> Result<(), IdentityError> {
        if !self.members.is_empty() || !config.discovers() {
            return Ok(());
        }
        let stored = Ids::read(&config.member_directory())?;
        if let Some(ids) = stored.filter(|ids| !ids.joined) {
            *self = Self::of(ids, &discovery::discover(config).await?);
        }
        Ok(())
    }

    fn of(ids: Ids, config: &ServerConfig) -> Self {
        let first = if ids.joined {
            Vec::new()
        } else {
            config.bootstrap_members().0
        };
        let members = first.into_iter().map(|member| quoin_raft::Member {
            id: member.id,
            // In DNS nobody but the member itself is named.
            name: if config.discovery_srv.is_empty() {
                member.name
            } else {
                String::new()
            },
            peer_urls: member.peer_urls,
            is_learner: false,
        });
        Self {
            cluster_id: ids.cluster_id,
            member_id: ids.member_id,
            has_joined: ids.joined,
            members: members.collect(),
            contacts: config.other_peer_urls(),
        }
    }
}

/// The stored origin of the member. Where an older build stored none, derives it from the
/// checkpoint and stores it: a later checkpoint may no longer show it.
pub(super) fn open_origin(
    config: &ServerConfig,
    state: &Recovered,
    log_end: Option<LogId>,
) -> Result<Origin, IdentityError> {
    let path = config.member_directory().join(FILE_NAME);
    let Some((ids, stored)) = read(&path)? else {
        return Ok(Origin::default());
    };
    match origin::derive(state, log_end, ids.joined) {
        Some(derived) if stored.fingerprint == 0 => write(&path, ids, &derived).map(|()| derived),
        _ => Ok(stored),
    }
}

/// Refuses a log whose ids cannot be compared for want of a permission.
fn check_readable(log: &Path) -> Result<(), IdentityError> {
    let paths = fs::read_dir(log)
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path());
    paths
        .filter(|it| it.extension().is_some_and(|suffix| suffix == "wal"))
        .try_for_each(|it| {
            fs::File::open(&it)
                .map(drop)
                .map_err(|error| quoin_offline::identity::failed(&it, error))
        })
}

/// The ids of a member of a new cluster, unless it has run before.
async fn founded(config: &ServerConfig, network: &PeerNetwork) -> Result<Ids, IdentityError> {
    let ids = found(config)?;
    let (cluster_id, member_id) = (ids.cluster_id, ids.member_id);
    if founding::has_run_before(config, network, cluster_id, member_id).await {
        return Err(IdentityError::Bootstrapped { member_id });
    }
    Ok(ids)
}

/// The ids that the initial cluster gives this member.
fn found(config: &ServerConfig) -> Result<Ids, IdentityError> {
    let (members, cluster_id) = config.bootstrap_members();
    let own = members.iter().find(|member| member.name == config.name);
    let own = own.ok_or_else(|| {
        IdentityError::FirstBoot("the initial cluster does not name this member".to_owned())
    })?;
    Ok(Ids {
        cluster_id,
        member_id: own.id,
        joined: false,
    })
}

/// The ids of a member of a running cluster.
async fn joined(
    config: &ServerConfig,
    network: &PeerNetwork,
) -> Result<(Ids, Origin), IdentityError> {
    let Joined {
        cluster_id,
        member_id,
        origin,
    } = join::join(config, &network.transport(), &mut Hosts::system()).await?;
    let ids = Ids {
        cluster_id,
        member_id,
        joined: true,
    };
    Ok((ids, origin::inherited(origin)))
}
