//! Selects among rustls's signature algorithms, and has webpki verify with a bare public key.
//!
//! webpki's own entry points parse the whole certificate, and refuse some that Go accepts.

use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use webpki::RawPublicKeyEntity;
use x509_parser::{certificate::X509Certificate, public_key::PublicKey};

use super::{
    Fault, Fields,
    der::{self, CONSTRUCTED, Element, NULL},
};
use crate::certificate::shorten;

pub(super) type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// Verifies `signature` with the key of `signer`, by the first of `algorithms` that is for this
/// kind of key.
pub(crate) fn verify_with_key(
    signer: &X509Certificate<'_>,
    algorithms: &[Algorithm],
    message: &[u8],
    signature: &[u8],
) -> Result<(), webpki::Error> {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    let key = RawPublicKeyEntity::try_from(&key)?;
    let mut verdict = Err(webpki::Error::InvalidSignatureForPublicKey);
    for algorithm in algorithms {
        verdict = key.verify_signature(*algorithm, message, signature);
        if !matches!(
            verdict,
            Err(webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_))
        ) {
            break;
        }
    }
    verdict
}

/// Checks that `issuer` made the signature of `signed`, with one of the `supported` algorithms.
pub(super) fn check(
    signed: &Fields<'_>,
    issuer: &X509Certificate<'_>,
    supported: &[Algorithm],
) -> Result<(), Fault> {
    let named = Some(signed.algorithm).filter(|named| named.len() <= IDENTIFIER_BYTES_MAX);
    let named = named.and_then(values).ok_or(Fault::Algorithm)?;
    let is_named = |one: &Algorithm| values(&one.signature_alg_id()).as_ref() == Some(&named);
    let algorithms: Vec<_> = supported.iter().copied().filter(is_named).collect();
    let is_weak = matches!(
        issuer.public_key().parsed(),
        Ok(PublicKey::RSA(key)) if key.modulus.len() < RSA_BYTES_MIN
    );
    if algorithms.is_empty() || is_weak {
        return Err(Fault::Algorithm);
    }
    let (body, signature) = (
        &signed.certificate.tbs_certificate,
        &signed.certificate.signature_value,
    );
    verify_with_key(issuer, &algorithms, body.as_ref(), &signature.data)
        .map_err(|_| Fault::Signature(shorten(&issuer.subject.to_string())))
}

/// The primitive values in an algorithm identifier, without the NULL parameters, which some CAs
/// write and others leave out.
fn values(identifier: &[u8]) -> Option<Vec<Element<'_>>> {
    let mut found = Vec::new();
    for (tag, content) in der::elements(identifier)? {
        match tag {
            NULL => {}
            _ if tag & CONSTRUCTED != 0 => found.extend(values(content)?),
            _ => found.push((tag, content)),
        }
    }
    Some(found)
}

/// Twice the longest identifier, that of RSA-PSS. Bounds the recursion of [`values`].
const IDENTIFIER_BYTES_MAX: usize = 130;
/// Only selects the error text: the algorithms themselves refuse keys below 2048 bits.
const RSA_BYTES_MIN: usize = 256;
