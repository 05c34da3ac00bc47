//! Loads a member's certificates, generating them for auto TLS, and reports their expiry.

use std::sync::atomic::{AtomicBool, Ordering};
use std::{sync::Arc, time::Duration};

use quoin_base::{
    config::{ServerConfig, TlsEndpoint, Url},
    task_set::TaskSet,
    telemetry::metrics::{Metrics, SourceKind},
};
use quoin_raft::storage::create_directory;
use quoin_tls::{Acceptor, Connector, Credentials, Expiry};

use super::start_error::StartError;
use crate::peer::SourceDialer;

const DAY_SECONDS: i64 = 86_400;
/// A certificate with fewer days left gets a warning each day.
const WARNING_DAYS: i64 = 30;
/// Files are looked at this often even without a handshake, so that metrics and warnings follow.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// A certificate that a new list revokes loses its open connections within this time.
const REVOCATION_INTERVAL: Duration = Duration::from_secs(1);

/// The loaded TLS settings of a member.
#[derive(Clone, Debug)]
pub(super) struct Tls {
    /// `None` if no client or metrics listener uses TLS.
    client: Option<Credentials>,
    /// Present even without a certificate: a plain-text member may dial `https` peers.
    peer: Credentials,
    /// `None` without `--follow`.
    pub(super) follow: Option<Credentials>,
}

impl Tls {
    /// Reads every file that the listeners, the peer transport and `--follow` need.
    pub(super) fn load(config: &ServerConfig) -> Result<Self, StartError> {
        let peer = credentials(config, "peer", &config.tls.peer, &config.listen_peer_urls)?;
        let client_urls = [
            config.listen_client_urls.as_slice(),
            &config.listen_client_http_urls,
            &config.listen_metrics_urls,
        ]
        .concat();
        let load_client = || credentials(config, "client", &config.tls.client, &client_urls);
        let client = client_urls.iter().any(Url::is_tls).then(load_client);
        let follow = config
            .extended()
            .follow
            .as_ref()
            .map(SourceDialer::credentials);
        Ok(Self {
            client: client.transpose()?,
            peer,
            follow: follow.transpose().map_err(StartError::Follow)?,
        })
    }

    /// The peer acceptor and connector. The acceptor is `None` without a peer certificate, and the
    /// configuration then has no TLS peer listener.
    pub(super) fn peer(&self, alpn: &[&str]) -> (Option<Acceptor>, Connector) {
        (self.peer.acceptor(alpn).ok(), self.peer.connector(alpn))
    }

    /// The credentials of the client and metrics listeners.
    pub(super) fn client(&self) -> Option<Credentials> {
        self.client.clone()
    }

    /// Exports the days until each certificate file expires, and warns when they are few. Reloads
    /// revocation lists without waiting for a handshake.
    pub(super) fn watch_expiry(&self, metrics: &Metrics, tasks: &TaskSet) {
        let client = self.client.iter().map(|client| ("client", client));
        let follow = self.follow.iter().map(|follow| ("follow", follow));
        for (side, credentials) in client.chain([("peer", &self.peer)]).chain(follow) {
            let expiries = credentials.expiries();
            for Expiry { kind, .. } in &expiries {
                let (credentials, kind) = (credentials.clone(), *kind);
                let days_left = move || {
                    let own = credentials
                        .expiries()
                        .into_iter()
                        .find(|one| one.kind == kind);
                    own.map_or(f64::NAN, |own| own.seconds_left as f64 / DAY_SECONDS as f64)
                };
                metrics.add_source(
                    SourceKind::Gauge,
                    "quoin_tls_certificate_expiry_days",
                    "Days until a certificate file in use expires; negative afterwards.",
                    &[("kind", kind), ("side", side)],
                    days_left,
                );
            }
            if !expiries.is_empty() {
                let (watched, hangs) = (credentials.clone(), Arc::new(AtomicBool::new(false)));
                let warnings = warn(side, credentials.clone(), Arc::clone(&hangs));
                metrics.add_source(
                    SourceKind::Gauge,
                    "quoin_tls_reload_failing",
                    "1 while a TLS file cannot be loaded, so that the member would not start.",
                    &[("side", side)],
                    move || f64::from(watched.has_unusable_file() || hangs.load(Ordering::Relaxed)),
                );
                tasks.spawn_until_stopped("certificate expiry", warnings);
            }
            if credentials.settings().crl.is_some() {
                tasks.spawn_until_stopped("revocation lists", reload(credentials.clone()));
            }
        }
    }
}

async fn reload(credentials: Credentials) {
    loop {
        tokio::time::sleep(REVOCATION_INTERVAL).await;
        credentials.refresh_revocations().await;
    }
}

async fn warn(side: &'static str, credentials: Credentials, hangs: Arc<AtomicBool>) {
    let mut warned = Vec::new();
    loop {
        let before = std::mem::take(&mut warned);
        for expiry in credentials.expiries() {
            let days = expiry.seconds_left.div_euclid(DAY_SECONDS);
            if days < WARNING_DAYS && !before.contains(&(expiry.kind, days)) {
                let state = if days < 0 {
                    "has expired"
                } else {
                    "expires soon"
                };
                tracing::warn!(
                    side,
                    kind = expiry.kind,
                    path = %expiry.source,
                    "not-after" = expiry.not_after,
                    "days-left" = days,
                    "TLS certificate {state}; replace the file"
                );
            }
            warned.push((expiry.kind, days));
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
        let flag = match side {
            "peer" => "peer-cert-file",
            "follow" => "follow-cert",
            _ => "cert-file",
        };
        let report_hang = || hangs.store(true, Ordering::Relaxed);
        super::start_files::checked(flag, credentials.refresh(), report_hang).await;
        hangs.store(false, Ordering::Relaxed);
    }
}

fn credentials(
    config: &ServerConfig,
    side: &str,
    endpoint: &TlsEndpoint,
    listen_urls: &[Url],
) -> Result<Credentials, StartError> {
    let mut settings = endpoint.settings.clone();
    if endpoint.auto {
        let data = &config.data_directory;
        create_directory(data, 0o700).map_err(|source| StartError::Directory {
            path: data.display().to_string(),
            source,
        })?;
        let directory = data.join("fixtures").join(side);
        let advertised = match side {
            "peer" => &config.advertise_peer_urls,
            _ => &config.advertise_client_urls,
        };
        let hosts = listen_urls
            .iter()
            .chain(advertised)
            .map(|url| url.host().to_owned());
        let mut hosts: Vec<_> = hosts.filter(|host| !host.is_empty()).collect();
        hosts.sort_unstable();
        hosts.dedup();
        let years = config.tls.self_signed_years;
        settings.identity = Some(quoin_tls::self_signed(&directory, &hosts, years)?);
    }
    if let Some(identity) = &settings.identity {
        let shown = |source: Option<&quoin_tls::Source>| source.map(ToString::to_string);
        tracing::info!(
            "cert-file" = %identity.certificate,
            "trusted-ca-file" = shown(settings.trusted_ca.as_ref()),
            "crl-file" = shown(settings.crl.as_ref()),
            "client-cert-required" = settings.verifies_clients(),
            "cipher-suites" = settings.cipher_suites.join(","),
            "starting with {side} TLS"
        );
    }
    Ok(Credentials::load(settings)?)
}
