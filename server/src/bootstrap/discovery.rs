//! The initial cluster as DNS lists it (`--discovery-srv`), or as a `registry` does.
//!
//! Two services are asked for and their answers put together: members that speak
//! TLS, and those that do not. Whoever has one of this member's own addresses is this
//! member; the others have numbers for names, which nobody else sees. Rules and
//! texts are etcd's. Source: etcd 3.7.

use std::{
    collections::BTreeMap,
    net::{SocketAddr, ToSocketAddrs},
};

use quoin_base::config::{InitialMember, ServerConfig, Url};
use quoin_discovery::{LookupError, Resolver, Service, service_name, with_suffix};
use quoin_offline::identity_error::DiscoveryError;

use super::registry;

/// The configuration with the initial cluster that DNS or the registry lists.
///
/// # Errors
/// See [`DiscoveryError`].
pub(super) async fn discover(config: &ServerConfig) -> Result<ServerConfig, DiscoveryError> {
    let mut config = config.clone();
    if let Some(settings) = &config.registry {
        config.initial_cluster = registry::join(&config, settings).await?;
        let cluster = config.initial_cluster_text();
        tracing::info!(cluster, "discovery joined cluster successfully");
        return Ok(config);
    }
    let lookup = move || discover_with(&Resolver::system(), config);
    let joined = tokio::task::spawn_blocking(lookup).await;
    joined.map_err(|error| DiscoveryError::Aborted(error.to_string()))?
}

fn discover_with(
    resolver: &Resolver,
    mut config: ServerConfig,
) -> Result<ServerConfig, DiscoveryError> {
    let (domain, suffix) = (&config.discovery_srv, &config.discovery_srv_name);
    let secure = ask(resolver, SECURE, suffix, domain);
    let plain = ask(resolver, PLAIN, suffix, domain);
    let services: Vec<(&str, Service)> = match (secure, plain) {
        (Err(one), Err(other)) => return Err(DiscoveryError::NotFound(vec![one, other])),
        (secure, plain) => {
            let secure = secure.into_iter().flatten().map(|found| ("https", found));
            let plain = plain.into_iter().flatten().map(|found| ("http", found));
            secure.chain(plain).collect()
        }
    };
    config.initial_cluster = members(&config, &services)?;
    tracing::info!(
        discovery_srv = %config.discovery_srv,
        initial_cluster = %config.initial_cluster_text(),
        "got the initial cluster from DNS"
    );
    Ok(config)
}

fn ask(
    resolver: &Resolver,
    service: &str,
    suffix: &str,
    domain: &str,
) -> Result<Vec<Service>, String> {
    let name = service_name(service, suffix, domain);
    resolver.services(&name).map_err(|error: LookupError| {
        let service = with_suffix(service, suffix);
        format!("error querying DNS SRV records for _{service} {error}")
    })
}

/// One member per record, this one under its own name.
fn members(
    config: &ServerConfig,
    services: &[(&str, Service)],
) -> Result<Vec<InitialMember>, DiscoveryError> {
    let advertised = config.advertise_peer_urls.iter();
    let mut own: BTreeMap<SocketAddr, Vec<&Url>> = BTreeMap::new();
    for url in advertised {
        for address in addresses(url.host(), url.port()) {
            own.entry(address).or_default().push(url);
        }
    }
    let (mut own_urls, mut mismatch) = (Vec::new(), None);
    let mut members = Vec::new();
    for (scheme, service) in services {
        let (target, port) = (service.target.as_str(), service.port);
        let url = Url::parse(&format!("{scheme}://{target}:{port}"));
        let url = url.map_err(|error| DiscoveryError::Target {
            target: target.to_owned(),
            port,
            reason: error.to_string(),
        })?;
        // A name that is not known yet may be that of a member that is not up yet.
        if let Some(advertised) = addresses(target, port).find_map(|address| own.get(&address)) {
            if advertised.iter().all(|own| own.scheme() != url.scheme()) {
                let advertised: Vec<&str> = advertised.iter().map(|own| own.as_str()).collect();
                mismatch = Some(DiscoveryError::Scheme {
                    listed: url.to_string(),
                    advertised: advertised.join(","),
                });
                continue;
            }
            own_urls.push(url);
        } else {
            members.push(InitialMember {
                name: members.len().to_string(),
                peer_urls: vec![url],
            });
        }
    }
    if own_urls.is_empty() {
        let name = config.name.clone();
        return Err(mismatch.unwrap_or(DiscoveryError::NotListed { name }));
    }
    if let Some(other) = members.iter_mut().find(|other| other.name == config.name) {
        // A member that is called like the number of another one.
        other.name = format!("{}.", other.name);
    }
    members.push(InitialMember {
        name: config.name.clone(),
        peer_urls: own_urls,
    });
    members.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(members)
}

fn addresses(host: &str, port: u16) -> impl Iterator<Item = SocketAddr> {
    (host, port).to_socket_addrs().into_iter().flatten()
}

/// The service of members that speak TLS.
const SECURE: &str = "etcd-server-ssl";
/// The service of those that do not.
const PLAIN: &str = "etcd-server";

#[cfg(test)]
#[path = "discovery_tests.rs"]
mod tests;
