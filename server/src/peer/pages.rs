//! Reads the HTTP pages of one endpoint of `--follow`, such as `/metrics`.
//!
//! A migration reads them several times a second. A TLS handshake for each would take the processor
//! from the members of etcd that it observes, so the connection is kept.

use std::{io, io::Read, time::Duration};

use bytes::Bytes;
use flate2::read::GzDecoder;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, HOST};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::{codegen::StdError, transport::Uri};
use tower_service::Service;

use super::grpc::GrpcConnector;

/// With `--metrics=extensive`, etcd's metrics have about 300 KB.
const PAGE_BYTES_MAX: usize = 8 << 20;
/// An operator may point the endpoint's name at another host, or replace a certificate.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub(super) struct Pages {
    /// Empty during a request, so one that fails or is cancelled closes its connection.
    idle: Mutex<Option<Connection>>,
}

#[derive(Debug)]
struct Connection {
    sender: SendRequest<Empty<Bytes>>,
    opened_at: Instant,
    _task: AbortOnDropHandle<hyper::Result<()>>,
}

impl Pages {
    pub(super) async fn get(
        &self,
        connector: GrpcConnector,
        host: &str,
        path: &str,
    ) -> Result<Bytes, StdError> {
        let idle = self.idle.lock().take();
        // The server may have closed it meanwhile, so only a new connection's failure counts.
        if let Some(mut kept) = idle.filter(|it| it.opened_at.elapsed() < CONNECTION_AGE_MAX)
            && let Ok(body) = kept.get(host, path).await
        {
            *self.idle.lock() = Some(kept);
            return Ok(body);
        }
        let mut opened = Connection::open(connector).await?;
        let body = opened.get(host, path).await?;
        *self.idle.lock() = Some(opened);
        Ok(body)
    }
}

impl Connection {
    async fn open(mut connector: GrpcConnector) -> Result<Self, StdError> {
        let (sender, task) = handshake(connector.call(Uri::default()).await?).await?;
        Ok(Self {
            sender,
            opened_at: Instant::now(),
            _task: AbortOnDropHandle::new(tokio::spawn(task)),
        })
    }

    async fn get(&mut self, host: &str, path: &str) -> Result<Bytes, StdError> {
        // In the rollback window, plain metrics would take 1 Mbit/s for each member.
        let request = http::Request::get(path)
            .header(HOST, host)
            .header(ACCEPT_ENCODING, "gzip")
            .body(Empty::new())?;
        self.sender.ready().await?;
        let (head, body) = self.sender.send_request(request).await?.into_parts();
        if !head.status.is_success() {
            return Err(format!("{path} answers {}", head.status).into());
        }
        let body = Limited::new(body, PAGE_BYTES_MAX).collect().await?;
        match head.headers.get(CONTENT_ENCODING) {
            Some(encoding) if encoding == "gzip" => Ok(decompress(&body.to_bytes())?),
            _ => Ok(body.to_bytes()),
        }
    }
}

fn decompress(body: &[u8]) -> io::Result<Bytes> {
    let mut plain = Vec::new();
    let mut limited = GzDecoder::new(body).take(PAGE_BYTES_MAX as u64 + 1);
    if limited.read_to_end(&mut plain)? > PAGE_BYTES_MAX {
        return Err(io::Error::other(format!(
            "the answer has more than {PAGE_BYTES_MAX} bytes"
        )));
    }
    Ok(plain.into())
}

#[cfg(test)]
mod tests {
    use quoin_base::config::Url;
    use quoin_tls::{Credentials, Settings};
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufStream};
    use tokio::net::TcpListener;

    use super::*;

    /// Answers with the number of the connection, and closes each after three requests.
    async fn serve(listener: TcpListener) {
        for number in 1..=u32::MAX {
            let mut lines = BufStream::new(listener.accept().await.unwrap().0).lines();
            let mut answered = 0;
            while answered < 3
                && let Ok(Some(line)) = lines.next_line().await
            {
                if line.is_empty() {
                    let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{number}");
                    lines.get_mut().write_all(answer.as_bytes()).await.unwrap();
                    lines.get_mut().flush().await.unwrap();
                    answered += 1;
                }
            }
        }
    }

    #[tokio::test]
    async fn a_connection_serves_until_it_is_closed_or_old() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let _server = AbortOnDropHandle::new(tokio::spawn(serve(listener)));
        let credentials = Credentials::load(Settings::default()).unwrap();
        let (pages, mut seen) = (Pages::default(), Vec::new());
        for round in 0..6 {
            if round == 5 {
                tokio::time::pause();
                tokio::time::advance(CONNECTION_AGE_MAX).await;
                tokio::time::resume();
            }
            let connector = GrpcConnector {
                url: Url::parse(&url).unwrap(),
                tls: credentials.connector(&["http/1.1"]),
            };
            seen.extend(pages.get(connector, "localhost", "/").await.unwrap());
        }
        assert_eq!(seen, b"111223");
    }

    #[test]
    fn compressed_metrics_have_the_limit_of_plain_ones() {
        for (bytes, fits) in [(PAGE_BYTES_MAX, true), (PAGE_BYTES_MAX + 1, false)] {
            let (plain, mut body) = (io::repeat(b'#').take(bytes as u64), Vec::new());
            let mut encoder = flate2::read::GzEncoder::new(plain, flate2::Compression::fast());
            encoder.read_to_end(&mut body).unwrap();
            assert_eq!(
                decompress(&body).ok().map(|it| it.len()),
                fits.then_some(bytes)
            );
        }
    }
}
