//! Cipher suites by Go's names, and the algorithms and versions that settings select.

use rustls::{
    CipherSuite, SupportedCipherSuite, SupportedProtocolVersion,
    crypto::CryptoProvider,
    version::{TLS12, TLS13},
};

use crate::{LoadError, Settings, Version};

/// How a cipher suite name is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SuiteSupport {
    /// The suite can be negotiated.
    Supported,
    /// Go knows the name but rustls lacks the suite (CBC, RC4, RSA key exchange); it is skipped.
    Obsolete,
    /// The name is not a cipher suite.
    Unknown,
}

/// Classifies one of Go's cipher suite names.
pub fn cipher_suite_support(name: &str) -> SuiteSupport {
    match by_name(name) {
        Some(_) => SuiteSupport::Supported,
        None if OBSOLETE.contains(&name) => SuiteSupport::Obsolete,
        None => SuiteSupport::Unknown,
    }
}

fn by_name(name: &str) -> Option<CipherSuite> {
    Some(match name.strip_prefix("TLS_")? {
        "AES_128_GCM_SHA256" => CipherSuite::TLS13_AES_128_GCM_SHA256,
        "AES_256_GCM_SHA384" => CipherSuite::TLS13_AES_256_GCM_SHA384,
        "CHACHA20_POLY1305_SHA256" => CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
        "ECDHE_ECDSA_WITH_AES_128_GCM_SHA256" => {
            CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
        }
        "ECDHE_ECDSA_WITH_AES_256_GCM_SHA384" => {
            CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
        }
        "ECDHE_RSA_WITH_AES_128_GCM_SHA256" => CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        "ECDHE_RSA_WITH_AES_256_GCM_SHA384" => CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        "ECDHE_ECDSA_WITH_CHACHA20_POLY1305" | "ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256" => {
            CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
        }
        "ECDHE_RSA_WITH_CHACHA20_POLY1305" | "ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256" => {
            CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
        }
        _ => return None,
    })
}

const OBSOLETE: &[&str] = &[
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];

/// The algorithms and versions to offer. As in Go, the list of suites does not affect TLS 1.3.
pub(crate) fn select(
    settings: &Settings,
    mut provider: CryptoProvider,
) -> Result<(CryptoProvider, Vec<&'static SupportedProtocolVersion>), LoadError> {
    let names = &settings.cipher_suites;
    let is_unknown = |name: &&String| cipher_suite_support(name) == SuiteSupport::Unknown;
    if let Some(name) = names.iter().find(is_unknown) {
        return Err(LoadError(format!("unexpected TLS cipher suite {name:?}")));
    }
    let listed: Vec<_> = names.iter().filter_map(|name| by_name(name)).collect();
    let is_tls13 = |suite: &SupportedCipherSuite| suite.tls13().is_some();
    let suites = &mut provider.cipher_suites;
    suites.retain(|suite| names.is_empty() || is_tls13(suite) || listed.contains(&suite.suite()));
    let mut versions = Vec::new();
    if settings.max_version != Some(Version::Tls12) && suites.iter().any(is_tls13) {
        versions.push(&TLS13);
    }
    if settings.min_version != Some(Version::Tls13) && !suites.iter().all(is_tls13) {
        versions.push(&TLS12);
    }
    if versions.is_empty() {
        let text = "no TLS version is left: allow TLS1.3, or TLS1.2 with a cipher suite that has \
                    ECDHE and AES-GCM or CHACHA20";
        return Err(LoadError(text.to_owned()));
    }
    Ok((provider, versions))
}
