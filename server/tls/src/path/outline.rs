//! Checks the outline of a certificate, where x509-parser is more lenient than Go.
//!
//! x509-parser ignores the class of some tags, and takes booleans and times that are not DER.

use super::der::{self, BIT_STRING, BOOLEAN, INTEGER, OCTET_STRING, OID, SEQUENCE};

/// The content of the identifier of the signature's algorithm; `None` if the outline is malformed.
pub(super) fn check(certificate: &[u8]) -> Option<&[u8]> {
    let [
        (SEQUENCE, body),
        (SEQUENCE, algorithm),
        (BIT_STRING, [0, ..]),
    ] = der::elements(der::only(SEQUENCE, certificate)?)?[..]
    else {
        return None;
    };
    let body = der::elements(body)?;
    let (fields, is_version_3) = match &body[..] {
        [(VERSION, version), fields @ ..] => (fields, der::only(INTEGER, version)? == [2]),
        fields => (fields, false),
    };
    let [
        (INTEGER, _serial),
        (SEQUENCE, signed_algorithm),
        (SEQUENCE, _issuer),
        (SEQUENCE, validity),
        (SEQUENCE, _subject),
        (SEQUENCE, _key),
        ref optional @ ..,
    ] = *fields
    else {
        return None;
    };
    for &(tag, content) in optional.iter().filter(|_| is_version_3) {
        match tag {
            ISSUER_ID | SUBJECT_ID => {}
            EXTENSIONS => der::all(SEQUENCE, der::only(SEQUENCE, content)?)?
                .into_iter()
                .try_for_each(check_extension)?,
            _ => return None,
        }
    }
    let is_time = |(tag, text): &(u8, &[u8])| {
        // A GeneralizedTime has seconds, and then `Z` or an offset.
        matches!(
            (*tag, text.len()),
            (UTC_TIME, _) | (GENERALIZED_TIME, 15 | 19)
        ) && !text.contains(&b'.')
    };
    if algorithm.len() > ED25519.len() && algorithm.starts_with(ED25519) {
        return None;
    }
    (signed_algorithm == algorithm && der::elements(validity)?.iter().all(is_time))
        .then_some(algorithm)
}

fn check_extension(extension: &[u8]) -> Option<()> {
    let ([(OID, id), (OCTET_STRING, _)] | [(OID, id), (BOOLEAN, [0 | 0xff]), (OCTET_STRING, _)]) =
        der::elements(extension)?[..]
    else {
        return None;
    };
    der::is_small_oid(id).then_some(())
}

/// The identifier of Ed25519, which has no parameters.
const ED25519: &[u8] = &[OID, 3, 0x2b, 0x65, 0x70];
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
// The tags of the optional fields of TBSCertificate.
const VERSION: u8 = 0xa0;
const ISSUER_ID: u8 = 0x81;
const SUBJECT_ID: u8 = 0x82;
const EXTENSIONS: u8 = 0xa3;
