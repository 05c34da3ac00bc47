//! Parsers of ours that read a stranger's bytes before any login.

use std::{fs, path::Path};

use quoin_server::fuzzing;
use quoin_tls::fuzzing::verify;
use serde_json::Value;

use crate::fuzz::parts::{Parts, put_part};
use crate::fuzz::{Shape, Target, Verdict};

pub(super) const TARGETS: &[Target] = &[
    Target {
        name: "certificate-path",
        about: "a trusted certificate and a client's chain, with every signature taken for good: \
                nothing is accepted without a trusted CA or after its time, and a refusal is one \
                short line",
        run: certificate_path,
        seeds: chains,
        shape: Shape::Bytes,
        words: &["\x06\x03\x55\x1d", "\x01\x01\x00", "\x30\x00", "*.", "@"],
        bytes_max: 8 << 10,
    },
    Target {
        name: "websocket",
        about: "a client's WebSocket frames: they mean the same wherever the stream is cut, and \
                yield no more bytes than were sent",
        run: websocket,
        seeds: frames,
        shape: Shape::Bytes,
        words: &["\x01\x7e", "\x00\x7f", "\x00\x00\x00\x00"],
        bytes_max: 12 << 10,
    },
    Target {
        name: "enrolment",
        about: "an empty member's request, and a reply to one: what is taken means the same when \
                it is passed on, and has peer URLs only if it names them",
        run: enrolment,
        seeds: || ENROLMENTS.map(Vec::from).into(),
        shape: Shape::Text,
        words: &["unix://", "https://", "[::1]", "%", "\\u0000", "null", "-1"],
        bytes_max: 4 << 10,
    },
];

/// Within the validity of the recorded chains, in seconds since 1970.
const NOW: i64 = 1_800_000_000;
/// After the last day that a certificate can name.
const YEAR_10001: i64 = 253_433_923_200;
const REFUSAL_BYTES_MAX: usize = 4 << 10;
const MESSAGE_BYTES_MAX: usize = 6000;

const ENROLMENTS: [&str; 5] = [
    r#"{"survey":{"member_id":7,"is_founder":true}}"#,
    r#"{"join":{"cluster_id":1,"member_id":7,"name":"a","token":"t",
        "peer_urls":["https://a.test:2380","http://[::1]:2380","unix://socket:0"]}}"#,
    r#"{"empty":{"member_id":7,"settings":9,"veto":"a member has called"}}"#,
    r#"{"member":{"cluster_id":1,"origin":2,"has_sender":true,"leader":3,"refused":[4]}}"#,
    r#"{"refused":"it has no cluster"}"#,
];

fn certificate_path(input: &[u8]) -> Verdict {
    let mut parts = Parts::of(input);
    let (trusted, mut sent) = ([parts.part()], Vec::new());
    while !parts.is_empty() {
        sent.push(parts.part());
    }
    match verify(&trusted, &sent, NOW) {
        Err(text) if text.len() > REFUSAL_BYTES_MAX || text.contains(['\n', '\r', '\x1b']) => {
            Err(format!("the refusal is no short line: {text:?}"))
        }
        Ok(()) if verify(&[], &sent, NOW).is_ok() => Err("accepted without a CA".to_owned()),
        Ok(()) if verify(&trusted, &sent, YEAR_10001).is_ok() => Err("never expires".to_owned()),
        _ => Ok(()),
    }
}

/// Every twelfth of the chains that were recorded with etcd.
fn chains() -> Vec<Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../testdata/chains");
    let all = fs::read(folder.join("certificates.der")).unwrap_or_default();
    let (mut rest, mut certificates) = (all.as_slice(), Vec::new());
    while let Some(certificate) = rest
        .split_off(..der_length(rest))
        .filter(|it| !it.is_empty())
    {
        certificates.push(certificate);
    }
    let table = fs::read_to_string(folder.join("verdicts.tsv")).unwrap_or_default();
    let chain = |line: &str| {
        let mut columns = line.split('\t').skip(6);
        let trusted = columns.next()?.split(',').take(1);
        let mut input = Vec::new();
        for number in trusted.chain(columns.next()?.split(',')) {
            put_part(&mut input, certificates.get(number.parse::<usize>().ok()?)?);
        }
        Some(input).filter(|it| it.len() < 4 << 10)
    };
    table
        .lines()
        .skip(1)
        .step_by(12)
        .filter_map(chain)
        .collect()
}

/// The length of the first element, with its head; 0 at the end.
fn der_length(bytes: &[u8]) -> usize {
    match *bytes {
        [_, 0x81, length, ..] => 3 + usize::from(length),
        [_, 0x82, high, low, ..] => 4 + usize::from(u16::from_be_bytes([high, low])),
        [_, 0x83, high, middle, low, ..] => 5 + u32::from_be_bytes([0, high, middle, low]) as usize,
        [_, length, ..] => 2 + usize::from(length),
        _ => 0,
    }
}

/// The first byte is the size of the pieces in which the rest arrives.
fn websocket(input: &[u8]) -> Verdict {
    let Some((piece_bytes, sent)) = input.split_first() else {
        return Ok(());
    };
    let read = |piece_bytes| fuzzing::gateway::websocket(sent, piece_bytes, MESSAGE_BYTES_MAX);
    let (whole, cut) = (read(usize::MAX), read(usize::from(*piece_bytes) + 1));
    if whole != cut {
        return Err(format!("{whole:?} in one piece, and {cut:?} in many"));
    }
    let (data, pings, _code) = whole;
    match data.len() > sent.len() || pings.iter().any(|ping| ping.len() > 125) {
        true => Err("it yields bytes that no frame can hold".to_owned()),
        false => Ok(()),
    }
}

fn frames() -> Vec<Vec<u8>> {
    let frame = |first: u8, length: &[u8], payload_bytes: usize| {
        [&[first], length, &[1, 2, 3, 4], &vec![b'x'; payload_bytes]].concat()
    };
    let long = frame(0x82, &[0xff, 0, 0, 0, 0, 0, 0, 0x13, 0x88], 5000);
    vec![
        [vec![0], frame(0x81, &[0x82], 2), frame(0x88, &[0x82], 2)].concat(),
        [
            vec![2],
            frame(0x01, &[0xfe, 0, 130], 130),
            frame(0x89, &[0x84], 4),
            frame(0x8a, &[0x80], 0),
            frame(0x80, &[0x83], 3),
        ]
        .concat(),
        [vec![254], long].concat(),
    ]
}

fn enrolment(input: &[u8]) -> Verdict {
    let Some((passed_on, urls)) = fuzzing::enrolment_again(input) else {
        return Ok(());
    };
    if fuzzing::enrolment_again(&passed_on) != Some((passed_on.clone(), urls.clone())) {
        return Err("it is read differently once it is passed on".to_owned());
    }
    let message: Value = serde_json::from_slice(&passed_on).map_err(|it| it.to_string())?;
    let named = message["join"]["peer_urls"].as_array().map_or(0, Vec::len);
    match urls {
        Some(urls) if urls.is_empty() || urls.len() > named => {
            Err(format!("a member would be admitted at {urls:?}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seeds_reach_both_verdicts_of_a_path() {
        let verdict = |input: &Vec<u8>| {
            let mut parts = Parts::of(input);
            let trusted = [parts.part()];
            let sent = std::iter::from_fn(|| (!parts.is_empty()).then(|| parts.part()));
            verify(&trusted, &sent.collect::<Vec<_>>(), NOW).is_ok()
        };
        let verdicts: Vec<_> = chains().iter().map(verdict).collect();
        assert!(verdicts.contains(&true) && verdicts.contains(&false));
    }
}
