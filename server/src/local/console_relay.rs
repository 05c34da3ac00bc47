//! Lets a browser reach the console of a cluster with mutual TLS.
//!
//! A browser has neither the trial CA nor a client certificate. So `quoin local` listens on a
//! plain loopback port and relays connections to a member over TLS. A secret in the printed
//! address, exchanged for a cookie, keeps other local users out as the certificates do. The
//! members' check of `Origin` keeps other sites out.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use futures_util::StreamExt as _;
use quoin_tls::Connector;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::LocalError;
use super::settings::{CLIENT_NAME, Plan, client_credentials, tls_files};

/// Limits of the head of a connection's first request.
const HEAD_BYTES_MAX: u64 = 32 << 10;
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Further connections wait in the listen queue.
const CONNECTIONS_MAX: usize = 256;
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The plain port, with all that it needs to reach the members.
pub(super) struct ConsoleRelay {
    listener: TcpListener,
    port: u16,
    secret: String,
    tls: Connector,
    member_ports: Vec<u16>,
}

impl ConsoleRelay {
    /// Binds a free port; `None` for a cluster without TLS.
    pub(super) async fn bind(plan: &Plan) -> Result<Option<Self>, LocalError> {
        let Some(directory) = plan.certificates() else {
            return Ok(None);
        };
        // With authentication on, the gateway refuses a certificate that has a common name.
        // Directories of earlier releases have none without.
        let [_, anonymous, _] = tls_files(directory, quoin_tls::ANONYMOUS);
        let name = match anonymous.exists() {
            true => quoin_tls::ANONYMOUS,
            false => CLIENT_NAME,
        };
        let failed = |error| LocalError(format!("cannot open a port for the console: {error}"));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.map_err(failed)?;
        Ok(Some(Self {
            port: listener.local_addr().map_err(failed)?.port(),
            listener,
            secret: format!("{:032x}", rand::random::<u128>()),
            tls: client_credentials(Some(directory), name)?.connector(&["http/1.1"]),
            member_ports: plan.members.iter().map(|member| member.ports[0]).collect(),
        }))
    }

    /// The origin of the relayed pages, which the members must admit.
    pub(super) fn origin(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// The address to open in a browser.
    pub(super) fn address(&self) -> String {
        format!("{}/console?key={}", self.origin(), self.secret)
    }

    /// Serves until it is dropped.
    pub(super) async fn serve(&self) {
        let accept = |()| async { Some((self.listener.accept().await, ())) };
        let relay = |accepted: io::Result<(TcpStream, _)>| async {
            match accepted {
                // The browser reports a broken connection.
                Ok((browser, _)) => drop(self.relay(browser).await),
                Err(_) => tokio::time::sleep(ACCEPT_RETRY).await,
            }
        };
        let connections = futures_util::stream::unfold((), accept);
        connections
            .for_each_concurrent(CONNECTIONS_MAX, relay)
            .await;
    }

    async fn relay(&self, mut browser: TcpStream) -> io::Result<()> {
        let head = tokio::time::timeout(HEAD_TIMEOUT, read_head(&mut browser)).await??;
        if let Some(answer) = self.answer(&String::from_utf8_lossy(&head)) {
            return browser.write_all(answer.as_bytes()).await;
        }
        for port in &self.member_ports {
            if let Ok(socket) = TcpStream::connect((Ipv4Addr::LOCALHOST, *port)).await
                && let Ok(mut member) = self.tls.connect("127.0.0.1", socket).await
            {
                member.write_all(&head).await?;
                member.flush().await?;
                let copied = copy_bidirectional(&mut browser, &mut member).await;
                return copied.map(drop);
            }
        }
        let answer = response("502 Bad Gateway", "No member runs.\n");
        browser.write_all(answer.as_bytes()).await
    }

    /// The relay's own answer to a request; `None` if the request has the cookie.
    fn answer(&self, head: &str) -> Option<String> {
        let is_secret =
            |text: &str| verify_slices_are_equal(text.as_bytes(), self.secret.as_bytes()).is_ok();
        // Cookies are shared between the ports of a host.
        let cookie = format!("quoin-local-{}=", self.port);
        let query = head.strip_prefix("GET /console?key=");
        if query.is_some_and(|query| query.split(' ').take(1).any(is_secret)) {
            let set = format!("{cookie}{}; Path=/; HttpOnly; SameSite=Strict", self.secret);
            let start = format!("303 See Other\r\nLocation: /console/\r\nSet-Cookie: {set}");
            return Some(response(&start, ""));
        }
        let has_cookie = (head.lines().filter_map(|line| line.split_once(':')))
            .filter(|(name, _)| name.eq_ignore_ascii_case("cookie"))
            .flat_map(|(_, pairs)| pairs.split(';'))
            .any(|pair| pair.trim().strip_prefix(&cookie).is_some_and(is_secret));
        let advice = "Open the whole address that `quoin local` printed, with its key.\n";
        (!has_cookie).then(|| response("403 Forbidden", advice))
    }
}

/// Reads at least the head of the first request.
async fn read_head(browser: &mut TcpStream) -> io::Result<Vec<u8>> {
    let (mut limited, mut head) = (browser.take(HEAD_BYTES_MAX), Vec::with_capacity(4096));
    while memchr::memmem::find(&head, b"\r\n\r\n").is_none() {
        if limited.read_buf(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}

/// `start` is the status and any further headers.
fn response(start: &str, text: &str) -> String {
    let length = text.len();
    format!(
        "HTTP/1.1 {start}\r\nContent-Type: text/plain\r\nContent-Length: {length}\r\n\
         Connection: close\r\n\r\n{text}"
    )
}
