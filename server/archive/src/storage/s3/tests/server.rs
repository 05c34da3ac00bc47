//! A server that answers as a test says, one request on each connection.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::{fs, net::TcpListener, sync::Arc, thread, time::Duration};

use parking_lot::Mutex;
use quoin_base::config::BucketLocation;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use tempfile::NamedTempFile;

use crate::storage::s3::{Bucket, retry::Limits};

pub(super) const EMPTY: &str = "<ListBucketResult/>";
pub(super) const LISTED: &str =
    "<ListBucketResult><CommonPrefixes><Prefix>a/</Prefix></CommonPrefixes></ListBucketResult>";
pub(super) const BEGUN: &str = "<Result><UploadId>u</UploadId></Result>";
pub(super) const COMPLETED: &str = "<Result><ETag>e</ETag></Result>";

/// At the end of a response: the connection stays open and silent.
pub(super) const STALL: &str = "<stall>";

pub(super) struct Server {
    pub(super) location: BucketLocation,
    /// The head of each request so far.
    pub(super) requests: Arc<Mutex<Vec<String>>>,
}

impl Server {
    /// Answers one request with each of `responses`, and all later ones with the last.
    pub(super) fn start(responses: &[String]) -> Self {
        let responses = responses.to_vec();
        Self::answering(None, move |index, _| {
            responses[index.min(responses.len() - 1)].clone()
        })
    }

    /// `answer` gets each request's index and head.
    pub(super) fn answering(
        tls: Option<Arc<ServerConfig>>,
        mut answer: impl FnMut(usize, &str) -> String + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let location = BucketLocation {
            bucket: "b".into(),
            endpoint: Some(format!("{scheme}://{}", listener.local_addr().unwrap())),
            ..BucketLocation::default()
        };
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&requests);
        let mut answer = move |head: &str| {
            let mut seen = seen.lock();
            seen.push(head.to_owned());
            answer(seen.len() - 1, head)
        };
        thread::spawn(move || {
            for stream in listener.incoming().map(Result::unwrap) {
                let _ = match tls.clone().map(|it| ServerConnection::new(it).unwrap()) {
                    Some(tls) => serve(StreamOwned::new(tls, stream), &mut answer),
                    None => serve(stream, &mut answer),
                };
            }
        });
        Self { location, requests }
    }

    pub(super) fn bucket(&self) -> Bucket {
        self.bucket_with(&keys())
    }

    pub(super) fn bucket_with(&self, variables: &[(String, String)]) -> Bucket {
        Bucket::with_limits(&self.location, variables, limits()).unwrap()
    }

    pub(super) fn methods(&self) -> Vec<String> {
        let method = |head: &String| head.split(' ').next().unwrap().to_owned();
        self.requests.lock().iter().map(method).collect()
    }
}

fn serve(stream: impl Read + Write, answer: &mut dyn FnMut(&str) -> String) -> io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head)? > 2 {}
    let length = header(&head, "content-length").map_or(0, |text| text.parse().unwrap());
    stream.read_exact(&mut vec![0; length])?;
    let response = answer(&head);
    stream
        .get_mut()
        .write_all(response.trim_end_matches(STALL).as_bytes())?;
    if response.ends_with(STALL) {
        stream.read_line(&mut head)?;
    }
    Ok(())
}

/// No pauses, and no timeout that a busy machine could reach.
pub(super) fn limits() -> Limits {
    Limits {
        stall: Duration::from_secs(120),
        unproven: Duration::ZERO,
        pause_max: Duration::ZERO,
        quiet: Duration::ZERO,
        ..Limits::default()
    }
}

pub(super) fn keys() -> Vec<(String, String)> {
    let names = ["ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN"];
    names
        .map(|name| (format!("AWS_{name}"), "hush".into()))
        .into()
}

/// A file, and the variable `name` with its path.
pub(super) fn file(name: &str, content: &str) -> (NamedTempFile, (String, String)) {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, content).unwrap();
    let variable = (name.into(), file.path().display().to_string());
    (file, variable)
}

pub(super) fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

pub(super) fn with_header(response: &str, line: &str) -> String {
    response.replacen("\r\n", &format!("\r\n{line}\r\n"), 1)
}

pub(super) fn response(status: u16, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\netag: e\r\n\
         content-length: {length}\r\n\r\n{body}"
    )
}

pub(super) fn refusal(status: u16, code: &str) -> String {
    response(
        status,
        &format!("<Error><Code>{code}</Code><Token>hush</Token></Error>"),
    )
}
