//! The gateway's addresses: the endpoints, from flags or DNS, and where it listens.
//!
//! The texts of refusals are etcd's where it has one.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use quoin_discovery::{Endpoint, Resolver};
use quoin_raft::transport::{TcpDialer, address_of};
use quoin_tls::{Connector, Credentials, Settings};
use tokio::net::lookup_host;

use super::arguments::Arguments;
use super::balancer::Target;

/// The endpoints to forward to; at least one.
pub(super) async fn find(arguments: &Arguments) -> Result<Vec<Target>, String> {
    let domain = arguments.discovery_srv.as_deref();
    let Some(domain) = domain.filter(|domain| !domain.is_empty()) else {
        return arguments.endpoints.iter().map(|text| parse(text)).collect();
    };
    // The lookup blocks, but nothing else runs yet.
    let found = Resolver::system().endpoints(domain, &arguments.discovery_srv_name);
    let mut found = found.map_err(|error| error.to_string())?;
    if !arguments.insecure_discovery {
        found = verified(found, domain, arguments).await?;
    }
    let target = |endpoint: &Endpoint| Target {
        address: address_of(&endpoint.url()).to_owned(),
        priority: endpoint.service.priority,
        weight: endpoint.service.weight,
    };
    Ok(found.iter().map(target).collect())
}

fn parse(text: &str) -> Result<Target, String> {
    let address = address_of(text.trim());
    match address.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(Target {
            address: address.to_owned(),
            priority: 0,
            weight: 0,
        }),
        _ => Err(format!(
            "error parsing endpoint {text:?}: expected host:port"
        )),
    }
}

/// The endpoints that present a trusted certificate for `domain`. DNS alone proves nothing.
async fn verified(
    found: Vec<Endpoint>,
    domain: &str,
    arguments: &Arguments,
) -> Result<Vec<Endpoint>, String> {
    let settings = Settings {
        trusted_ca: arguments.trusted_ca_file.clone().map(Into::into),
        ..Settings::default()
    };
    let credentials = Credentials::load(settings).map_err(|error| error.to_string())?;
    let connector = credentials.connector(&["h2"]);
    let checks = found
        .iter()
        .map(|endpoint| verify(&connector, endpoint, domain));
    let checks = join_all(checks).await;
    let mut passed = Vec::new();
    for (endpoint, check) in found.into_iter().zip(checks) {
        match check {
            Ok(()) => passed.push(endpoint),
            Err(error) => {
                let endpoint = endpoint.url();
                tracing::warn!(endpoint, %error, "failed to validate discovered endpoints");
            }
        }
    }
    if passed.is_empty() {
        return Err(format!(
            "no endpoints found: none has a trusted certificate for {domain}; set \
             --trusted-ca-file, or --insecure-discovery to use them unverified"
        ));
    }
    Ok(passed)
}

async fn verify(connector: &Connector, endpoint: &Endpoint, domain: &str) -> io::Result<()> {
    if !endpoint.is_tls {
        return Err(io::Error::other("it is listed without TLS"));
    }
    let handshake = async {
        let stream = TcpDialer::default()
            .connect(address_of(&endpoint.url()))
            .await?;
        connector.connect(domain, stream).await?;
        Ok(())
    };
    tokio::time::timeout(VERIFY_TIMEOUT, handshake).await?
}

/// The addresses behind `--listen-addr`; an empty host means all of them.
pub(super) async fn listen_addresses(text: &str) -> Result<Vec<SocketAddr>, String> {
    let host = if text.starts_with(':') { "0.0.0.0" } else { "" };
    let found = lookup_host(format!("{host}{text}")).await;
    let invalid = |error| format!("failed to validate listen address: {text}: {error}");
    Ok(found.map_err(invalid)?.collect())
}

/// Refuses an endpoint that is the gateway itself. A name that does not resolve yet is allowed.
pub(super) async fn refuse_loop(
    targets: &[Target],
    listen: &[SocketAddr],
    listen_text: &str,
) -> Result<(), String> {
    let is_own = |found: &SocketAddr| {
        // Only an address of this machine can be bound.
        let is_local = || std::net::UdpSocket::bind((found.ip(), 0)).is_ok();
        let mut same_port = listen.iter().filter(|own| own.port() == found.port());
        same_port.any(|own| own == found || (own.ip().is_unspecified() && is_local()))
    };
    for Target { address, .. } in targets {
        let mut found = lookup_host(address).await.into_iter().flatten();
        if let Some(found) = found.find(is_own) {
            return Err(format!(
                "SRV or endpoint ({address}->{found}) should not resolve to the gateway listen \
                 addr ({listen_text})"
            ));
        }
    }
    Ok(())
}

/// Limit of the dial and handshake that verify one endpoint.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(5);
