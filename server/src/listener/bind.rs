//! Binding of every listen URL, all or nothing.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;

use quoin_base::config::{ServerConfig, Url};

/// What a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// gRPC and HTTP/1.1 told apart by the first bytes.
    GrpcAndHttp,
    /// Only gRPC.
    Grpc,
    /// Only HTTP: HTTP/1.1, and over TLS also HTTP/2.
    Http,
}

impl Traffic {
    /// The word in log lines.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::GrpcAndHttp => "grpc+http",
            Self::Grpc => "grpc",
            Self::Http => "http",
        }
    }
}

/// A bound socket that nobody accepts from yet.
#[derive(Debug)]
pub struct Bound {
    /// The URL it was bound for.
    pub url: Url,
    /// What it is for.
    pub traffic: Traffic,
    pub(crate) socket: Socket,
    /// One of its URLs is `http` or `unix`.
    pub(crate) serves_plain: bool,
    /// One of its URLs is `https` or `unixs`.
    pub(crate) serves_tls: bool,
}

#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(TcpListener),
    /// The file is removed when the listener goes.
    Unix(UnixListener, SocketFile),
}

/// All sockets of a member.
#[derive(Debug)]
pub struct BoundListeners {
    /// For other members.
    pub peer: Vec<Bound>,
    /// For clients.
    pub client: Vec<Bound>,
    /// For metrics and health only.
    pub metrics: Vec<Bound>,
}

/// A socket that cannot be bound.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The operating system refuses.
    #[error("listen tcp {address}: bind: {}", short_text(source))]
    Io {
        /// The address asked for.
        address: String,
        /// The refusal.
        #[source]
        source: io::Error,
    },
}

/// Binds every listen URL of the configuration.
///
/// # Errors
/// The first that cannot be bound; those before it are closed again.
pub fn bind_all(config: &ServerConfig) -> Result<BoundListeners, BindError> {
    let bind = |urls: &[Url], traffic| bind_urls(urls, traffic, config.socket_reuse_port);
    // The peer transport serves these, and does not look at `traffic`.
    let peer = bind(&config.listen_peer_urls, Traffic::Grpc)?;
    let shared = config.listen_client_http_urls.is_empty();
    let grpc = if shared {
        Traffic::GrpcAndHttp
    } else {
        Traffic::Grpc
    };
    let mut client = bind(&config.listen_client_urls, grpc)?;
    client.extend(bind(&config.listen_client_http_urls, Traffic::Http)?);
    let metrics = bind_metrics(config)?;
    Ok(BoundListeners {
        peer,
        client,
        metrics,
    })
}

/// Binds the sockets for metrics and probes.
pub(crate) fn bind_metrics(config: &ServerConfig) -> Result<Vec<Bound>, BindError> {
    bind_urls(
        &config.listen_metrics_urls,
        Traffic::Http,
        config.socket_reuse_port,
    )
}

impl Bound {
    /// Binds one URL. With `reuse_port`, a TCP port can be shared with other processes.
    ///
    /// # Errors
    /// The operating system's refusal.
    pub fn bind(url: &Url, traffic: Traffic, reuse_port: bool) -> Result<Self, BindError> {
        let socket = match url.socket_path() {
            Some(path) => bind_unix(url, path)?,
            None => Socket::Tcp(bind_tcp(url, reuse_port)?),
        };
        Ok(Self {
            url: url.clone(),
            traffic,
            socket,
            serves_plain: !url.is_tls(),
            serves_tls: url.is_tls(),
        })
    }

    /// The address as bound (the port is real when 0 was asked for), or the
    /// socket file.
    pub fn address(&self) -> String {
        match &self.socket {
            Socket::Tcp(listener) => listener.local_addr().map_or_else(
                |_| self.url.address().to_owned(),
                |address| address.to_string(),
            ),
            Socket::Unix(_, file) => file.0.display().to_string(),
        }
    }
}

/// A socket file, removed on drop.
#[derive(Debug)]
pub(crate) struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // Best effort: a file left behind is removed by the next start.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// URLs that differ only in whether they ask for TLS share one socket.
fn bind_urls(urls: &[Url], traffic: Traffic, reuse_port: bool) -> Result<Vec<Bound>, BindError> {
    let mut sockets: Vec<Bound> = Vec::new();
    for url in urls {
        let is_same = |other: &Url| {
            other.address() == url.address() && other.socket_path() == url.socket_path()
        };
        match sockets.iter_mut().find(|bound| is_same(&bound.url)) {
            Some(bound) => {
                bound.serves_plain |= !url.is_tls();
                bound.serves_tls |= url.is_tls();
            }
            None => sockets.push(Bound::bind(url, traffic, reuse_port)?),
        }
    }
    Ok(sockets)
}

fn bind_tcp(url: &Url, reuse_port: bool) -> Result<TcpListener, BindError> {
    let refused = |source| BindError::Io {
        address: url.address().to_owned(),
        source,
    };
    let address = url.socket_address().map_err(refused)?;
    let bound = match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => bind_everywhere(address, reuse_port),
        _ => listen(address, reuse_port),
    };
    let listener = bound.map_err(|source| BindError::Io {
        address: address.to_string(),
        source,
    })?;
    listener.set_nonblocking(true).map_err(refused)?;
    Ok(listener)
}

/// `0.0.0.0` means all addresses of the machine, those of IPv6 too, where it has any.
/// Source: Go's `net.Listen`, which etcd uses.
fn bind_everywhere(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let everywhere = SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port()));
    match listen(everywhere, reuse_port) {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => listen(address, reuse_port),
        bound => bound,
    }
}

fn listen(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let domain = socket2::Domain::for_address(address);
    let socket = socket2::Socket::new(domain, socket2::Type::STREAM, None)?;
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        socket.set_only_v6(false)?;
    }
    // Go sets it on every listener, so etcd has it with or without `--socket-reuse-address`.
    socket.set_reuse_address(true)?;
    if reuse_port {
        socket.set_reuse_port(true)?;
    }
    socket.bind(&address.into())?;
    // std's backlog is 128; the kernel drops further SYNs, which delays clients by seconds.
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Connections that the system holds until they are accepted; it has a limit of its own.
const BACKLOG: i32 = 4096;

fn bind_unix(url: &Url, path: PathBuf) -> Result<Socket, BindError> {
    let refused = |source| BindError::Io {
        address: url.address().to_owned(),
        source,
    };
    if path
        .symlink_metadata()
        .is_ok_and(|it| it.is_file() && it.len() > 0)
    {
        let text = "a file with data is in the socket's place; move it, or correct the URL";
        return Err(refused(io::Error::other(text)));
    }
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(refused(error)),
        _ => {}
    }
    let listener = UnixListener::bind(&path).map_err(refused)?;
    listener.set_nonblocking(true).map_err(refused)?;
    Ok(Socket::Unix(listener, SocketFile(path)))
}

/// The operating system's reason in the words log readers know.
fn short_text(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => "address already in use".to_owned(),
        io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        io::ErrorKind::AddrNotAvailable => "cannot assign requested address".to_owned(),
        _ => error.to_string(),
    }
}
