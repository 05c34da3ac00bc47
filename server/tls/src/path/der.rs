//! Splits DER into its elements.
//!
//! x509-parser ends some lists at the first element that it cannot decode, and reports no error.
//! That could drop a common name or a constraint, so such lists are split here.

use x509_parser::asn1_rs::{Any, FromDer};

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const NULL: u8 = 0x05;
pub(super) const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;
/// The bit of a tag that marks a content of further elements.
pub(super) const CONSTRUCTED: u8 = 0x20;

/// An element's first octet (class, form and tag number) and its content.
pub(super) type Element<'a> = (u8, &'a [u8]);

/// All elements of `der`; `None` if any is malformed.
pub(super) fn elements(mut der: &[u8]) -> Option<Vec<Element<'_>>> {
    let mut found = Vec::new();
    while let Some(&tag) = der.first() {
        let (rest, element) = Any::from_der(der).ok()?;
        // Tag numbers above 30 take further octets; certificates have none.
        if tag & 0x1f == 0x1f {
            return None;
        }
        // DER requires the shortest form of a length.
        if let [_, 0x81, 0..0x80, ..] | [_, 0x82..=0xff, 0, ..] = der {
            return None;
        }
        found.push((tag, element.data));
        der = rest;
    }
    Some(found)
}

/// The contents of all elements of `der`, each of which must have `tag`.
pub(super) fn all(tag: u8, der: &[u8]) -> Option<Vec<&[u8]>> {
    let content = |(found, content)| (found == tag).then_some(content);
    elements(der)?.into_iter().map(content).collect()
}

/// The content of `der`, which must be one element with `tag`.
pub(super) fn only(tag: u8, der: &[u8]) -> Option<&[u8]> {
    match all(tag, der)?[..] {
        [content] => Some(content),
        _ => None,
    }
}

/// Whether the content of an object identifier is well formed.
pub(super) fn is_oid(content: &[u8]) -> bool {
    !content.is_empty() && arcs(content).all(|arc| !matches!(arc, [0x80, ..] | [.., 0x80..=0xff]))
}

/// As [`is_oid`], with arcs below 2^31 as Go requires of most. Printing a much longer arc would
/// take quadratic time.
pub(super) fn is_small_oid(content: &[u8]) -> bool {
    is_oid(content)
        && arcs(content).all(|arc| arc.len() < 5 || matches!(arc, [0..0x88, _, _, _, _]))
}

fn arcs(content: &[u8]) -> impl Iterator<Item = &[u8]> {
    content.split_inclusive(|octet| *octet < 0x80)
}
