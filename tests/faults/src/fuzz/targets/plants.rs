//! Mistakes that fuzzing has to find: a proof that it sees.

use super::super::parts::Parts;
use crate::fuzz::{Shape, Target, Verdict};

pub(super) const TARGETS: &[Target] = &[
    Target {
        name: "planted-length",
        about: "a length that is believed",
        run: length,
        seeds: || vec![b"\x05\0\0\0hello".to_vec()],
        shape: Shape::Bytes,
        words: &[],
        bytes_max: 256,
    },
    Target {
        name: "planted-overflow",
        about: "a sum without room",
        run: overflow,
        seeds: || vec![[1_u64.to_le_bytes(), 2_u64.to_le_bytes()].concat()],
        shape: Shape::Bytes,
        words: &[],
        bytes_max: 64,
    },
    Target {
        name: "planted-memory",
        about: "memory for as many things as are announced",
        run: memory,
        seeds: || vec![b"\x10\0\0\0".to_vec()],
        shape: Shape::Bytes,
        words: &[],
        bytes_max: 64,
    },
];

#[expect(clippy::indexing_slicing, reason = "this is the mistake")]
fn length(input: &[u8]) -> Verdict {
    let Some((length, rest)) = input.split_first_chunk::<4>() else {
        return Ok(());
    };
    let length = u32::from_le_bytes(*length) as usize;
    match rest[..length].first() {
        Some(b'!') => Err("an exclamation".into()),
        _ => Ok(()),
    }
}

fn overflow(input: &[u8]) -> Verdict {
    let mut parts = Parts::of(input);
    let (Ok(one), Ok(other)) = (parts.bytes(8).try_into(), parts.bytes(8).try_into()) else {
        return Ok(());
    };
    std::hint::black_box(u64::from_le_bytes(one) + u64::from_le_bytes(other));
    Ok(())
}

fn memory(input: &[u8]) -> Verdict {
    let count = input
        .first_chunk::<4>()
        .map_or(0, |count| u32::from_le_bytes(*count));
    // At most 512 MB, which every system has.
    let things: Vec<u64> = Vec::with_capacity(count as usize % (1 << 26));
    std::hint::black_box(&things);
    Ok(())
}
