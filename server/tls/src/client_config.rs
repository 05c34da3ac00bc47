//! This crate's verification of servers, for an HTTP client that runs its own handshakes.

use std::sync::Arc;

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, OtherError, SignatureScheme,
    client::Resumption,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, ServerName, UnixTime},
};

use crate::{Credentials, verifier::Verifier};

/// Makes a [`Verifier`] for each step, because one serves a single handshake.
#[derive(Debug)]
struct AnyServer(Credentials);

impl Credentials {
    /// Trusts the CAs as of the last [`Self::refresh`], and presents no certificate. A refusal is
    /// a `CertificateError::Other` with the reason.
    ///
    /// # Errors
    /// The versions and cipher suites leave nothing to negotiate.
    #[doc(hidden)]
    pub fn client_config(&self) -> Result<ClientConfig, Error> {
        let mut config = ClientConfig::builder_with_provider(Arc::clone(&self.loaded.provider))
            .with_protocol_versions(&self.loaded.versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyServer(self.clone())))
            .with_no_client_auth();
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    /// Whether any CA is trusted. Blocks while it reads the system's store.
    #[doc(hidden)]
    pub fn has_authorities(&self) -> bool {
        !self.loaded.authorities().is_empty()
    }
}

impl AnyServer {
    /// The host plays no part in the handshake's signatures.
    fn signatures(&self) -> Verifier {
        Verifier::as_loaded(&self.0, Some(""))
    }
}

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verifier = Verifier::as_loaded(&self.0, Some(&name.to_str()));
        let verdict = verifier.verify_server_cert(leaf, intermediates, name, ocsp_response, now);
        verdict.map_err(|error| {
            let reason = verifier.explain(&std::io::Error::other(error));
            CertificateError::Other(OtherError(Arc::new(reason))).into()
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures()
            .verify_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures()
            .verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures().supported_verify_schemes()
    }
}
