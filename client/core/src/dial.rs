//! Opening one connection: the name, the socket, the TLS handshake, the start of HTTP/2.
//!
//! No request is sent before the last step has ended, so a failure here has executed nothing.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use quoin_tls::{Connector, HandshakeError};
use rand::seq::SliceRandom as _;
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::time::timeout;
use tonic::Status;

use crate::builder::Options;
use crate::config::Config;
use crate::connection::{Connection, Place};
use crate::counted::count;
use crate::endpoint::{self, Address};
use crate::error::{EndpointError, Error};
use crate::preface::{self, Prefaced, Transport};
use crate::tls::{Rejection, Tls};

/// The addresses of one name that one pass of a search tries.
const ADDRESSES_COUNT_MAX: usize = 32;

/// A connection ends if the member takes none of the waiting bytes for this long.
#[cfg(target_os = "linux")]
const STALL_MAX: std::time::Duration = std::time::Duration::from_secs(60);

/// One endpoint and how to connect to it.
pub(crate) struct Target {
    /// As the user wrote it.
    pub(crate) name: String,
    address: Address,
    /// `None` for plain text.
    tls: Option<Connector>,
    config: Arc<Config>,
    is_inspection: bool,
}

/// A target for each endpoint of the configuration.
///
/// # Errors
/// No endpoint, or one that cannot be used.
pub(crate) fn targets(
    config: &Config,
    options: &Options,
) -> Result<Vec<Arc<Target>>, EndpointError> {
    if config.endpoints.is_empty() {
        return Err(EndpointError::None);
    }
    let (given, is_inspection) = (options.tls.as_ref(), options.is_inspection);
    let (config, mut tls, mut targets) = (Arc::new(config.clone()), given.cloned(), Vec::new());
    for name in &config.endpoints {
        let name = name.trim().to_owned();
        let address = endpoint::parse(&name, given.is_some())?;
        if address.is_secure && tls.is_none() {
            tls = Some(Tls::new().load().map_err(|reason| EndpointError::Tls {
                endpoint: name.clone(),
                reason,
            })?);
        }
        targets.push(Arc::new(Target {
            tls: tls
                .as_ref()
                .filter(|_| address.is_secure)
                .map(|it| it.connector(is_inspection)),
            is_inspection,
            name,
            address,
            config: config.clone(),
        }));
    }
    Ok(targets)
}

impl Target {
    /// The present addresses of the name, shuffled within the resolver's order of families so that
    /// clients spread over the members. A Unix socket has the single address `None`.
    pub(crate) async fn resolve(&self) -> Result<Vec<Option<SocketAddr>>, Error> {
        if self.address.socket.is_some() {
            return Ok(vec![None]);
        }
        let usual_port = if self.tls.is_some() { 443 } else { 80 };
        let port = self.address.authority.port_u16().unwrap_or(usual_port);
        // A resolver may need longer than a dial to reach its second server, and has its own limit.
        let found = lookup_host((self.address.host(), port)).await;
        let mut found = Vec::from_iter(found.map_err(|error| self.unreachable(error))?);
        let prefers_ipv4 = found.first().is_some_and(SocketAddr::is_ipv4);
        found.shuffle(&mut rand::rng());
        found.truncate(ADDRESSES_COUNT_MAX);
        found.sort_by_key(|address| address.is_ipv4() != prefers_ipv4);
        Ok(found.into_iter().map(Some).collect())
    }

    /// Connects to one address from [`Self::resolve`], and waits until the server has spoken.
    pub(crate) async fn dial(&self, address: Option<SocketAddr>) -> Result<Connection, Error> {
        let socket = self
            .connect(address)
            .await
            .map_err(|error| self.unreachable(error))?;
        // Below TLS, which hands bytes on only in whole records.
        let (socket, received) = count(socket);
        let stream = self
            .handshake(Box::new(socket))
            .await
            .map_err(|error| self.explain(&error))?;
        let place = Place {
            endpoint: self.name.clone(),
            address,
            origin: self
                .address
                .uri(if self.tls.is_some() { "https" } else { "http" }),
        };
        let (stream, spoken) = count(stream);
        let opened =
            Connection::open(stream, received, place, &self.config, self.is_inspection).await;
        let connection = opened.map_err(|error| self.explain(&io::Error::other(error)))?;
        tokio::select! {
            biased;
            heard = timeout(self.config.dial_timeout, spoken.first()) => {
                heard.map_err(|_| Error::silent(&self.name))?;
            }
            () = connection.left() => return Err(self.explain(&ErrorKind::UnexpectedEof.into())),
        }
        Ok(connection)
    }

    async fn connect(&self, address: Option<SocketAddr>) -> io::Result<Box<dyn Transport>> {
        if let Some(path) = &self.address.socket {
            // Does not wait: a Unix socket whose queue is full refuses at once.
            return Ok(Box::new(UnixStream::connect(path).await?));
        }
        let connect = TcpStream::connect(address.ok_or(ErrorKind::AddrNotAvailable)?);
        let socket = timeout(self.config.dial_timeout, connect).await??;
        socket.set_nodelay(true)?;
        // hyper stops its pings with the last call, and waits for ever to flush what is left.
        #[cfg(target_os = "linux")]
        socket2::SockRef::from(&socket).set_tcp_user_timeout(Some(STALL_MAX))?;
        Ok(Box::new(socket))
    }

    fn unreachable(&self, error: io::Error) -> Error {
        let mut source = Status::unavailable(error.to_string());
        source.set_source(Arc::new(error));
        Error::Unreachable {
            endpoint: self.name.clone(),
            source,
        }
    }

    async fn handshake(&self, socket: Box<dyn Transport>) -> io::Result<Prefaced> {
        let Some(tls) = &self.tls else {
            return preface::exchange(socket).await;
        };
        let stream = timeout(
            self.config.dial_timeout,
            tls.connect(self.address.host(), socket),
        )
        .await??;
        preface::exchange(Box::new(stream)).await
    }

    fn explain(&self, error: &io::Error) -> Error {
        let tls_error = HandshakeError::find(error);
        let rejection = tls_error.and_then(Rejection::of);
        let what = match error.kind() {
            _ if tls_error.is_some() => error.to_string(),
            ErrorKind::TimedOut => format!("no answer within {:?}", self.config.dial_timeout),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                "the server closed the connection".to_owned()
            }
            _ => error.to_string(),
        };
        let reason = match self.tls {
            Some(_) => what,
            None => format!("{what}; if it serves TLS, use an https endpoint"),
        };
        Error::Handshake {
            endpoint: self.name.clone(),
            reason,
            is_rejected: rejection.is_some(),
            rejection,
        }
    }
}

impl std::fmt::Debug for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.name.fmt(f)
    }
}
