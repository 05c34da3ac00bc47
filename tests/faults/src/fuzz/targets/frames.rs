//! The filter between a client's socket and h2, against a complete HPACK decoder.

use http::uri::Authority;
use loona_hpack::Decoder;
use quoin_server::listener::filter_frames;

use crate::fuzz::parts::{Parts, put_part};
use crate::fuzz::{Shape, Target, Verdict};

pub(super) const TARGETS: &[Target] = &[Target {
    name: "http2-filter",
    about: "frames and header blocks on their way to h2: the output does not depend on how the \
            bytes arrive, and no field changes but an invalid authority",
    run,
    seeds,
    shape: Shape::Bytes,
    words: &[":authority", "/run/etcd.sock", "%2C", "[::1]:2379"],
    bytes_max: 1 << 10,
}];

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEAD_BYTES: usize = 9;

/// The size of a read, then header blocks. The same bytes are also tried as raw frames.
fn run(input: &[u8]) -> Verdict {
    let mut parts = Parts::of(input);
    let read_bytes = usize::from(parts.byte()) + 1;
    filter(input.get(1..).unwrap_or_default(), read_bytes)?;
    let (mut blocks, mut frames) = (Vec::new(), Vec::new());
    while !parts.is_empty() {
        let block = parts.part();
        frames.extend_from_slice(&(block.len() as u32).to_be_bytes()[1..]);
        frames.extend_from_slice(&[1, 4, 0, 0, 0, 1]);
        frames.extend_from_slice(block);
        blocks.push(block);
    }
    let output = filter(&frames, read_bytes)?;
    compare(&blocks, &output)
}

/// The filtered `frames`, which must be the same in one read and in reads of `read_bytes`.
fn filter(frames: &[u8], read_bytes: usize) -> Result<Vec<u8>, String> {
    let sent = [PREFACE, frames].concat();
    let mut output = filter_frames([sent.as_slice()]);
    match output == filter_frames(sent.chunks(read_bytes)) {
        true => Ok(output.split_off(PREFACE.len())),
        false => Err("the output depends on the size of reads".into()),
    }
}

/// Compares the fields of `blocks` with those of the frames in `output`, up to the first block
/// that h2 would refuse anyway.
fn compare(blocks: &[&[u8]], mut output: &[u8]) -> Verdict {
    let (mut client, mut server) = (Decoder::new(), Decoder::new());
    client.set_max_allowed_table_size(4096);
    for block in blocks {
        let Ok(mut expected) = client.decode(block) else {
            return Ok(());
        };
        let mut authorities = expected.iter_mut().filter(|field| field.0 == b":authority");
        match (authorities.next(), authorities.next()) {
            (_, Some(_)) => return Ok(()),
            (Some((_, value)), None) if Authority::try_from(value.as_slice()).is_err() => {
                let odd = value
                    .iter_mut()
                    .filter(|byte| !byte.is_ascii_alphanumeric());
                odd.for_each(|byte| *byte = b'_');
            }
            _ => {}
        }
        let head = output.split_off(..HEAD_BYTES).ok_or("a frame is lost")?;
        let length = usize::from(u16::from_be_bytes([head[1], head[2]]));
        let found = server.decode(output.split_off(..length).ok_or("a frame is cut off")?);
        if found.as_ref() != Ok(&expected) {
            return Err(format!("{found:?} instead of {expected:?}"));
        }
    }
    Ok(())
}

fn seeds() -> Vec<Vec<u8>> {
    let blocks: [&[u8]; 5] = [
        b"\x83\x86\x84\x41\x8a\x62\xcb\x6a\x60\xa9\x24\x8b\xa0\xe4\xeb\x40\x01x\x01y",
        b"\x83\x86\x84\xbf\xbe",
        b"\x3f\xe1\x1f\x7f\x00\x07a:1,b:2",
        b"\x10\x0a:authority\x03a:1",
        b"\x40\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f\x02#a",
    ];
    let mut fields = vec![3];
    for block in blocks {
        put_part(&mut fields, block);
    }
    // A padded HEADERS frame with a priority, its CONTINUATION, and an empty DATA frame.
    let frames = b"\x06\0\0\x0a\x01\x28\0\0\0\x01\x01\0\0\0\0\x10\x83\x41\x02\0\
        \0\0\x02\x09\x04\0\0\0\x01/a\0\0\0\0\0\0\0\0\x01";
    vec![fields, frames.to_vec()]
}
