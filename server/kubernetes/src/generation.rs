//! Sets `metadata.generation` in a stored object, and leaves the rest as the API server wrote it.

use prost::encoding::{WireType, encode_key, encode_varint};

use crate::wire::{self, Wire};
use crate::{Encoding, Object, Secrets, decode, protobuf};

/// The numbers of `Unknown.raw`, of any object's `metadata`, and of `ObjectMeta.generation`.
const PATH: [u32; 3] = [2, 1, 7];
const NAME: &[u8] = b"generation";
/// Other fields can have the name too. Each attempt decodes the object.
const ATTEMPTS_MAX: usize = 32;

/// 0 for kinds that have none.
pub(crate) fn of(object: &Object) -> i64 {
    object.json()["metadata"]["generation"]
        .as_i64()
        .unwrap_or(0)
}

/// `object` is what `value` decodes to, with its secrets. `None` unless the result decodes to the
/// same but for the generation.
pub(crate) fn set(value: &[u8], object: &Object, generation: i64) -> Option<Vec<u8>> {
    let mut wanted = object.json().clone();
    let metadata = wanted.get_mut("metadata")?.as_object_mut()?;
    metadata.insert("generation".to_owned(), generation.into());
    let is_wanted =
        |it: &Vec<u8>| matches!(decode(it, Secrets::Show), Ok(Some(it)) if *it.json() == wanted);
    let field: fn(i64) -> Vec<u8> = match object.encoding() {
        Encoding::Protobuf => {
            let message = replace(value.strip_prefix(protobuf::MAGIC)?, &PATH, generation)?;
            return Some([protobuf::MAGIC, &message].concat()).filter(is_wanted);
        }
        Encoding::Json => |number| [NAME, format!("\":{number}").as_bytes()].concat(),
        Encoding::Cbor => |number| [NAME, &cbor_unsigned(number)].concat(),
    };
    let (old, new) = (field(of(object)), field(generation));
    let places = (0..value.len()).filter(|at| value[*at..].starts_with(&old));
    let splice = |at: usize| [&value[..at], &new, &value[at + old.len()..]].concat();
    places.take(ATTEMPTS_MAX).map(splice).find(is_wanted)
}

fn cbor_unsigned(number: i64) -> Vec<u8> {
    let (head, width): (&[u8], _) = match number {
        ..24 => (&[], 1),
        24..0x100 => (&[24], 1),
        0x100..0x1_0000 => (&[25], 2),
        0x1_0000..0x1_0000_0000 => (&[26], 4),
        _ => (&[27], 8),
    };
    [head, &number.to_be_bytes()[8 - width..]].concat()
}

/// `message` with `number` in the field at `path`.
fn replace(mut message: &[u8], path: &[u32], number: i64) -> Option<Vec<u8>> {
    let ((wanted, deeper), mut out) = (path.split_first()?, Vec::new());
    while !message.is_empty() {
        let before = message;
        match wire::next_field(&mut message)? {
            (field, _) if field != *wanted => out.extend(&before[..before.len() - message.len()]),
            (field, Wire::Number(_)) => {
                encode_key(field, WireType::Varint, &mut out);
                encode_varint(number.cast_unsigned(), &mut out);
            }
            (field, Wire::Bytes(inner)) => {
                prost::encoding::bytes::encode(field, &replace(inner, deeper, number)?, &mut out);
            }
        }
    }
    Some(out)
}
