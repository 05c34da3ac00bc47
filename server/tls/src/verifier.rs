//! Verifies a chain for rustls in one handshake, and keeps what rustls's errors cannot carry.

use std::{
    io,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved,
    SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};

use crate::{
    Cause, Credentials, HandshakeError, PeerCertificate,
    certificate::parse,
    error::Side,
    established::Tracked,
    material::Authorities,
    path::{Fields, Search, verify_with_key},
    revocation::Serials,
    trust::{Distrust, check_names},
};

/// Verifies the other side of one handshake.
#[derive(Debug)]
pub(crate) struct Verifier {
    credentials: Credentials,
    other: Side,
    /// The name that a server's certificate must be valid for.
    host: Option<String>,
    /// `None` if the other side's certificate is not verified.
    authorities: Option<Arc<Authorities>>,
    presented: OnceLock<PeerCertificate>,
    refusal: OnceLock<String>,
    /// Of the verified path, until the connection takes them.
    serials: Mutex<Option<Serials>>,
}

impl Verifier {
    /// A verifier of a server reached as `host`, or of a client, with the files as they are now.
    pub(crate) async fn new(credentials: &Credentials, host: Option<&str>) -> Arc<Self> {
        let (_, verifies) = other_side(credentials, host);
        credentials.refresh_for(verifies).await;
        Arc::new(Self::as_loaded(credentials, host))
    }

    /// Like [`Self::new`], with the files as of the last refresh.
    pub(crate) fn as_loaded(credentials: &Credentials, host: Option<&str>) -> Self {
        let (other, verifies) = other_side(credentials, host);
        Self {
            credentials: credentials.clone(),
            other,
            host: host.map(str::to_owned),
            authorities: verifies.then(|| credentials.loaded.authorities()),
            presented: OnceLock::new(),
            refusal: OnceLock::new(),
            serials: Mutex::default(),
        }
    }

    /// After a successful handshake: the other side's certificate, if it was verified.
    pub(crate) fn verified(&self) -> Option<PeerCertificate> {
        self.authorities.as_ref().and(self.presented.get()).cloned()
    }

    /// After a successful handshake: subjects the connection to later revocation lists, if the
    /// settings have a list and the other side was verified.
    pub(crate) fn track(&self) -> Option<Arc<Tracked>> {
        let established = self.credentials.loaded.established.as_ref()?;
        let serials = self
            .serials
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()?;
        Some(established.track(serials, &self.presented.get()?.common_name))
    }

    /// After a failed handshake: its cause.
    pub(crate) fn explain(&self, error: &io::Error) -> HandshakeError {
        let mut explained = match self.refusal.get() {
            Some(text) => HandshakeError::new(Cause::Certificate, text),
            None => HandshakeError::from_io(error, self.other),
        };
        explained.certificate = self.presented.get().cloned().map(Box::new);
        explained
    }

    fn verify(&self, leaf: &[u8], intermediates: &[CertificateDer<'_>]) -> Result<(), Error> {
        let Some(authorities) = &self.authorities else {
            return Ok(());
        };
        let verdict = self.check(authorities, leaf, intermediates);
        verdict.map_err(|Distrust { alert, text }| {
            self.refusal.get_or_init(|| text);
            alert.into()
        })
    }

    fn check(
        &self,
        authorities: &Authorities,
        leaf: &[u8],
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), Distrust> {
        let leaf = Fields::parse(leaf)?;
        let names = self.presented.get_or_init(|| leaf.names());
        let sent = intermediates.iter().map(|one| Fields::parse(one));
        let sent = sent.collect::<Result<Vec<_>, _>>()?;
        let revocations = self.credentials.loaded.revocations();
        let search = Search {
            authorities,
            sent: &sent,
            revocations: revocations.as_deref(),
            algorithms: self.algorithms().all,
            owner: self.other,
            now: self.credentials.now(),
        };
        let serials = search.run(&leaf)?;
        check_names(
            &leaf,
            names,
            self.host.as_deref(),
            self.credentials.settings(),
        )?;
        *self.serials.lock().unwrap_or_else(PoisonError::into_inner) = Some(serials);
        Ok(())
    }

    fn algorithms(&self) -> &WebPkiSupportedAlgorithms {
        &self
            .credentials
            .loaded
            .provider
            .signature_verification_algorithms
    }
}

/// The other side's role, and whether its certificate is verified.
fn other_side(credentials: &Credentials, host: Option<&str>) -> (Side, bool) {
    match host {
        Some(_) => (Side::Server, !credentials.settings().skip_verify),
        None => (Side::Client, credentials.settings().verifies_clients()),
    }
}

/// ML-DSA is defined for TLS 1.3 only.
fn is_in_tls12(scheme: SignatureScheme) -> bool {
    use SignatureScheme::{ML_DSA_44, ML_DSA_65, ML_DSA_87};
    !matches!(scheme, ML_DSA_44 | ML_DSA_65 | ML_DSA_87)
}

/// The methods that rustls's two verifier traits have in common. They pass the leaf's bare key,
/// because rustls would parse the leaf with webpki, which refuses some that Go accepts.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let leaf = parse(leaf).map_err(|_| CertificateError::BadEncoding)?;
            let mut schemes = self.algorithms().mapping.iter();
            let (_, algorithms) = schemes
                .find(|(scheme, _)| *scheme == signed.scheme && is_in_tls12(*scheme))
                .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
            verify_with_key(&leaf, algorithms, message, signed.signature())
                .map_err(|_| CertificateError::BadSignature)?;
            Ok(HandshakeSignatureValid::assertion())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let leaf = parse(leaf).map_err(|_| CertificateError::BadEncoding)?;
            let key = leaf.public_key().raw.into();
            verify_tls13_signature_with_raw_key(message, &key, signed, self.algorithms())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms().supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(leaf, intermediates)?;
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!();
}

impl ClientCertVerifier for Verifier {
    fn offer_client_auth(&self) -> bool {
        self.authorities.is_some()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.authorities.as_ref().map_or(&[], |all| &all.subjects)
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(leaf, intermediates)?;
        Ok(ClientCertVerified::assertion())
    }

    signature_methods!();
}
