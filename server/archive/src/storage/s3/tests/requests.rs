//! Single requests, and the errors of wrong answers.

use std::{fs, io, time::Duration};

use super::server::{EMPTY, LISTED, Server, keys, limits, refusal, response, with_header};
use crate::Storage;
use crate::storage::s3::upload::{PART_BYTES, part_bytes};
use crate::storage::s3::{
    Bucket, client, driver::Driver, retry::Limits, transport::RESPONSE_BYTES_MAX,
};

/// Inside a runtime, as `quoinctl` calls it.
#[tokio::test]
async fn a_refusal_is_no_empty_archive_and_quotes_no_secret() {
    for (response, advice) in [
        (refusal(404, "NoSuchBucket"), "create the bucket"),
        (refusal(403, "SignatureDoesNotMatch"), "its secret"),
        (refusal(403, "hush hush"), "permissions"),
        (refusal(301, "PermanentRedirect"), "region"),
        (refusal(403, "InvalidObjectState"), "cold storage"),
        (refusal(400, "KMS.DisabledException"), "KMS key"),
        (refusal(400, "ExpiredToken"), "renew"),
        (refusal(507, "XMinioStorageFull"), "is full"),
        (refusal(403, "RequestTimeTooSkewed"), "clock"),
        (
            with_header(
                &refusal(403, "AccessDenied"),
                "date: Sat, 01 Jan 2000 00:00:00 GMT",
            ),
            "ahead of the server's",
        ),
        (
            with_header(&response(301, ""), "x-amz-bucket-region: eu-1"),
            "region=eu-1",
        ),
        (
            response(400, "<Code>InvalidRegion</Code><Region>eu-1</Region>"),
            "region=eu-1",
        ),
        (
            response(400, "hush was sent to an HTTPS server"),
            "https://",
        ),
        (response(404, "hush"), "endpoint"),
        (response(400, &"x".repeat(RESPONSE_BYTES_MAX + 1)), "limit"),
    ] {
        let bucket = Server::start(&[response]).bucket();
        for result in [
            bucket.folders().map(drop),
            bucket.exists("a/b").map(drop),
            bucket.list("a", ("", "~"), &mut |_, _| ()),
            bucket.read("a/b", &mut io::sink()),
            bucket.create("a/b").unwrap().finish(),
            bucket.delete(&["a/b".into()]),
        ] {
            let error = result.unwrap_err();
            assert_ne!(error.kind(), io::ErrorKind::NotFound);
            let text = format!("{error:?} {bucket:?}");
            assert!(text.contains(advice) && !text.contains("hush"), "{text}");
        }
    }
}

#[test]
fn a_web_page_or_an_endless_listing_is_an_error() {
    let page = |token: usize, content: &str| {
        let token = format!("<NextContinuationToken>{token}</NextContinuationToken>");
        response(
            200,
            &format!("<ListBucketResult>{token}{content}</ListBucketResult>"),
        )
    };
    let folder = |name| format!("<CommonPrefixes><Prefix>{name}/</Prefix></CommonPrefixes>");
    let cycle = [folder("a-b"), String::new(), folder("a"), folder("a-b")];
    for (pages, problem) in [
        (vec![response(200, "<html></html>")], "no listing"),
        (
            vec![response(
                200,
                "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
            )],
            "incomplete",
        ),
        ((0..4).map(|it| page(it, &cycle[it])).collect(), "repeats"),
        ((0..=1000).map(|it| page(it, "")).collect(), "empty pages"),
    ] {
        let server = Server::start(&pages);
        let error = server.bucket().folders().unwrap_err();
        assert!(error.to_string().contains(problem), "{error}");
        assert_eq!(server.methods().len(), pages.len());
    }
}

#[test]
fn an_empty_listing_counts_only_if_it_is_repeated() {
    for (answers, count) in [(&[LISTED][..], 1), (&[EMPTY, LISTED], 1), (&[EMPTY; 2], 0)] {
        let server = Server::start(&Vec::from_iter(answers.iter().map(|it| response(200, it))));
        assert_eq!(server.bucket().folders().unwrap().len(), count);
        assert_eq!(server.methods().len(), answers.len());
    }
}

#[test]
fn a_redirect_is_not_followed() {
    let other = Server::start(&[response(200, EMPTY)]);
    let header = format!(
        "location: {}\r\netag",
        other.location.endpoint.as_ref().unwrap()
    );
    let bucket = Server::start(&[response(307, "").replace("etag", &header)]).bucket();
    let error = bucket.folders().unwrap_err();
    assert!(error.to_string().contains("not followed"), "{error}");
    assert!(other.methods().is_empty());
}

