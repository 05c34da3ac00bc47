//! Protobuf's wire format: the fields of a message by number, without a schema.

use prost::encoding::{WireType, decode_key, decode_varint};

use crate::error::{Encoding, Error};

pub(crate) const MALFORMED: Error = Error::Malformed(Encoding::Protobuf);

/// The content of one field.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wire<'a> {
    /// A varint, or a number of fixed width.
    Number(i64),
    Bytes(&'a [u8]),
}

/// The fields in stored order. The caller must stop at the first error.
pub(crate) fn fields(mut rest: &[u8]) -> impl Iterator<Item = Result<(u32, Wire<'_>), Error>> {
    std::iter::from_fn(move || (!rest.is_empty()).then(|| next_field(&mut rest).ok_or(MALFORMED)))
}

/// The last occurrence of a field, which is the one that counts.
pub(crate) fn find(message: &[u8], wanted: u32) -> Result<Option<Wire<'_>>, Error> {
    fields(message).try_fold(None, |found, field| {
        field.map(|(number, wire)| if number == wanted { Some(wire) } else { found })
    })
}

/// A length-delimited field; empty if it is absent.
pub(crate) fn bytes(message: &[u8], wanted: u32) -> Result<&[u8], Error> {
    match find(message, wanted)? {
        Some(Wire::Bytes(bytes)) => Ok(bytes),
        Some(Wire::Number(_)) => Err(MALFORMED),
        None => Ok(&[]),
    }
}

/// A numeric field; 0 if it is absent.
pub(crate) fn number(message: &[u8], wanted: u32) -> Result<i64, Error> {
    match find(message, wanted)? {
        Some(Wire::Number(number)) => Ok(number),
        Some(Wire::Bytes(_)) => Err(MALFORMED),
        None => Ok(0),
    }
}

pub(crate) fn next_field<'a>(rest: &mut &'a [u8]) -> Option<(u32, Wire<'a>)> {
    let (number, wire_type) = decode_key(rest).ok()?;
    let wire = match wire_type {
        WireType::Varint => Wire::Number(decode_varint(rest).ok()?.cast_signed()),
        WireType::SixtyFourBit => Wire::Number(i64::from_le_bytes(fixed(rest)?)),
        WireType::ThirtyTwoBit => Wire::Number(i32::from_le_bytes(fixed(rest)?).into()),
        WireType::LengthDelimited => {
            let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
            Wire::Bytes(rest.split_off(..length)?)
        }
        WireType::StartGroup | WireType::EndGroup => return None,
    };
    Some((number, wire))
}

fn fixed<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}
