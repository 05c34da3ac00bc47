//! An input that holds several things: lengths in front, cut where the input ends.
//!
//! Any bytes are such an input, so that a mutation is never lost on a length.

/// What is left of an input.
#[derive(Clone, Debug)]
pub(super) struct Parts<'a>(&'a [u8]);

impl<'a> Parts<'a> {
    pub(super) fn of(input: &'a [u8]) -> Self {
        Self(input)
    }

    /// The next byte; 0 behind the end.
    pub(super) fn byte(&mut self) -> u8 {
        match self.0.split_first() {
            Some((first, rest)) => {
                self.0 = rest;
                *first
            }
            None => 0,
        }
    }

    /// So many bytes, or what is left.
    pub(super) fn bytes(&mut self, length: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(length.min(self.0.len()));
        self.0 = rest;
        taken
    }

    /// The next part: 3 bytes of length, little-endian, and as many bytes.
    pub(super) fn part(&mut self) -> &'a [u8] {
        let [low, middle, high] = [self.byte(), self.byte(), self.byte()];
        let length = u32::from_le_bytes([low, middle, high, 0]) as usize;
        self.bytes(length)
    }

    pub(super) fn rest(self) -> &'a [u8] {
        self.0
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Appends a part.
pub(super) fn put_part(out: &mut Vec<u8>, part: &[u8]) {
    let length = u32::try_from(part.len()).unwrap_or(u32::MAX);
    out.extend_from_slice(&length.to_le_bytes()[..3]);
    out.extend_from_slice(part);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_come_back_and_end_where_the_input_does() {
        let mut input = vec![7];
        put_part(&mut input, b"abc");
        put_part(&mut input, &[1; 70_000]);
        let mut parts = Parts::of(&input);
        assert_eq!(parts.byte(), 7);
        assert_eq!(parts.part(), b"abc");
        assert_eq!(parts.clone().part().len(), 70_000);
        assert_eq!(Parts::of(&input[..5]).rest(), &input[..5]);
        let mut cut = Parts::of(&input[1..6]);
        assert_eq!(cut.part(), b"ab");
        assert!(cut.is_empty());
        assert_eq!((cut.byte(), cut.part()), (0, &[][..]));
    }
}
