//! The JSON gateway's readers: one request, and a streamed body of many.

use prost::Message as _;
use quoin_proto::etcdserverpb::TxnRequest;
use quoin_server::fuzzing::gateway;
use serde::de::IgnoredAny;
use tonic::{Code, Status};

use crate::fuzz::{Shape, Target, Verdict, parts::Parts};

pub(super) const TARGETS: &[Target] = &[
    Target {
        name: "json-request",
        about: "a JSON request, its route in front: what is accepted is JSON, and means the same \
                after it is written and read again; a refusal is a short InvalidArgument",
        run: request,
        seeds: request_seeds,
        shape: Shape::Text,
        words: WORDS,
        bytes_max: 16 << 10,
    },
    Target {
        name: "json-stream",
        about: "a body of many JSON requests, a chunk size and a limit in front: it is cut where \
                serde_json cuts it, however it is chunked, and nothing exceeds the limit",
        run: stream,
        seeds: stream_seeds,
        shape: Shape::Text,
        words: WORDS,
        bytes_max: 4 << 10,
    },
];

const WORDS: &[&str] = &[
    "{",
    "}",
    "[",
    "]",
    "\\\"",
    "\\\\",
    "\\ud800",
    "null",
    "1e3",
    "-9223372036854775808",
    "\"18446744073709551615\"",
    "\"YQ==\"",
    "\"-_\"",
    "\"rangeEnd\":\"AA\",",
    "\"unknown\":[{}],",
    "{\"success\":[{\"request_txn\":",
    "[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[",
];

/// Routes whose requests have every kind of field, each with an example.
const REQUESTS: [(&str, &str); 7] = [
    (
        "/v3/kv/txn",
        r#"{"compare":[{"key":"YQ==","target":"MOD","modRevision":"0"}],"success":[{"request_put":
        {"key":"YQ","lease":-1}},{"request_txn":{"failure":[{"request_range":{}},{}]}}]}"#,
    ),
    (
        "/v3/kv/range",
        r#"{"key":"-_-_","range_end":"AA==","limit":2.0,"sortOrder":2,"keys_only":true,"x":null}"#,
    ),
    (
        "/v3/watch",
        r#"{"create_request":{"key":"YQ==","filters":["NOPUT",1,7],"start_revision":"5"}}"#,
    ),
    (
        "/v3/cluster/member/update",
        r#"{"ID":18446744073709551615,"peerURLs":["a",""]}"#,
    ),
    (
        "/v3/auth/user/add",
        r#"{"name":"\u00e9\"\\","options":{"no_password":true}}"#,
    ),
    (
        "/v3/auth/role/grant",
        r#"{"name":"r","perm":{"permType":"WRITE","key":"YQ=="}}"#,
    ),
    (
        "/v3/election/proclaim",
        r#"{"leader":{"key":"YQ==","rev":"2"},"value":""}"#,
    ),
];

/// Longest text of a refusal.
const REFUSAL_BYTES_MAX: usize = 1024;

fn request(input: &[u8]) -> Verdict {
    let mut parts = Parts::of(input);
    let (path, _) = REQUESTS[usize::from(parts.byte()) % REQUESTS.len()];
    let (objects, end) = gateway::split([parts.rest()], usize::MAX);
    let Some(object) = objects.first() else {
        return end.or_else(|status| check_refusal(&status));
    };
    let encoded = match gateway::to_protobuf(path, object) {
        Ok(encoded) => encoded,
        Err(status) => return check_refusal(&status),
    };
    let parsed = serde_json::from_slice::<IgnoredAny>(object);
    parsed.map_err(|error| format!("accepted, but not JSON: {error}"))?;
    if path == "/v3/kv/txn" {
        let decoded = TxnRequest::decode(encoded.as_slice());
        decoded.map_err(|error| format!("the service cannot decode it: {error}"))?;
    }
    let written = gateway::to_json(path, &encoded, usize::MAX).ok_or("it cannot be written")?;
    if gateway::to_json(path, &encoded, 0).as_ref() != Some(&written) {
        return Err("written differently field by field".to_owned());
    }
    match gateway::to_protobuf(path, &written) {
        Ok(again) if again == encoded => Ok(()),
        Ok(_) => Err("it means something else after it was written".to_owned()),
        Err(status) => Err(format!("what was written is refused: {}", status.message())),
    }
}

fn check_refusal(status: &Status) -> Verdict {
    match (status.code(), status.message().len()) {
        (Code::InvalidArgument, ..=REFUSAL_BYTES_MAX) => Ok(()),
        (code, length) => Err(format!("refused with {code:?} and {length} bytes of text")),
    }
}

fn stream(input: &[u8]) -> Verdict {
    let mut parts = Parts::of(input);
    let (chunk_bytes, bytes_max) = (usize::from(parts.byte()) + 1, usize::from(parts.byte()) * 4);
    let body = parts.rest();
    let comparable = |(objects, end): (_, Result<(), Status>)| {
        (objects, end.map_err(|status| status.to_string()))
    };
    let (objects, end) = comparable(gateway::split([body], bytes_max));
    let chunked = comparable(gateway::split(body.chunks(chunk_bytes), bytes_max));
    if (&objects, &end) != (&chunked.0, &chunked.1) {
        return Err("the result depends on the chunks".to_owned());
    }
    if objects.iter().any(|object| object.len() > bytes_max) {
        return Err("an object exceeds the limit".to_owned());
    }
    let mut values = serde_json::Deserializer::from_slice(body).into_iter::<IgnoredAny>();
    let (mut found, mut start) = (objects.iter(), 0);
    while let Some(value) = values.next() {
        if value.is_err() {
            // The parser refuses a malformed object, wherever it is cut. It must not be lost.
            let is_lost = found.next().is_none() && end.is_ok();
            return (!is_lost)
                .then_some(())
                .ok_or("malformed input is dropped".to_owned());
        }
        let expected = body[start..values.byte_offset()].trim_ascii_start();
        start = values.byte_offset();
        let brackets = expected.iter().filter(|byte| b"{[".contains(byte)).count();
        let may_be_refused = !expected.starts_with(b"{")
            || expected.len() > bytes_max
            || brackets > gateway::DEPTH_MAX;
        match found.next() {
            Some(object) if object == expected && expected.starts_with(b"{") => {}
            None if may_be_refused && end.is_err() => return Ok(()),
            _ => return Err("an object is cut in another place than by serde_json".to_owned()),
        }
    }
    match (found.next(), end) {
        (None, Ok(())) => Ok(()),
        _ => Err("a well-formed body does not end with its last object".to_owned()),
    }
}

fn request_seeds() -> Vec<Vec<u8>> {
    let nested = |depth| {
        let (open, close) = (r#"{"success":[{"request_txn":"#, "}]}");
        format!("\0{}{{}}{}", open.repeat(depth), close.repeat(depth)).into_bytes()
    };
    let examples = (0_u8..).zip(REQUESTS);
    let examples = examples.map(|(route, (_, json))| [&[route], json.as_bytes()].concat());
    let deepest = (gateway::DEPTH_MAX - 1) / 3;
    examples
        .chain([nested(deepest), nested(deepest + 1)])
        .collect()
}

fn stream_seeds() -> Vec<Vec<u8>> {
    let all = REQUESTS.map(|(_, json)| json).join("\r\n");
    let tricky = br#"{"a":"}\"{"}{"b":"\\"} {"c":[{},[]]}{}"#;
    vec![
        [&[6, 255], all.as_bytes()].concat(),
        [&[200, 20], all.as_bytes()].concat(),
        [&[0, 3][..], tricky].concat(),
    ]
}
