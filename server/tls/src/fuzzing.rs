//! For fuzzing: path validation without a handshake. Not for any other use.

use std::sync::LazyLock;

use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};

use crate::error::Side;
use crate::material::Authorities;
use crate::path::{Fields, Search};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// Takes every signature for good, so that a changed certificate reaches the rules behind it.
#[derive(Debug)]
struct Credulous(Algorithm);

impl SignatureVerificationAlgorithm for Credulous {
    fn verify_signature(&self, _: &[u8], _: &[u8], _: &[u8]) -> Result<(), InvalidSignature> {
        Ok(())
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}

static CREDULOUS: LazyLock<Vec<Credulous>> = LazyLock::new(|| {
    let all = default_provider().signature_verification_algorithms.all;
    all.iter().copied().map(Credulous).collect()
});

/// Verifies the certificates that a client has `sent`, its own first, at `now` in seconds since
/// 1970. Checks no signature.
///
/// # Errors
/// The text of the refusal, as it is logged.
pub fn verify(trusted: &[&[u8]], sent: &[&[u8]], now: i64) -> Result<(), String> {
    let mut authorities = Authorities::default();
    for certificate in trusted {
        // A member refuses to start with such a file.
        let _ = authorities.add(certificate.to_vec().into());
    }
    let algorithms: Vec<Algorithm> = CREDULOUS.iter().map(|it| it as Algorithm).collect();
    let sent = sent.iter().map(|it| Fields::parse(it));
    let sent = sent.collect::<Result<Vec<_>, _>>();
    let sent = sent.map_err(|malformed| malformed.to_string())?;
    let (leaf, sent) = sent.split_first().ok_or("no certificate")?;
    // The verifier reads the names before it trusts them.
    let _ = (leaf.names().mismatch("a.test"), leaf.is_valid_for("a.test"));
    let search = Search {
        authorities: &authorities,
        sent,
        revocations: None,
        algorithms: &algorithms,
        owner: Side::Client,
        now,
    };
    search.run(leaf).map(drop).map_err(|it| it.to_string())
}
