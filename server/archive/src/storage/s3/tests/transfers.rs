//! Throttling, cuts and stalls.

use std::{cell::Cell, io, rc::Rc, time::Duration};

use super::server::{
    BEGUN, COMPLETED, LISTED, STALL, Server, header, keys, limits, refusal, response, with_header,
};
use crate::storage::s3::{Bucket, retry::Limits, upload::PART_BYTES};
use crate::storage::{Storage, Supervisor, supervised};

fn content() -> String {
    (0..20_000).map(|number| format!("{number:05}")).collect()
}

/// The answer for `content` from `offset` on, cut after `count` bytes.
fn piece(content: &str, offset: usize, count: usize) -> String {
    let (size, rest) = (content.len(), &content[offset..]);
    let range = format!("content-range: bytes {offset}-{}/{size}", size - 1);
    let whole = with_header(&response(if offset > 0 { 206 } else { 200 }, rest), &range);
    whole[..whole.len() - rest.len().saturating_sub(count)].to_owned()
}

fn offset(head: &str) -> usize {
    header(head, "range").map_or(0, |range| {
        range["bytes=".len()..range.len() - 1].parse().unwrap()
    })
}

fn download(bucket: &Bucket) -> (String, io::Result<()>) {
    let mut content = Vec::new();
    let result = bucket.read("a", &mut content);
    (String::from_utf8(content).unwrap(), result)
}

fn upload(bucket: &Bucket) -> io::Result<()> {
    let mut upload = bucket.create("a")?;
    upload.write_all(&vec![b'x'; PART_BYTES + 1])?;
    upload.finish()
}

#[test]
fn a_download_outlasts_any_number_of_cuts_while_it_progresses() {
    let whole = content();
    let server = Server::answering(None, move |_, head| piece(&whole, offset(head), 1000));
    // Enough for one retry after each progress.
    let (request, transfer) = (Duration::from_nanos(1), Duration::from_nanos(1));
    let limits = Limits {
        request,
        transfer,
        ..limits()
    };
    let (found, result) =
        download(&Bucket::with_limits(&server.location, &keys(), limits).unwrap());
    result.unwrap();
    assert!(found == content());
    assert_eq!(server.methods().len(), 100);
}

#[test]
fn a_download_resumes_after_stalls_and_throttling() {
    let server = Server::answering(None, |index, head| match index {
        0 => STALL.into(),
        1 => piece(&content(), offset(head), 50_000) + STALL,
        2..20 => refusal(503, "SlowDown"),
        _ => piece(&content(), offset(head), usize::MAX),
    });
    let (stall, unproven) = (Duration::from_millis(100), Duration::MAX);
    let limits = Limits {
        stall,
        unproven,
        ..limits()
    };
    let (found, result) =
        download(&Bucket::with_limits(&server.location, &keys(), limits).unwrap());
    result.unwrap();
    assert!(found == content());
}

#[test]
fn a_resumed_download_takes_no_byte_of_another_version_or_place() {
    let (first, other) = (piece(&content(), 0, 50_000), "x".repeat(100_000));
    let rest = piece(&other, 50_000, usize::MAX);
    let untagged = |response: &str| response.replace("etag", "other");
    for (responses, problem) in [
        (
            [first.clone(), rest.replace("etag: e", "etag: f")],
            "replaced",
        ),
        (
            [first.clone(), piece(&other[1..], 50_000, usize::MAX)],
            "replaced",
        ),
        ([first.clone(), refusal(416, "InvalidRange")], "replaced"),
        ([first.clone(), refusal(404, "NoSuchKey")], "no such object"),
        ([first.clone(), response(200, &content())], "not valid"),
        (
            [first.clone(), piece(&content(), 5, usize::MAX)],
            "not valid",
        ),
        ([untagged(&first), untagged(&rest)], "no ETag"),
    ] {
        let (found, result) = download(&Server::start(&responses).bucket());
        let text = result.unwrap_err().to_string();
        assert!(
            text.contains(problem) && content().starts_with(&found),
            "{text}"
        );
    }
}

#[test]
fn a_small_object_that_is_replaced_during_a_cut_is_read_anew() {
    let server = Server::answering(None, |index, head| match index {
        0 => piece("old head", 0, 3),
        _ => piece("new text", offset(head), 8).replace("etag: e", "etag: f"),
    });
    assert_eq!(download(&server.bucket()).0, "new text");
}

/// Precedes each of `bodies` with every passing failure.
fn troubled(bodies: &[&str]) -> Server {
    let steps = bodies.iter().flat_map(|body| {
        [
            refusal(503, "SlowDown"),
            refusal(500, "InternalError"),
            response(429, ""),
            response(502, ""),
            String::new(),
            response(200, body),
        ]
    });
    Server::start(&Vec::from_iter(
        [response(200, LISTED)].into_iter().chain(steps),
    ))
}

