//! Finds an `:authority` that h2 would refuse in a header block, and replaces it.
//!
//! h2 resets a stream whose authority is not an `http::uri::Authority`. grpc-go does not check it,
//! and etcd's clients send socket paths, address lists and resolver targets there.
//!
//! The replacement has the decoded length of the original, so h2's dynamic table evicts exactly
//! as the client's does, and later references by index find the replacement. No other field is
//! decoded, and no copy of the table is kept. An empty authority has no valid replacement of its
//! length and stays refused. Source: RFC 7541, sections 2.3, 4.1, 5 and 6.

use std::ops::Range;

use http::uri::Authority;
use loona_hpack::huffman::HuffmanDecoder;

/// Entries of the static table; the first is `:authority`.
const STATIC_ENTRIES_COUNT: usize = 61;
/// The name as a literal, plain and Huffman-coded. A string has only one valid Huffman coding.
const NAME: &[u8] = b":authority";
const NAME_HUFFMAN: &[u8] = b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f";
/// Longest authority that is examined, in bytes on the wire: a list of dozens of endpoints.
const AUTHORITY_BYTES_MAX: usize = 4096;
/// Setting up the Huffman decoder takes as long as decoding this many bytes.
const DECODER_SETUP_BYTES: usize = 32;

/// Follows the header blocks of one connection.
#[derive(Debug, Default)]
pub(super) struct AuthorityRewriter {
    /// Bit `n` is set if the `n`-th newest entry of the dynamic table is named `:authority`.
    /// Entries take at least 32 of the table's 4,096 bytes, so there are at most 128. Bits of
    /// evicted entries stay, because h2 rejects references to them.
    dynamic_names: u128,
    /// The last valid authority as it was on the wire. Some clients repeat it with every call.
    accepted: Vec<u8>,
}

impl AuthorityRewriter {
    /// Returns `block` with a valid authority, or `None` if it needs no change or is malformed.
    /// Adds one to `cost` for each byte that takes Huffman decoding, which is slow.
    pub(super) fn rewrite(&mut self, block: &[u8], cost: &mut usize) -> Option<Vec<u8>> {
        let range = self.find(block)?;
        let encoded = block.get(range.clone())?;
        if encoded == self.accepted || encoded.len() > AUTHORITY_BYTES_MAX {
            return None;
        }
        let mut authority = match read_string(&mut &*encoded)? {
            (false, text) => text.to_vec(),
            (true, code) => {
                *cost += DECODER_SETUP_BYTES + code.len();
                HuffmanDecoder::new().decode(code).ok()?
            }
        };
        if Authority::try_from(authority.as_slice()).is_ok() {
            encoded.clone_into(&mut self.accepted);
            return None;
        }
        for byte in &mut authority {
            if !byte.is_ascii_alphanumeric() {
                *byte = b'_';
            }
        }
        let mut rewritten = block.get(..range.start)?.to_vec();
        put_string(&mut rewritten, &authority);
        rewritten.extend_from_slice(block.get(range.end..)?);
        Some(rewritten)
    }

    /// Walks all fields of `block`, and returns where the first literal authority value is.
    fn find(&mut self, block: &[u8]) -> Option<Range<usize>> {
        let (mut rest, mut found) = (block, None);
        while let Some(&first) = rest.first() {
            let (prefix_bits, is_literal, is_inserted) = match first.leading_zeros() {
                0 => (7, false, false), // Indexed field.
                1 => (6, true, true),   // Literal with incremental indexing.
                2 => (5, false, false), // Table size update.
                _ => (4, true, false),  // Literal without indexing, or never indexed.
            };
            let index = read_integer(&mut rest, prefix_bits)?;
            if !is_literal {
                continue;
            }
            let is_authority = match index {
                0 => matches!(
                    read_string(&mut rest)?,
                    (false, NAME) | (true, NAME_HUFFMAN)
                ),
                1..=STATIC_ENTRIES_COUNT => index == 1,
                _ => {
                    let age = index - STATIC_ENTRIES_COUNT - 1;
                    age < 128 && (self.dynamic_names >> age) & 1 == 1
                }
            };
            let start = block.len() - rest.len();
            read_string(&mut rest)?;
            if is_authority {
                found.get_or_insert(start..block.len() - rest.len());
            }
            if is_inserted {
                self.dynamic_names = (self.dynamic_names << 1) | u128::from(is_authority);
            }
        }
        found
    }
}

/// Reads an integer of up to five bytes, which is h2's limit too.
fn read_integer(rest: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    let mask = (1 << prefix_bits) - 1;
    let mut value = usize::from(*rest.split_off_first()?) & mask;
    if value < mask {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *rest.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Reads a string literal: whether it is Huffman-coded, and its bytes.
fn read_string<'a>(rest: &mut &'a [u8]) -> Option<(bool, &'a [u8])> {
    let is_huffman = *rest.first()? >= 0x80;
    let length = read_integer(rest, 7)?;
    Some((is_huffman, rest.split_off(..length)?))
}

/// Appends a string literal without Huffman coding.
pub(super) fn put_string(out: &mut Vec<u8>, text: &[u8]) {
    out.push(text.len().min(0x7f) as u8);
    if let Some(mut left) = text.len().checked_sub(0x7f) {
        while left >= 0x80 {
            out.push(left as u8 | 0x80);
            left >>= 7;
        }
        out.push(left as u8);
    }
    out.extend_from_slice(text);
}
