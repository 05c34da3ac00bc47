//! The bucket against a scripted server on the loopback address. The interop case has a real one.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::{fs, net::TcpListener, sync::Arc, thread, time::Duration};

use parking_lot::Mutex;
use quoin_base::config::BucketLocation;

use super::upload::{PART_BYTES, part_bytes};
use super::{Bucket, client, driver::Driver, transport::RESPONSE_BYTES_MAX};
use crate::Storage;

const EMPTY: &str = "<ListBucketResult/>";

struct Server {
    location: BucketLocation,
    /// The head of each request so far.
    requests: Arc<Mutex<Vec<String>>>,
}

impl Server {
    /// Answers one request with each of `responses`, and all later ones with the last.
    fn start(responses: &[String]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let location = BucketLocation {
            bucket: "b".into(),
            endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
            ..BucketLocation::default()
        };
        let requests = Arc::new(Mutex::new(Vec::new()));
        let (seen, responses) = (Arc::clone(&requests), responses.to_vec());
        thread::spawn(move || {
            for (index, stream) in listener.incoming().enumerate() {
                let (mut stream, mut head) = (BufReader::new(stream.unwrap()), String::new());
                while stream.read_line(&mut head).unwrap() > 2 {}
                let length = head
                    .lines()
                    .find_map(|line| line.strip_prefix("content-length: "));
                let mut body = vec![0; length.map_or(0, |text| text.parse().unwrap())];
                stream.read_exact(&mut body).unwrap();
                seen.lock().push(head);
                let response = &responses[index.min(responses.len() - 1)];
                let _ = stream.get_mut().write_all(response.as_bytes());
            }
        });
        Self { location, requests }
    }

    fn bucket(&self) -> Bucket {
        Bucket::open(&self.location, &keys()).unwrap()
    }

    fn methods(&self) -> Vec<String> {
        let method = |head: &String| head.split(' ').next().unwrap().to_owned();
        self.requests.lock().iter().map(method).collect()
    }
}

fn keys() -> [(String, String); 3] {
    ["ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN"]
        .map(|name| (format!("AWS_{name}"), "hush".into()))
}

fn response(status: u16, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\netag: e\r\n\
         content-length: {length}\r\n\r\n{body}"
    )
}

fn refusal(status: u16, code: &str) -> String {
    response(
        status,
        &format!("<Error><Code>{code}</Code><Token>hush</Token></Error>"),
    )
}

/// Inside a runtime, as `quoinctl` calls it.
#[tokio::test]
async fn a_refusal_is_no_empty_archive_and_quotes_no_secret() {
    for (response, advice) in [
        (refusal(404, "NoSuchBucket"), "create the bucket"),
        (refusal(403, "SignatureDoesNotMatch"), "its secret"),
        (refusal(403, "hush hush"), "permissions"),
        (refusal(301, "PermanentRedirect"), "region"),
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
    let driver = Driver::new(client::build(&Server::start(&[]).location, &keys()).unwrap());
    let (alive_tx, alive_rx) = std::sync::mpsc::channel::<()>();
    let result: io::Result<()> = driver.call(Duration::from_millis(1), |_| async move {
        let _alive = alive_tx;
        std::future::pending().await
    });
    assert_eq!(result.unwrap_err().kind(), io::ErrorKind::TimedOut);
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
    let bucket = Bucket::open(
        &server.location,
        &[("AWS_SHARED_CREDENTIALS_FILE".into(), path)],
    )
    .unwrap();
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
