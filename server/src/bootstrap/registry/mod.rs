//! v3 discovery: the members of a new cluster meet in the keys of another cluster.
//!
//! The operator writes the cluster's size to `/_etcd/registry/TOKEN/_config/size`. Each member
//! writes `name=url` below `/_etcd/registry/TOKEN/members/` and waits for the others. The
//! first `size` entries by creation revision are the initial cluster. Keys, rules and error
//! texts are etcd's. Source: etcd 3.7.

mod session;

use std::time::Duration;

use quoin_base::backoff::Backoff;
use quoin_base::config::{
    ClusterState, InitialMember, RegistryConfig, ServerConfig, Url, member_id,
};
use quoin_base::error_chain::error_chain;
use quoin_offline::identity_error::{REGISTRY_SIZE_MAX, RegistryError};
use quoin_proto::mvccpb::KeyValue;
use tonic::Status;

use self::session::{Dialer, Session};

/// Why one attempt at one endpoint ended.
enum Failure {
    Retry(String),
    Fatal(RegistryError),
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        Self::Fatal(error)
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self::Retry(match std::error::Error::source(&status) {
            Some(source) => error_chain(source),
            None => status.message().to_owned(),
        })
    }
}

/// Registers this member and returns the initial cluster once it is complete. Tries the
/// endpoints in turn, without end, while the registry cannot be reached.
pub(super) async fn join(
    config: &ServerConfig,
    registry: &RegistryConfig,
) -> Result<Vec<InitialMember>, RegistryError> {
    if config.initial_cluster_state == ClusterState::Existing {
        return Err(RegistryError::Existing);
    }
    let dialer = Dialer::new(registry)?;
    let own = Registration::new(config, &registry.token);
    let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
    loop {
        for endpoint in &registry.endpoints {
            match attempt(&dialer, endpoint, &own).await {
                Ok(members) => return Ok(members),
                Err(Failure::Retry(error)) => {
                    tracing::warn!(%endpoint, error, "retry connecting to discovery service");
                }
                Err(Failure::Fatal(error)) => {
                    if matches!(error, RegistryError::Full) {
                        tracing::warn!("failed to bootstrap; discovery token was already used");
                        tracing::warn!(
                            "do not reuse discovery token; generate a new one to bootstrap a \
                             cluster"
                        );
                    }
                    return Err(error);
                }
            }
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
}

/// This member's entry, and the keys around it.
struct Registration {
    size_key: String,
    members_prefix: String,
    key: String,
    value: String,
}

impl Registration {
    fn new(config: &ServerConfig, token: &str) -> Self {
        let urls = config.advertise_peer_urls.iter().map(Url::to_string);
        let urls: Vec<String> = urls.collect();
        let pairs: Vec<String> = urls
            .iter()
            .map(|url| format!("{}={url}", config.name))
            .collect();
        let root = format!("/_etcd/registry/{}", token.trim_matches('/'));
        Self {
            size_key: format!("{root}/_config/size"),
            members_prefix: format!("{root}/members/"),
            key: format!("{root}/members/{:x}", member_id(&urls, token, None)),
            value: pairs.join(","),
        }
    }
}

async fn attempt(
    dialer: &Dialer<'_>,
    endpoint: &Url,
    own: &Registration,
) -> Result<Vec<InitialMember>, Failure> {
    let session = dialer.open(endpoint).await?;
    let size = size(&session, &own.size_key).await?;
    let mut is_registered = false;
    loop {
        let (mut entries, revision) = session.list(&own.members_prefix).await?;
        entries.retain(|entry| entry.value.contains(&b'='));
        entries.sort_by_key(|entry| entry.create_revision);
        entries.truncate(size);
        let is_listed = entries.iter().any(|entry| entry.key == own.key);
        if entries.len() == size && !is_listed {
            return Err(RegistryError::Full.into());
        }
        let others = entries.iter().filter(|entry| entry.key != own.key);
        // Before registering too, so that a member with a taken name does not use up a place.
        let members = members(others, &own.value)?;
        if !is_registered || !is_listed {
            session.put(&own.key, &own.value).await?;
            is_registered = true;
            tracing::info!(
                memberKey = own.key,
                memberInfo = own.value,
                "register member itself successfully"
            );
        } else if entries.len() == size {
            return Ok(members);
        } else {
            tracing::info!(
                clusterSize = size,
                "found-peers" = entries.len(),
                "waiting for peers from discovery service"
            );
            session.changed(&own.members_prefix, revision + 1).await?;
        }
    }
}

async fn size(session: &Session, key: &str) -> Result<usize, Failure> {
    let value = session.get(key).await?;
    let value = value.ok_or_else(|| RegistryError::SizeNotFound(key.to_owned()))?;
    let size = String::from_utf8_lossy(&value).parse().ok();
    let size = size.filter(|size| (1..=REGISTRY_SIZE_MAX).contains(size));
    Ok(size.ok_or_else(|| RegistryError::BadSize(key.to_owned()))?)
}

/// The other members and this one, sorted by name.
fn members<'a>(
    others: impl Iterator<Item = &'a KeyValue>,
    own: &str,
) -> Result<Vec<InitialMember>, RegistryError> {
    let mut members = vec![member(own)?];
    for entry in others {
        let member = member(String::from_utf8_lossy(&entry.value).trim())?;
        if members.iter().any(|other| other.name == member.name) {
            return Err(RegistryError::NameTaken(member.name));
        }
        members.push(member);
    }
    members.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(members)
}

/// Parses `name=url[,name=url]`.
fn member(value: &str) -> Result<InitialMember, RegistryError> {
    let (name, _) = value.split_once('=').unwrap_or_default();
    let urls = value.split(',');
    let urls = urls.map(|pair| pair.split_once('=').map_or(pair, |(_, url)| url));
    let urls: Result<Vec<Url>, _> = urls.map(Url::parse).collect();
    let mut peer_urls = urls.map_err(|error| RegistryError::InvalidUrl(error.to_string()))?;
    peer_urls.sort_by(|one, other| one.as_str().cmp(other.as_str()));
    Ok(InitialMember {
        name: name.to_owned(),
        peer_urls,
    })
}

/// First pause after all endpoints have failed; it doubles with each round.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
