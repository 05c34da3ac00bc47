//! TCP: no delay, one socket per connection, host names resolved at connect.
//!
//! The server has its own transport, with TLS and unix sockets, and takes only the dialer from
//! here. [`TcpTransport`] carries the tests and benchmarks of this package.

use std::fmt;
use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::OnceLock;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, select_all, select_ok};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};

use super::resolver::Resolver;
use super::{Accepted, Connection, Transport};

/// Opens TCP connections to peers. Clones share the addresses found for host names.
#[derive(Clone, Default)]
pub struct TcpDialer(Resolver);

impl TcpDialer {
    /// Connects to `host:port`.
    ///
    /// # Errors
    /// The host has no address, or none of them accepts.
    pub async fn connect(&self, address: &str) -> io::Result<TcpStream> {
        let stream = dial(self.0.addresses(address).await?).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

impl fmt::Debug for TcpDialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TcpDialer")
    }
}

/// Byte streams over TCP in plain text, for `http://` URLs.
pub struct TcpTransport {
    /// Those that are not registered yet.
    bound: Mutex<Vec<StdListener>>,
    listeners: OnceLock<Vec<TcpListener>>,
    dialer: TcpDialer,
}

impl TcpTransport {
    /// Accepts on already bound listeners.
    pub fn new(listeners: Vec<StdListener>) -> Self {
        Self {
            bound: Mutex::new(listeners),
            listeners: OnceLock::new(),
            dialer: TcpDialer::default(),
        }
    }

    /// Registers the listeners with the runtime that accepts on them: copies, since one that
    /// cannot be registered is closed, and has to be there for the next attempt.
    fn listeners(&self) -> io::Result<&[TcpListener]> {
        if let Some(listeners) = self.listeners.get() {
            return Ok(listeners);
        }
        let mut bound = self.bound.lock();
        let register = |listener: &StdListener| {
            let copy = listener.try_clone()?;
            copy.set_nonblocking(true)?;
            TcpListener::from_std(copy)
        };
        let registered = bound.iter().map(register).collect::<io::Result<Vec<_>>>()?;
        bound.clear();
        Ok(self.listeners.get_or_init(|| registered))
    }
}

impl fmt::Debug for TcpTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TcpTransport")
    }
}

impl Transport for TcpTransport {
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Connection>> {
        let dialer = self.dialer.clone();
        let address = url.strip_prefix("http://").map(str::to_owned);
        async move {
            let address = address.ok_or_else(|| io::Error::other("the scheme is not http"))?;
            Ok(connection(dialer.connect(&address).await?, address))
        }
        .boxed()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Accepted>> {
        async move {
            let listeners = self.listeners()?;
            if listeners.is_empty() {
                return std::future::pending().await;
            }
            let accepts = listeners.iter().map(|listener| listener.accept().boxed());
            let (stream, address) = select_all(accepts).await.0?;
            stream.set_nodelay(true)?;
            Ok(connection(stream, address.to_string()).into())
        }
        .boxed()
    }
}

/// Connects to whichever address of a host answers first. One at which packets vanish, as
/// at that of IPv6 behind a router without it, would use up the time for all of them.
async fn dial(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    if addresses.is_empty() {
        return Err(io::Error::other("the host has no address"));
    }
    let dials = addresses.into_iter();
    let dials = dials.map(|address| TcpStream::connect(address).boxed());
    Ok(select_ok(dials).await?.0)
}

fn connection(stream: TcpStream, address: String) -> Connection {
    let (reader, writer) = stream.into_split();
    Connection {
        reader: Box::new(reader),
        writer: Box::new(writer),
        address,
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::OwnedFd;

    use tokio::net::TcpSocket;

    use super::*;
    use crate::tests::harness::within;

    #[tokio::test]
    async fn an_address_that_says_nothing_does_not_keep_from_the_others() {
        let listen = |backlog| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
            socket.listen(backlog).unwrap()
        };
        let (silent, open) = (listen(0), listen(16));
        let silent_at = silent.local_addr().unwrap();
        let open_at = open.local_addr().unwrap();
        // Takes the only place: the kernel drops what others send to open a connection.
        let _first = TcpStream::connect(silent_at).await.unwrap();
        let dialled = within(dial(vec![silent_at, open_at])).await.unwrap();
        assert_eq!(dialled.peer_addr().unwrap(), open_at);
    }

    #[tokio::test]
    async fn listeners_outlive_a_registration_that_fails() {
        let listener = StdListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        // Nothing that can be waited for.
        let refused = OwnedFd::from(File::open("/dev/null").unwrap());
        let transport = TcpTransport::new(vec![listener, refused.into()]);
        assert!(within(transport.accept()).await.is_err());
        transport.bound.lock().pop();
        let _dialled = TcpStream::connect(address).await.unwrap();
        assert!(within(transport.accept()).await.is_ok());
    }
}
