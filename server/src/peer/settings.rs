//! Reads a server's limit of streams from its first HTTP/2 frame, because tonic does not tell it.

use std::sync::{Arc, OnceLock};

/// The limit that the server has announced, if any. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct StreamsMax(Arc<OnceLock<u32>>);

impl StreamsMax {
    pub(super) fn get(&self) -> Option<u32> {
        self.0.get().copied()
    }

    /// Takes all bytes from the server, in their order.
    pub(super) fn reader(&self) -> impl FnMut(&[u8]) + Send + use<> {
        let (limit, mut start) = (self.clone(), Some(Vec::new()));
        move |bytes| {
            let Some(known) = &mut start else { return };
            known.extend(bytes.iter().take(START_BYTES_MAX - known.len()));
            if let Some(settings) = first_settings(known) {
                let is_limit = |it: &&[u8; 6]| it[..2] == MAX_CONCURRENT_STREAMS;
                if let Some(&[_, _, a, b, c, d]) = settings.iter().rfind(is_limit) {
                    let _ = limit.0.set(u32::from_be_bytes([a, b, c, d]));
                }
                start = None;
            }
        }
    }
}

/// `None` until the whole frame is there. A server begins with SETTINGS (RFC 9113, 3.4).
fn first_settings(start: &[u8]) -> Option<&[[u8; 6]]> {
    let ([0, 0, length, SETTINGS, ..], rest) = start.split_first_chunk::<9>()? else {
        return Some(&[]);
    };
    Some(rest.get(..usize::from(*length))?.as_chunks().0)
}

const SETTINGS: u8 = 4;
const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];
/// A frame's header, and more settings than are defined.
const START_BYTES_MAX: usize = 9 + 255;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_found_however_the_frame_is_cut() {
        let with_limit = b"\0\0\x0c\x04\0\0\0\0\0\0\x05\0\0\x40\0\0\x03\0\0\x01\x02";
        let without = b"\0\0\x06\x04\0\0\0\0\0\0\x05\0\0\x40\0\0\x03\0\0\x01\x02";
        for (bytes, expected) in [(with_limit, Some(258)), (without, None)] {
            for piece_bytes in 1..=bytes.len() {
                let limit = StreamsMax::default();
                bytes.chunks(piece_bytes).for_each(limit.reader());
                assert_eq!(limit.get(), expected, "{piece_bytes}");
            }
        }
    }
}
