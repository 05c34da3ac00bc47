//! Changes to inputs: a few at a time, of any bytes, of text, of protobuf.

use super::protobuf;
use super::{Shape, Target};
use crate::simulation::random::Random;

/// An input made from `from`, and perhaps from `other`, an input of the same target.
#[must_use]
pub fn mutated(target: &Target, from: &[u8], other: &[u8], random: &mut Random) -> Vec<u8> {
    let mut input = from.to_vec();
    // Mostly few: an input with many changes fails at the first.
    let changes = match random.below(10) {
        0..=4 => 1,
        5..=7 => random.between(2, 4),
        _ => random.between(4, 16),
    };
    for _ in 0..changes {
        change(target, &mut input, other, random);
    }
    input.truncate(target.bytes_max);
    input
}

fn change(target: &Target, input: &mut Vec<u8>, other: &[u8], random: &mut Random) {
    match target.shape {
        Shape::Protobuf(head) if random.chance(700) => {
            protobuf::change(input, head, other, random);
            return;
        }
        Shape::Text if random.chance(400) => {
            change_text(input, random);
            return;
        }
        _ => {}
    }
    if !target.words.is_empty() && random.chance(200) {
        put_word(target, input, random);
        return;
    }
    match random.below(12) {
        0 | 1 => flip(input, random),
        2 => set_byte(input, random),
        3 | 4 => set_number(input, random),
        5 | 6 => add(input, random),
        7 => remove(input, random),
        8 => insert(input, random),
        9 => copy_within(input, random),
        10 => splice(input, other, random),
        _ => cut(input, random),
    }
}

/// A place in `length` things; often at the front, where heads are.
fn place(length: usize, random: &mut Random) -> usize {
    let bound = if random.chance(300) {
        length.min(64)
    } else {
        length
    };
    index(bound, random)
}

fn index(bound: usize, random: &mut Random) -> usize {
    usize::try_from(random.below(bound as u64)).unwrap_or(0)
}

fn some_length(most: usize, random: &mut Random) -> usize {
    let most = if random.chance(750) {
        most.min(16)
    } else {
        most
    };
    index(most, random) + 1
}

fn flip(input: &mut [u8], random: &mut Random) {
    let (at, bit) = (place(input.len(), random), random.below(8));
    if let Some(byte) = input.get_mut(at) {
        *byte ^= 1 << bit;
    }
}

fn set_byte(input: &mut [u8], random: &mut Random) {
    let at = place(input.len(), random);
    if let Some(byte) = input.get_mut(at) {
        *byte = random.number() as u8;
    }
}

/// A number at which code goes wrong.
pub(super) fn edge_number(random: &mut Random) -> u64 {
    let power = random.below(64);
    match random.below(6) {
        0 => random.below(17),
        1 => u64::MAX - random.below(17),
        2 => 1 << power,
        3 => (1 << power) - 1,
        4 => (1_u64 << power).wrapping_neg(),
        _ => random.number() >> power,
    }
}

fn set_number(input: &mut [u8], random: &mut Random) {
    let width = 1 << random.below(4);
    let at = place(input.len(), random);
    let number = edge_number(random);
    let Some(field) = input.get_mut(at..at + width) else {
        return;
    };
    if random.chance(500) {
        field.copy_from_slice(&number.to_le_bytes()[..width]);
    } else {
        field.copy_from_slice(&number.to_be_bytes()[8 - width..]);
    }
}

fn add(input: &mut [u8], random: &mut Random) {
    let width = 1 << random.below(4);
    let at = place(input.len(), random);
    let by = random.between(1, 32);
    let by = if random.chance(500) {
        by
    } else {
        by.wrapping_neg()
    };
    let is_little = random.chance(700);
    let Some(field) = input.get_mut(at..at + width) else {
        return;
    };
    let mut number = [0; 8];
    if is_little {
        number[..width].copy_from_slice(field);
        let sum = u64::from_le_bytes(number).wrapping_add(by);
        field.copy_from_slice(&sum.to_le_bytes()[..width]);
    } else {
        number[8 - width..].copy_from_slice(field);
        let sum = u64::from_be_bytes(number).wrapping_add(by);
        field.copy_from_slice(&sum.to_be_bytes()[8 - width..]);
    }
}

fn remove(input: &mut Vec<u8>, random: &mut Random) {
    let at = place(input.len(), random);
    let length = some_length(input.len().saturating_sub(at).max(1), random);
    let end = input.len().min(at + length);
    input.drain(at.min(end)..end);
}

fn insert(input: &mut Vec<u8>, random: &mut Random) {
    let at = place(input.len() + 1, random);
    let length = some_length(64, random);
    let is_same = random.chance(500);
    let same = random.number() as u8;
    let bytes = (0..length).map(|_| if is_same { same } else { random.number() as u8 });
    let bytes: Vec<u8> = bytes.collect();
    input.splice(at..at, bytes);
}

fn copy_within(input: &mut Vec<u8>, random: &mut Random) {
    let from = place(input.len(), random);
    let length = some_length(input.len().saturating_sub(from).max(1), random);
    let Some(piece) = input.get(from..input.len().min(from + length)) else {
        return;
    };
    let piece = piece.to_vec();
    let to = place(input.len() + 1, random);
    let end = if random.chance(500) {
        input.len().min(to + piece.len())
    } else {
        to
    };
    input.splice(to..end, piece);
}

