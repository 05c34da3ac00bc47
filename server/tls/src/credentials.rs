//! Loaded settings: the files' current content, shared by acceptors and connectors.

use std::{
    sync::{Arc, OnceLock},
    time::{SystemTime, UNIX_EPOCH},
};

use rustls::{SupportedProtocolVersion, crypto::CryptoProvider, sign::SingleCertAndKey};
use tokio::sync::Semaphore;

use crate::{
    Acceptor, Connector, Identity, LoadError, Settings, Source,
    certificate::format_time,
    error::Side,
    established::Established,
    material::{Authorities, Chain},
    provider,
    reload::Reloading,
    revocation::Revocations,
    suites,
};

/// The certificates, CAs and revocation lists of one endpoint. Clones share them.
#[derive(Clone, Debug)]
pub struct Credentials {
    pub(crate) loaded: Arc<Loaded>,
    fixed_time: Option<SystemTime>,
}

#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) settings: Settings,
    pub(crate) provider: Arc<CryptoProvider>,
    pub(crate) versions: Vec<&'static SupportedProtocolVersion>,
    identity: Option<Reloading<Chain, 2>>,
    client_identity: Option<Reloading<Chain, 2>>,
    authorities: Option<Reloading<Authorities, 1>>,
    system_authorities: OnceLock<Arc<Authorities>>,
    /// Present with a revocation list.
    pub(crate) established: Option<Established>,
    refreshes: Arc<Semaphore>,
}

/// Refreshes at a time. Every handshake waits for one before it signs, so this also bounds the
/// signatures that a burst of connections puts in front of a runtime's other tasks.
const REFRESHES_MAX: usize = 8;

/// When a certificate file in use stops being valid.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expiry {
    /// `cert`, `client-cert` or `trusted-ca`.
    pub kind: &'static str,
    /// The file.
    pub source: Source,
    /// Of a chain, its earliest end; of a CA bundle, the next end to come. In RFC 3339 form.
    pub not_after: String,
    /// Seconds until then; negative afterwards.
    pub seconds_left: i64,
}

impl Credentials {
    /// Reads and checks everything that `settings` name. Blocks while it reads.
    ///
    /// # Errors
    /// A file is unreadable, too large or malformed, a key does not belong to its certificate, or
    /// versions and cipher suites leave nothing to negotiate.
    pub fn load(settings: Settings) -> Result<Self, LoadError> {
        let text = "TLS needs a cryptography provider; pass one to `Tls::provider`, or call \
                    rustls's `CryptoProvider::install_default` first";
        let provider = provider::usual().ok_or_else(|| LoadError(text.to_owned()))?;
        Self::load_with(settings, provider)
    }

    /// Like [`Self::load`], with the algorithms of `provider` in its order of preference.
    ///
    /// # Errors
    /// As for [`Self::load`].
    pub fn load_with(settings: Settings, provider: CryptoProvider) -> Result<Self, LoadError> {
        let (provider, versions) = suites::select(&settings, provider)?;
        let keys = provider.key_provider;
        let chain = |pair: Identity| Reloading::load([pair.certificate, pair.key], keys);
        let (trusted_ca, crl) = (settings.trusted_ca.clone(), settings.crl.clone());
        let loaded = Loaded {
            provider: Arc::new(provider),
            versions,
            identity: settings.identity.clone().map(chain).transpose()?,
            client_identity: settings.client_identity.clone().map(chain).transpose()?,
            authorities: trusted_ca
                .map(|one| Reloading::load([one], ()))
                .transpose()?,
            system_authorities: OnceLock::new(),
            established: crl
                .map(|one| Reloading::load([one], ()).map(Established::new))
                .transpose()?,
            refreshes: Arc::new(Semaphore::new(REFRESHES_MAX)),
            settings,
        };
        Ok(Self {
            loaded: Arc::new(loaded),
            fixed_time: None,
        })
    }

    /// The settings that were loaded.
    pub fn settings(&self) -> &Settings {
        &self.loaded.settings
    }

    /// The server side, offering the `alpn` protocols in order of preference.
    ///
    /// # Errors
    /// The settings have no identity.
    pub fn acceptor(&self, alpn: &[&str]) -> Result<Acceptor, LoadError> {
        if self.loaded.identity.is_none() {
            return Err(LoadError(
                "KeyFile and CertFile are not presented".to_owned(),
            ));
        }
        Ok(Acceptor::new(self.clone(), protocols(alpn)))
    }