#[test]
fn a_key_that_is_not_deleted_is_an_error_also_if_the_client_panics() {
    let body = "<DeleteResult><Error><Key>a</Key><Code>AccessDenied</Code>\
                <Message>hush</Message></Error></DeleteResult>";
    let bucket = Server::start(&[response(200, body)]).bucket();
    bucket.delete(&["other".into()]).unwrap_err();
    let text = bucket.delete(&["a".into()]).unwrap_err().to_string();
    assert!(
        text.contains("permissions") && !text.contains("hush"),
        "{text}"
    );
}

#[test]
fn a_small_object_is_one_put_which_is_retried() {
    let server = Server::start(&[refusal(503, "SlowDown"), response(200, "")]);
    let mut upload = server.bucket().create("a").unwrap();
    upload.write_all(&vec![0; PART_BYTES]).unwrap();
    upload.finish().unwrap();
    assert_eq!(server.methods(), ["PUT", "PUT"]);
}

#[test]
fn an_upload_that_lost_a_part_is_aborted_and_never_completed() {
    let begun = response(200, "<Result><UploadId>u</UploadId></Result>");
    let server = Server::start(&[begun, refusal(403, "AccessDenied"), response(200, "")]);
    let mut upload = server.bucket().create("a").unwrap();
    upload.write_all(&vec![0; PART_BYTES + 1]).unwrap_err();
    upload.finish().unwrap_err();
    assert_eq!(server.methods(), ["POST", "PUT", "DELETE"]);
}

#[test]
fn ten_thousand_parts_hold_a_terabyte() {
    assert_eq!(part_bytes(4999), PART_BYTES);
    assert!((0..10_000).map(part_bytes).sum::<usize>() > 1_000_000_000_000);
}

#[test]
fn a_large_download_resumes_where_it_was_cut() {
    let whole = "x".repeat(RESPONSE_BYTES_MAX + 1) + "z";
    let range = format!(
        "content-range: bytes {0}-{0}/{1}\r\netag",
        whole.len() - 1,
        whole.len()
    );
    let cut = response(200, &whole).trim_end_matches('z').to_owned();
    let server = Server::start(&[cut, response(206, "z").replace("etag", &range)]);
    let mut content = Vec::new();
    server.bucket().read("a", &mut content).unwrap();
    assert!(content == whole.as_bytes());
}

#[test]
fn a_request_is_cancelled_at_its_timeout() {
    let (client, keys) = client::build(&Server::start(&[]).location, &keys()).unwrap();
    let driver = Driver::new(client, keys, limits());
    let (alive_tx, alive_rx) = std::sync::mpsc::channel::<()>();
    let result: Result<(), _> = driver.attempt(Duration::from_millis(1), |_| async move {
        let _alive = alive_tx;
        std::future::pending().await
    });
    assert_eq!(
        io::Error::from(result.unwrap_err()).kind(),
        io::ErrorKind::TimedOut
    );
    let ended = alive_rx.recv_timeout(Duration::from_secs(120));
    assert_eq!(ended, Err(std::sync::mpsc::RecvTimeoutError::Disconnected));
}

#[test]
fn a_rotated_file_signs_the_next_request() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let rotate = |id: &str| {
        let text = format!("[default]\naws_access_key_id={id}\naws_secret_access_key=hush");
        fs::write(&file, text).unwrap();
    };
    rotate("first");
    let server = Server::start(&[response(200, EMPTY)]);
    let path = file.path().display().to_string();
    let variables = [("AWS_SHARED_CREDENTIALS_FILE".into(), path)];
    let limits = Limits {
        request: Duration::ZERO,
        ..limits()
    };
    let bucket = Bucket::with_limits(&server.location, &variables, limits).unwrap();
    for id in ["first", "second"] {
        rotate(id);
        bucket.folders().unwrap();
        let request = server.requests.lock().pop().unwrap();
        assert!(request.contains(&format!("Credential={id}/")), "{request}");
    }
    rotate("");
    let error = bucket.folders().unwrap_err();
    assert!(error.to_string().contains("aws_access_key_id"), "{error}");
}

#[test]
fn a_refused_head_is_settled_by_a_read_and_not_by_a_listing() {
    for (read, exists) in [
        (response(200, "true"), true),
        (refusal(404, "NoSuchKey"), false),
    ] {
        let bucket = Server::start(&[response(405, ""), read]).bucket();
        assert_eq!(bucket.exists("a/b").unwrap(), exists);
    }
}