#[test]
fn an_upload_repeats_only_the_request_that_failed() {
    let server = troubled(&[
        BEGUN,
        "",
        "",
        "<Error><Code>SlowDown</Code></Error>",
        COMPLETED,
    ]);
    let bucket = server.bucket();
    bucket.folders().unwrap();
    upload(&bucket).unwrap();
    let requests = server.requests.lock();
    let mut targets = Vec::from_iter(
        requests[1..]
            .iter()
            .filter_map(|it| it.split([' ', '?']).nth(2)),
    );
    assert_eq!(targets.len(), 30);
    targets.dedup();
    assert_eq!(
        targets,
        [
            "uploads=",
            "partNumber=1&uploadId=u",
            "partNumber=2&uploadId=u",
            "uploadId=u"
        ]
    );
}

#[test]
fn pages_lookups_and_deletions_are_retried() {
    let page = |name: &str, next: &str| {
        format!(
            "<ListBucketResult><NextContinuationToken>{next}</NextContinuationToken>\
             <CommonPrefixes><Prefix>{name}/</Prefix></CommonPrefixes></ListBucketResult>"
        )
    };
    let refused = "<R><Error><Key>a</Key><Code>SlowDown</Code><Message>m</Message></Error></R>";
    let deleted = "<R><Deleted><Key>a</Key></Deleted></R>";
    let server = troubled(&[&page("a", "next"), &page("b", ""), "", refused, deleted]);
    let bucket = server.bucket();
    bucket.folders().unwrap();
    assert_eq!(bucket.folders().unwrap(), ["a", "b"]);
    assert!(bucket.exists("a").unwrap());
    bucket.delete(&["a".into()]).unwrap();
    assert_eq!(server.methods().len(), 31);
}

#[test]
fn a_completion_whose_answer_is_lost_counts_only_if_the_object_is_there() {
    let tail = |byte: &str, size| piece(&byte.repeat(size), PART_BYTES + 1 - 64, usize::MAX);
    for (stored, is_done) in [
        (tail("x", PART_BYTES + 1), true),
        (tail("y", PART_BYTES + 1), false),
        (tail("x", PART_BYTES + 2), false),
        (refusal(404, "NoSuchKey"), false),
    ] {
        let mut responses = [BEGUN, "", ""].map(|body| response(200, body)).to_vec();
        responses.extend([String::new(), refusal(404, "NoSuchUpload"), stored]);
        assert_eq!(upload(&Server::start(&responses).bucket()).is_ok(), is_done);
    }
}

#[test]
fn a_server_that_never_answered_or_was_given_up_fails_quickly() {
    let server = Server::start(&[String::new(), response(200, LISTED), String::new()]);
    let limits = Limits {
        request: Duration::from_nanos(1),
        ..limits()
    };
    let bucket = Bucket::with_limits(&server.location, &keys(), limits).unwrap();
    let text = bucket.folders().unwrap_err().to_string();
    assert!(text.contains("S3 at 127.0.0.1:"), "{text}");
    bucket.folders().unwrap();
    for requests_count in [4, 5] {
        bucket.folders().unwrap_err();
        assert_eq!(server.methods().len(), requests_count);
    }
}

/// Gives up at the third request.
struct Leader {
    server: Server,
    failures_count: Cell<usize>,
}

impl Supervisor for Leader {
    fn check(&self) -> io::Result<()> {
        match self.server.methods().len() {
            3.. => Err(io::Error::other("deposed")),
            _ => Ok(()),
        }
    }

    fn note_failure(&self) {
        self.failures_count.update(|count| count + 1);
    }
}

#[test]
fn a_supervisor_hears_of_retries_and_ends_a_pause_or_a_stall() {
    let busy = refusal(503, "SlowDown");
    for last in [with_header(&busy, "retry-after: 5"), STALL.into()] {
        let server = Server::start(&[busy.clone(), busy.clone(), last]);
        let limits = Limits {
            pause_max: Duration::from_millis(1),
            ..limits()
        };
        let bucket = Bucket::with_limits(&server.location, &keys(), limits).unwrap();
        let leader = Rc::new(Leader {
            server,
            failures_count: Cell::new(0),
        });
        let result = supervised(Rc::clone(&leader) as _, || bucket.folders());
        assert_eq!(result.unwrap_err().to_string(), "deposed");
        assert!(leader.failures_count.get() > 0);
        assert_eq!(leader.server.methods().len(), 3);
    }
}
