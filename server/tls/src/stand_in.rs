//! Lets webpki verify the two kinds of leaf certificate that Go accepts and webpki does not.
//!
//! webpki refuses a leaf of X.509 version 1 and a leaf that is marked as a CA. It is given a
//! stand-in instead: the same bytes with version 3, or with the CA flag cleared. The issuer's
//! signature covers the original, so the signature algorithms are wrapped to verify the original
//! bytes where webpki passes the stand-in's. Path building, validity, usage, name constraints and
//! critical extensions remain webpki's checks. A stand-in is never a CA, so it can issue nothing.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_parser::{
    asn1_rs::{Any, FromDer, Sequence, ToDer},
    certificate::X509Certificate,
    oid_registry::OID_X509_EXT_BASIC_CONSTRAINTS,
    x509::X509Version,
};

/// A leaf certificate in a form that webpki parses; identical to the original if that is usual.
#[derive(Debug)]
pub(crate) struct StandIn<'a> {
    pub(crate) der: CertificateDer<'a>,
    /// The signed part (`TBSCertificate`) of `der`.
    body: Vec<u8>,
    /// The signed part of the original.
    original_body: &'a [u8],
}

impl<'a> StandIn<'a> {
    pub(crate) fn of(leaf: &'a X509Certificate<'a>) -> Option<Self> {
        let original_body = leaf.tbs_certificate.as_ref();
        let body = if leaf.version() == X509Version::V1 {
            sequence(&[VERSION_3, content(original_body)?].concat())?
        } else if leaf.is_ca() {
            without_ca_flag(leaf, original_body)?
        } else {
            original_body.to_vec()
        };
        let signature = content(leaf.as_raw())?.strip_prefix(original_body)?;
        Some(Self {
            der: sequence(&[&body, signature].concat())?.into(),
            body,
            original_body,
        })
    }

    /// `algorithm`, verifying the original's bytes in place of the stand-in's.
    pub(crate) fn wrap(
        &self,
        algorithm: &'static dyn SignatureVerificationAlgorithm,
    ) -> OverOriginal<'_> {
        OverOriginal {
            algorithm,
            stand_in: self,
        }
    }
}

/// `[0] EXPLICIT INTEGER 2`, which a version 1 certificate omits.
const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];

fn content(der: &[u8]) -> Option<&[u8]> {
    Some(Any::from_der(der).ok()?.1.data)
}

fn sequence(content: &[u8]) -> Option<Vec<u8>> {
    Sequence::new(content.into()).to_der_vec().ok()
}

fn without_ca_flag(leaf: &X509Certificate<'_>, body: &[u8]) -> Option<Vec<u8>> {
    let constraints = leaf.get_extension_unique(&OID_X509_EXT_BASIC_CONSTRAINTS);
    // BasicConstraints ::= SEQUENCE { cA BOOLEAN, ... }; every slice here points into `body`.
    let flag = content(content(constraints.ok()??.value)?)?;
    let offset = flag.as_ptr().addr().checked_sub(body.as_ptr().addr())?;
    let mut body = body.to_vec();
    *body.get_mut(offset).filter(|_| flag.len() == 1)? = 0;
    Some(body)
}

/// See [`StandIn::wrap`].
#[derive(Debug)]
pub(crate) struct OverOriginal<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    stand_in: &'a StandIn<'a>,
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let message = if message == self.stand_in.body {
            self.stand_in.original_body
        } else {
            message
        };
        self.algorithm
            .verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
