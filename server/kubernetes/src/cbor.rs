//! The subset of CBOR (RFC 8949) that Kubernetes writes.
//!
//! Lengths are definite, and keys are strings. Text is written as a byte string; real bytes carry
//! the tag that asks for base64. It is decoded here because each item must pass the `Budget` before
//! it takes memory.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;

use crate::error::{Encoding, Error};
use crate::limits::Budget;

/// The tag of self-described CBOR, with which every stored value begins.
pub(crate) const MAGIC: &[u8] = b"\xd9\xd9\xf7";
const MALFORMED: Error = Error::Malformed(Encoding::Cbor);

const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;
const TAG_BASE64: u64 = 22;

pub(crate) fn read(bytes: &[u8], budget: &mut Budget, depth: usize) -> Result<Value, Error> {
    let mut reader = Reader {
        rest: bytes,
        budget,
    };
    let value = reader.item(depth)?;
    reader.rest.is_empty().then_some(value).ok_or(MALFORMED)
}

struct Reader<'a> {
    rest: &'a [u8],
    budget: &'a mut Budget,
}

impl<'a> Reader<'a> {
    fn item(&mut self, depth: usize) -> Result<Value, Error> {
        self.budget.admit(depth)?;
        let (major, info, argument) = self.head()?;
        match major {
            UNSIGNED => Ok(argument.into()),
            NEGATIVE => Ok((-1 - i64::try_from(argument).map_err(|_| MALFORMED)?).into()),
            BYTES | TEXT => Ok(String::from_utf8_lossy(self.take(argument)?).into()),
            ARRAY => (0..argument).map(|_| self.item(depth + 1)).collect(),
            MAP => (0..argument)
                .map(|_| {
                    Ok((
                        String::from_utf8_lossy(self.string()?),
                        self.item(depth + 1)?,
                    ))
                })
                .collect(),
            TAG if argument == TAG_BASE64 => Ok(STANDARD.encode(self.string()?).into()),
            TAG => self.item(depth + 1),
            _ => simple(info, argument),
        }
    }

    fn string(&mut self) -> Result<&'a [u8], Error> {
        match self.head()? {
            (BYTES | TEXT, _, length) => self.take(length),
            _ => Err(MALFORMED),
        }
    }

    /// An item's major type, additional information and argument.
    fn head(&mut self) -> Result<(u8, u8, u64), Error> {
        let first = self.rest.split_off_first().ok_or(MALFORMED)?;
        let (major, info) = (first >> 5, first & 0x1f);
        let argument = match info {
            0..24 => info.into(),
            24..28 => {
                let bytes = self.take(1 << (info - 24))?.iter();
                bytes.fold(0, |sum, byte| (sum << 8) | u64::from(*byte))
            }
            _ => return Err(MALFORMED),
        };
        Ok((major, info, argument))
    }

    fn take(&mut self, length: u64) -> Result<&'a [u8], Error> {
        let length = usize::try_from(length).map_err(|_| MALFORMED)?;
        self.rest.split_off(..length).ok_or(MALFORMED)
    }
}

/// Major type 7.
fn simple(info: u8, bits: u64) -> Result<Value, Error> {
    Ok(match info {
        20 => false.into(),
        21 => true.into(),
        22 => Value::Null,
        25 => half_float(bits as u16).into(),
        26 => f64::from(f32::from_bits(bits as u32)).into(),
        27 => f64::from_bits(bits).into(),
        _ => return Err(MALFORMED),
    })
}

fn half_float(bits: u16) -> f64 {
    let sign = if bits >> 15 == 0 { 1.0 } else { -1.0 };
    let fraction = f64::from(bits & 0x3ff);
    sign * match i32::from((bits >> 10) & 0x1f) {
        0 => fraction * 2f64.powi(-24),
        31 => f64::NAN,
        exponent => (fraction + 1024.0) * 2f64.powi(exponent - 25),
    }
}