fn splice(input: &mut Vec<u8>, other: &[u8], random: &mut Random) {
    let from = index(other.len(), random);
    let length = some_length(other.len().saturating_sub(from).max(1), random);
    let piece = other
        .get(from..other.len().min(from + length))
        .unwrap_or_default();
    let to = index(input.len() + 1, random);
    let end = match random.below(3) {
        0 => to,
        1 => input.len().min(to + piece.len()),
        _ => input.len(),
    };
    input.splice(to..end, piece.iter().copied());
}

fn cut(input: &mut Vec<u8>, random: &mut Random) {
    let at = index(input.len() + 1, random);
    input.truncate(at);
}

fn put_word(target: &Target, input: &mut Vec<u8>, random: &mut Random) {
    let word = random.pick(target.words).unwrap_or_default().as_bytes();
    let at = place(input.len() + 1, random);
    let end = if random.chance(500) {
        input.len().min(at + word.len())
    } else {
        at
    };
    input.splice(at..end, word.iter().copied());
}

fn change_text(input: &mut Vec<u8>, random: &mut Random) {
    match random.below(4) {
        0 => change_digits(input, random),
        1 => repeat_line(input, random),
        2 => remove_line(input, random),
        _ => {
            let at = index(input.len() + 1, random);
            let sign = random.pick(SIGNS).unwrap_or_default();
            input.splice(at..at, sign.as_bytes().iter().copied());
        }
    }
}

/// Another number in place of one of the numbers of the text.
fn change_digits(input: &mut Vec<u8>, random: &mut Random) {
    let from = index(input.len(), random);
    let digit = |byte: &u8| byte.is_ascii_digit();
    let Some(start) = input.iter().skip(from).position(digit) else {
        return;
    };
    let start = from + start;
    let length = input
        .iter()
        .skip(start)
        .take_while(|byte| digit(byte))
        .count();
    let number = edge_number(random);
    let number = match random.below(3) {
        0 => number.to_string(),
        1 => number.cast_signed().to_string(),
        _ => format!("{number:x}"),
    };
    input.splice(start..start + length, number.into_bytes());
}

/// Bounds of the line at a place, its end included.
fn line(input: &[u8], at: usize) -> std::ops::Range<usize> {
    let is_end = |byte: &u8| *byte == b'\n';
    let start = input
        .iter()
        .take(at)
        .rposition(is_end)
        .map_or(0, |end| end + 1);
    let end = input.iter().skip(at).position(is_end);
    start..end.map_or(input.len(), |end| at + end + 1)
}

fn repeat_line(input: &mut Vec<u8>, random: &mut Random) {
    let line = line(input, index(input.len(), random));
    let copy = input.get(line).unwrap_or_default().to_vec();
    let to = self::line(input, index(input.len(), random)).start;
    input.splice(to..to, copy);
}

fn remove_line(input: &mut Vec<u8>, random: &mut Random) {
    let line = line(input, index(input.len(), random));
    input.drain(line);
}

/// What means something somewhere in some text, and what is hard to read.
const SIGNS: &[&str] = &[
    "\"",
    "'",
    "\\",
    "\\x",
    "\\u",
    "%",
    "%00",
    ":",
    "::",
    "//",
    "/",
    "[",
    "]",
    "{",
    "}",
    "(",
    ")",
    ",",
    ".",
    "-",
    "--",
    "=",
    "\n",
    "\r\n",
    "\t",
    " ",
    "#",
    "&",
    "*",
    "!",
    "|",
    ">",
    "@",
    "~",
    "0x",
    "1e999",
    "NaN",
    "null",
    "true",
    "\0",
    "\u{7f}",
    "\u{feff}",
    "\u{e9}",
    "\u{1f600}",
    "\u{202e}",
];

#[cfg(test)]
mod tests {
    use super::*;

    fn target(shape: Shape) -> Target {
        Target {
            name: "any",
            about: "",
            run: |_| Ok(()),
            seeds: Vec::new,
            shape,
            words: &["word"],
            bytes_max: 300,
        }
    }

    #[test]
    fn a_seed_repeats_and_lengths_hold() {
        for shape in [Shape::Bytes, Shape::Text, Shape::Protobuf(1)] {
            let target = target(shape);
            let text = b"x\x0a\x05hello\x10\x07one 12\ntwo 34\n".to_vec();
            let run = |seed| {
                let mut random = Random::new(seed);
                let mut inputs = vec![Vec::new(), text.clone()];
                for step in 0..2000 {
                    let (from, other) = (&inputs[step], &inputs[step / 2]);
                    inputs.push(mutated(&target, from, other, &mut random));
                }
                inputs
            };
            let inputs = run(7);
            assert_eq!(inputs, run(7));
            assert_ne!(inputs, run(8));
            assert!(inputs.iter().all(|input| input.len() <= 300));
            let distinct: std::collections::BTreeSet<_> = inputs.iter().collect();
            assert!(distinct.len() > 500, "{shape:?}: {}", distinct.len());
        }
    }
}
