//! Changes to protobuf that leave it protobuf: fields, not bytes.
//!
//! A message is read as a list of fields; what is length-delimited may be a message
//! again. After a change everything is written anew, with the lengths that follow.

use super::mutate::edge_number;
use crate::simulation::random::Random;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Field {
    number: u64,
    value: Value,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Value {
    Varint(u64),
    Fixed(Vec<u8>),
    Bytes(Vec<u8>),
}

/// Changes one field somewhere in the message behind `head` bytes.
pub(super) fn change(input: &mut Vec<u8>, head: usize, other: &[u8], random: &mut Random) {
    let start = head.min(input.len());
    let message = input.split_off(start);
    let donor = read(other.get(head..).unwrap_or_default());
    input.extend(changed(&message, &donor, random, 0));
}

fn changed(message: &[u8], donor: &[Field], random: &mut Random, depth: usize) -> Vec<u8> {
    let mut fields = read(message);
    let at = usize::try_from(random.below(fields.len() as u64)).unwrap_or(0);
    match random.below(10) {
        0 if !fields.is_empty() => {
            fields.remove(at);
        }
        1 => {
            if let Some(field) = fields.get(at).cloned() {
                fields.push(field);
            }
        }
        2 | 3 => {
            let from = usize::try_from(random.below(donor.len() as u64)).unwrap_or(0);
            if let Some(field) = donor.get(from) {
                fields.push(field.clone());
            }
        }
        4 => fields.push(Field {
            number: random.between(1, 20),
            value: Value::Varint(edge_number(random)),
        }),
        5 => fields.push(Field {
            number: random.between(1, 20),
            value: Value::Bytes(random.number().to_le_bytes()[..random.below(9) as usize].to_vec()),
        }),
        6 if depth < NESTED_MAX => {
            // The message inside itself: what is recursive goes deeper.
            let (number, inside) = (random.between(1, 4), write(&fields));
            fields.push(Field {
                number,
                value: Value::Bytes(inside),
            });
        }
        _ => {
            if let Some(field) = fields.get_mut(at) {
                change_value(&mut field.value, donor, random, depth);
            }
        }
    }
    write(&fields)
}

fn change_value(value: &mut Value, donor: &[Field], random: &mut Random, depth: usize) {
    match value {
        Value::Varint(number) => {
            *number = match random.below(3) {
                0 => number.wrapping_add(1),
                1 => number.wrapping_sub(1),
                _ => edge_number(random),
            }
        }
        Value::Fixed(bytes) => bytes
            .iter_mut()
            .for_each(|byte| *byte = random.number() as u8),
        Value::Bytes(bytes) if is_message(bytes) && depth < NESTED_MAX && random.chance(800) => {
            *bytes = changed(bytes, donor, random, depth + 1);
        }
        Value::Bytes(bytes) => match random.below(5) {
            0 => bytes.clear(),
            1 => bytes.push(random.number() as u8),
            2 => {
                bytes.pop();
            }
            3 => bytes.insert(0, 0),
            _ => {
                let at = usize::try_from(random.below(bytes.len() as u64)).unwrap_or(0);
                if let Some(byte) = bytes.get_mut(at) {
                    *byte = byte.wrapping_add(1);
                }
            }
        },
    }
}

fn is_message(bytes: &[u8]) -> bool {
    let fields = read(bytes);
    !fields.is_empty() && write(&fields) == bytes
}

/// The fields, as far as they can be read.
fn read(mut bytes: &[u8]) -> Vec<Field> {
    let mut fields = Vec::new();
    while let Some(field) = read_field(&mut bytes) {
        fields.push(field);
    }
    fields
}

fn read_field(bytes: &mut &[u8]) -> Option<Field> {
    let tag = read_varint(bytes)?;
    let value = match tag & 7 {
        0 => Value::Varint(read_varint(bytes)?),
        1 => Value::Fixed(take(bytes, 8)?),
        2 => {
            let length = usize::try_from(read_varint(bytes)?).ok()?;
            Value::Bytes(take(bytes, length)?)
        }
        5 => Value::Fixed(take(bytes, 4)?),
        _ => return None,
    };
    Some(Field {
        number: tag >> 3,
        value,
    })
}

fn take(bytes: &mut &[u8], length: usize) -> Option<Vec<u8>> {
    let (taken, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(taken.to_vec())
}

fn read_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

fn write(fields: &[Field]) -> Vec<u8> {
    let mut out = Vec::new();
    for field in fields {
        let kind = match &field.value {
            Value::Varint(_) => 0,
            Value::Fixed(bytes) if bytes.len() == 8 => 1,
            Value::Fixed(_) => 5,
            Value::Bytes(_) => 2,
        };
        put_varint(&mut out, field.number << 3 | kind);
        match &field.value {
            Value::Varint(number) => put_varint(&mut out, *number),
            Value::Fixed(bytes) => out.extend_from_slice(bytes),
            Value::Bytes(bytes) => {
                put_varint(&mut out, bytes.len() as u64);
                out.extend_from_slice(bytes);
            }
        }
    }
    out
}

fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

const NESTED_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_read_is_written_again_and_changes_stay_protobuf() {
        let inner = write(&[Field {
            number: 1,
            value: Value::Bytes(b"key".to_vec()),
        }]);
        let mut message = write(&[
            Field {
                number: 2,
                value: Value::Bytes(inner),
            },
            Field {
                number: 3,
                value: Value::Varint(u64::MAX),
            },
            Field {
                number: 9,
                value: Value::Fixed(vec![1; 8]),
            },
        ]);
        assert_eq!(write(&read(&message)), message);
        let mut random = Random::new(3);
        for _ in 0..500 {
            let other = message.clone();
            change(&mut message, 0, &other, &mut random);
            assert_eq!(write(&read(&message)), message);
            message.truncate(if message.len() > 4000 {
                0
            } else {
                message.len()
            });
        }
    }
}
