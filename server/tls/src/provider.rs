//! The cryptography provider for credentials whose user has named none.
//!
//! This crate never installs a default for the process, which belongs to the program.

use rustls::crypto::CryptoProvider;

#[cfg(feature = "aws-lc-rs")]
pub(crate) fn usual() -> Option<CryptoProvider> {
    use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider, kx_group};

    let mut provider = default_provider();
    // The cheapest first, because the client's order decides.
    let suites = &mut provider.cipher_suites;
    suites.sort_by_key(|it| *it != cipher_suite::TLS13_AES_128_GCM_SHA256);
    provider.kx_groups = vec![
        kx_group::X25519,
        kx_group::SECP256R1,
        kx_group::SECP384R1,
        kx_group::X25519MLKEM768,
    ];
    Some(provider)
}

#[cfg(not(feature = "aws-lc-rs"))]
pub(crate) fn usual() -> Option<CryptoProvider> {
    CryptoProvider::get_default().map(|it| CryptoProvider::clone(it))
}
