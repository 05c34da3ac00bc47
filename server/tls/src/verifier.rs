//! Connects [`Trust`] to rustls for one handshake, and keeps what rustls's errors cannot carry.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};

use crate::{
    Cause, Credentials, HandshakeError, PeerCertificate,
    certificate::parse,
    error::Side,
    material::Authorities,
    stand_in::StandIn,
    trust::{Distrust, Trust},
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
}

impl Verifier {
    /// A verifier of a server reached as `host`, or of a client, with the files as they are now.
    pub(crate) async fn new(credentials: &Credentials, host: Option<&str>) -> Arc<Self> {
        let (other, verifies) = match host {
            Some(_) => (Side::Server, !credentials.settings().skip_verify),
            None => (Side::Client, credentials.settings().verifies_clients()),
        };
        credentials.refresh_for(verifies).await;
        Arc::new(Self {
            credentials: credentials.clone(),
            other,
            host: host.map(str::to_owned),
            authorities: verifies.then(|| credentials.loaded.authorities()),
            presented: OnceLock::new(),
            refusal: OnceLock::new(),
        })
    }

    /// After a successful handshake: the other side's certificate, if it was verified.
    pub(crate) fn verified(&self) -> Option<PeerCertificate> {
        self.authorities.as_ref().and(self.presented.get()).cloned()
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
        let verdict = parse(leaf).map_err(Distrust::bad).and_then(|leaf| {
            let revocations = self.credentials.loaded.revocations();
            let trust = Trust {
                settings: self.credentials.settings(),
                authorities,
                revocations: revocations.as_deref(),
                algorithms: self.algorithms().all,
                owner: self.other,
                now: self.credentials.now(),
            };
            let names = self.presented.get_or_init(|| PeerCertificate::of(&leaf));
            trust.verify(&leaf, names, intermediates, self.host.as_deref())
        });
        verdict.map_err(|Distrust { alert, text }| {
            self.refusal.get_or_init(|| text);
            alert.into()
        })
    }

    fn algorithms(&self) -> &WebPkiSupportedAlgorithms {
        &self
            .credentials
            .loaded
            .provider
            .signature_verification_algorithms
    }
}

/// Runs rustls's check of a handshake signature, which parses the leaf with webpki.
fn with_stand_in(
    leaf: &[u8],
    verify: impl FnOnce(&CertificateDer<'_>) -> Result<HandshakeSignatureValid, Error>,
) -> Result<HandshakeSignatureValid, Error> {
    let leaf = parse(leaf).map_err(|_| CertificateError::BadEncoding)?;
    verify(&StandIn::of(&leaf).ok_or(CertificateError::BadEncoding)?.der)
}

/// The methods that rustls's two verifier traits have in common.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            with_stand_in(leaf, |leaf| {
                verify_tls12_signature(message, leaf, signed, self.algorithms())
            })
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            with_stand_in(leaf, |leaf| {
                verify_tls13_signature(message, leaf, signed, self.algorithms())
            })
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
