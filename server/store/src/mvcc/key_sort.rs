//! Sorts keys that have long common prefixes.
//!
//! A comparison sort reads the prefix of two keys at every comparison. This one sorts integers
//! made of a few bytes of each key, and reads further only among the keys that tie.

/// Bytes of a key in one integer. The others hold a length and the key's number.
const DIGIT_BYTES: usize = 11;

/// The numbers below `count` in the order of their keys. Equal keys keep their order.
pub(super) fn order<'a>(count: u32, key_of: impl Fn(u32) -> &'a [u8]) -> impl Iterator<Item = u32> {
    let mut items = Vec::from_iter((0..count).map(u128::from));
    let mut ties = vec![(items.as_mut_slice(), 0)];
    while let Some((tie, depth)) = ties.pop() {
        for item in &mut *tie {
            let number = *item as u32;
            *item = digit(&key_of(number)[depth..]) << u32::BITS | u128::from(number);
        }
        tie.sort_unstable();
        for equal in tie.chunk_by_mut(|one, other| (one ^ other) >> u32::BITS == 0) {
            if equal.len() > 1 && key_of(equal[0] as u32).len() > depth + DIGIT_BYTES {
                ties.push((equal, depth + DIGIT_BYTES));
            }
        }
    }
    items.into_iter().map(|item| item as u32)
}

/// The first bytes, padded with zeros, and then their count, which is one higher if more follow.
fn digit(rest: &[u8]) -> u128 {
    let bytes = match rest.first_chunk() {
        Some(bytes) => *bytes,
        None => std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0)),
    };
    let first = u128::from_be_bytes(bytes) >> (8 * (size_of::<u128>() - DIGIT_BYTES));
    first << 8 | rest.len().min(DIGIT_BYTES + 1) as u128
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    proptest! {
        #[test]
        fn the_order_is_that_of_a_stable_sort(
            parts in vec((0..3 * DIGIT_BYTES, vec(select(&[0, 1, 255_u8][..]), 0..3)), 0..100),
        ) {
            let key = |(zeros, end)| [vec![0; zeros], end].concat();
            let keys = Vec::from_iter(parts.into_iter().map(key));
            let (count, key_of) = (keys.len() as u32, |number: u32| &keys[number as usize][..]);
            let mut expected = Vec::from_iter(0..count);
            expected.sort_by_key(|number| key_of(*number));
            prop_assert_eq!(Vec::from_iter(order(count, key_of)), expected);
        }
    }
}