    /// The client side, offering the `alpn` protocols.
    pub fn connector(&self, alpn: &[&str]) -> Connector {
        Connector::new(self.clone(), protocols(alpn))
    }

    /// These credentials with the clock stopped at `time`, for tests of validity periods.
    #[must_use]
    pub fn at_time(&self, time: SystemTime) -> Self {
        Self {
            loaded: Arc::clone(&self.loaded),
            fixed_time: Some(time),
        }
    }

    /// Reads the files that have changed, off the runtime's threads. Handshakes do this too.
    /// Open connections whose certificates a new revocation list names fail from then on.
    pub async fn refresh(&self) {
        self.refresh_for(false).await;
    }

    /// Like [`Self::refresh`] for the revocation list alone, so that no other file holds it up.
    pub async fn refresh_revocations(&self) {
        let loaded = Arc::clone(&self.loaded);
        let refresh = move || loaded.established.iter().for_each(Established::refresh);
        // It fails only when the runtime shuts down.
        let _ = tokio::task::spawn_blocking(refresh).await;
    }

    /// Whether the last refresh met a file that it could not load, and so kept an earlier one.
    pub fn has_unusable_file(&self) -> bool {
        let loaded = &self.loaded;
        (loaded.identity.iter().chain(&loaded.client_identity)).any(Reloading::is_unusable)
            || loaded.authorities.iter().any(Reloading::is_unusable)
            || loaded.established.iter().any(|it| it.lists.is_unusable())
    }

    /// The end of validity of each certificate file, as of the last refresh.
    pub fn expiries(&self) -> Vec<Expiry> {
        let (loaded, now) = (&self.loaded, self.now());
        let expiry = |kind, source: &Source, end: i64| Expiry {
            kind,
            source: source.clone(),
            not_after: format_time(end),
            seconds_left: end - now,
        };
        let chains = [
            ("cert", &loaded.identity),
            ("client-cert", &loaded.client_identity),
        ];
        let chains = chains.into_iter().filter_map(|(kind, chain)| {
            let chain = chain.as_ref()?;
            Some(expiry(kind, &chain.sources[0], chain.current().not_after))
        });
        let bundle = loaded.authorities.iter().filter_map(|bundle| {
            let end = bundle.current().next_expiry(now)?;
            Some(expiry("trusted-ca", &bundle.sources[0], end))
        });
        chains.chain(bundle).collect()
    }

    /// Seconds since 1970.
    pub(crate) fn now(&self) -> i64 {
        let now = self.fixed_time.unwrap_or_else(SystemTime::now);
        let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
    }

    pub(crate) async fn refresh_for(&self, will_verify: bool) {
        let loaded = Arc::clone(&self.loaded);
        let permit = Arc::clone(&loaded.refreshes).acquire_owned().await;
        let refresh = move || {
            let _permit = permit;
            let chains = loaded.identity.iter().chain(&loaded.client_identity);
            chains.for_each(|chain| _ = chain.refresh());
            loaded
                .authorities
                .iter()
                .for_each(|bundle| _ = bundle.refresh());
            loaded.established.iter().for_each(Established::refresh);
            if will_verify {
                // The first call reads the system's store.
                loaded.authorities();
            }
        };
        // It fails only when the runtime shuts down.
        let _ = tokio::task::spawn_blocking(refresh).await;
    }
}

impl Loaded {
    /// The certificate to present in this role.
    pub(crate) fn presented(&self, role: Side) -> Option<Arc<SingleCertAndKey>> {
        let separate = self
            .client_identity
            .as_ref()
            .filter(|_| role == Side::Client);
        let chain = separate.or(self.identity.as_ref())?.current();
        Some(Arc::new(Arc::clone(&chain.key).into()))
    }

    pub(crate) fn authorities(&self) -> Arc<Authorities> {
        match &self.authorities {
            Some(bundle) => bundle.current(),
            None => Arc::clone(
                self.system_authorities
                    .get_or_init(|| Authorities::of_system().into()),
            ),
        }
    }

    pub(crate) fn revocations(&self) -> Option<Arc<Revocations>> {
        Some(self.established.as_ref()?.lists.current())
    }
}

fn protocols(alpn: &[&str]) -> Vec<Vec<u8>> {
    alpn.iter().map(|name| name.as_bytes().to_vec()).collect()
}
