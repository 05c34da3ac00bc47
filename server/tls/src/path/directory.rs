//! Distinguished names, with each attribute decoded by its string type.

use super::der::{self, OID, SEQUENCE, SET};

/// A decoded distinguished name: for each component, its attributes' types and values.
#[derive(Debug)]
pub(super) struct DirectoryName<'a>(Vec<Vec<(&'a [u8], String)>>);

impl<'a> DirectoryName<'a> {
    /// `None` if any attribute is malformed, or has a type of string that Go does not read.
    pub(super) fn parse(name: &'a [u8]) -> Option<Self> {
        let attribute = |content| match der::elements(content)?[..] {
            [(OID, kind), (tag, value)] if der::is_small_oid(kind) => {
                Some((kind, decode(tag, value)?))
            }
            _ => None,
        };
        let component = |set| {
            der::all(SEQUENCE, set)?
                .into_iter()
                .map(attribute)
                .collect()
        };
        let sets = der::all(SET, der::only(SEQUENCE, name)?)?;
        sets.into_iter()
            .map(component)
            .collect::<Option<_>>()
            .map(Self)
    }

    /// The last common name; empty if there is none.
    pub(super) fn common_name(&self) -> &str {
        let found = self
            .0
            .iter()
            .flatten()
            .rfind(|(kind, _)| *kind == COMMON_NAME);
        found.map_or("", |(_, value)| value)
    }

    /// The components in a form that ignores string type, case, extra spaces and the order within
    /// a component. Source: RFC 5280, 7.1, without Unicode normalization.
    pub(super) fn comparable(&self) -> Vec<Vec<(&'a [u8], String)>> {
        let fold = |text: &str| {
            text.split_whitespace()
                .collect::<Vec<_>>()
                .join(" ")
                .to_lowercase()
        };
        let mut components = self.0.clone();
        for component in &mut components {
            component
                .iter_mut()
                .for_each(|(_, value)| *value = fold(value));
            component.sort();
        }
        components
    }
}

fn decode(tag: u8, value: &[u8]) -> Option<String> {
    let latin_1 = || value.iter().copied().map(char::from).collect();
    let of = |is_allowed: fn(&u8) -> bool| value.iter().all(is_allowed).then(latin_1);
    match tag {
        UTF8_STRING => String::from_utf8(value.to_vec()).ok(),
        NUMERIC_STRING => of(|byte| byte.is_ascii_digit() || *byte == b' '),
        // X.680 has neither `*` nor `&`; Go allows them because CAs have used them.
        PRINTABLE_STRING => {
            of(|byte| byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(byte))
        }
        T61_STRING => Some(latin_1()),
        IA5_STRING => of(u8::is_ascii),
        BMP_STRING => decode_ucs_2(value.strip_suffix(&[0, 0]).unwrap_or(value)),
        _ => None,
    }
}

/// Surrogates and noncharacters are errors.
fn decode_ucs_2(value: &[u8]) -> Option<String> {
    let character = |pair: &[u8]| match u16::from_be_bytes(pair.try_into().ok()?) {
        0xfdd0..=0xfdef | 0xfffe.. => None,
        unit => char::from_u32(unit.into()),
    };
    value.chunks(2).map(character).collect()
}

/// 2.5.4.3
const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const UTF8_STRING: u8 = 12;
const NUMERIC_STRING: u8 = 18;
const PRINTABLE_STRING: u8 = 19;
const T61_STRING: u8 = 20;
const IA5_STRING: u8 = 22;
const BMP_STRING: u8 = 30;
