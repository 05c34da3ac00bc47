//! Peer sockets, TCP or unix, and the `Connection`s made from them.
//!
//! A plain connection reads and writes its socket directly. A TLS connection reads through a
//! buffer, because rustls alone would make one system call for every 4 KiB.

use std::io::{self, Cursor};

use quoin_base::config::Url;
use quoin_raft::transport::{Connection, TcpDialer};
use quoin_tls::TlsStream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, BufReader};
use tokio::net::{TcpStream, UnixStream};
use tokio_util::either::Either;

/// A connected socket of either kind.
pub(crate) type Socket = Either<TcpStream, UnixStream>;

/// Connects to the address of `url`, without any handshake.
pub(crate) async fn connect(dialer: &TcpDialer, url: &Url) -> io::Result<Socket> {
    Ok(match url.socket_path() {
        Some(path) => Either::Right(UnixStream::connect(path).await?),
        None => Either::Left(dialer.connect(url.address()).await?),
    })
}

/// The name that the certificate of the server at `url` must be valid for.
pub(crate) fn server_name(url: &Url) -> &str {
    match (url.socket_path(), url.address().rsplit_once(':')) {
        (None, _) => url.host(),
        (Some(_), Some((host, _))) if !host.contains('/') => host,
        (Some(_), _) => "localhost",
    }
}

/// A plain connection, on which the bytes of `read` have already been taken from the socket.
pub(super) fn plain(socket: Socket, read: Vec<u8>, address: String) -> Connection {
    let read = Cursor::new(read);
    match socket {
        Either::Left(stream) => {
            let (reader, writer) = stream.into_split();
            connection(read.chain(reader), writer, address)
        }
        Either::Right(stream) => {
            let (reader, writer) = stream.into_split();
            connection(read.chain(reader), writer, address)
        }
    }
}

/// The socket as TLS reads it.
pub(super) fn buffered(socket: Socket) -> BufReader<Socket> {
    BufReader::with_capacity(READ_BUFFER_BYTES, socket)
}

/// A connection over an established TLS session.
pub(super) fn secure(mut stream: TlsStream<BufReader<Socket>>, address: String) -> Connection {
    stream.set_write_limit(WRITE_BYTES_MAX);
    let (reader, writer) = tokio::io::split(stream);
    connection(reader, writer, address)
}

fn connection(
    reader: impl AsyncRead + Send + Unpin + 'static,
    writer: impl AsyncWrite + Send + Unpin + 'static,
    address: String,
) -> Connection {
    Connection {
        reader: Box::new(reader),
        writer: Box::new(writer),
        address,
    }
}

/// As much as rustls passes to one system call: 64 records of the largest size.
const WRITE_BYTES_MAX: usize = 1 << 20;
/// Four TLS records of the largest size.
const READ_BUFFER_BYTES: usize = 64 << 10;
