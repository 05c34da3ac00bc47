//! The network between one of the user's services and the members: a TCP relay for each member.

use std::future::poll_fn;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use parking_lot::Mutex;
use quoin_client::{Client, Config};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::partition::Partition;

const CHUNK_BYTES_MAX: usize = 16 << 10;
/// Chunks in flight in one direction of a connection.
const CHUNKS_COUNT_MAX: usize = 1024;

/// Endpoints of a [`crate::Cluster`] whose traffic the test can delay or cut. Other clients are not
/// affected. It runs on the test's runtime, and dropping it closes its ports.
///
/// Every method that takes a member's number panics if there is no such member.
#[derive(Debug)]
pub struct Link {
    paths: Vec<Arc<Path>>,
    /// Second handles, through which a reset reaches connections that no relay has accepted yet.
    listeners: Vec<std::net::TcpListener>,
    _relays: JoinSet<()>,
}

/// The way to one member.
#[derive(Debug, Default)]
struct Path {
    endpoint: String,
    member_address: String,
    partition: Partition,
    delay: Mutex<Duration>,
    /// Locked during an accept, so that a reset finds a connection in the backlog or subscribed.
    reset: Mutex<watch::Sender<()>>,
}

impl Link {
    pub(crate) async fn open(members: Vec<String>) -> io::Result<Self> {
        let (mut paths, mut listeners, mut relays) = (Vec::new(), Vec::new(), JoinSet::new());
        for url in members {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            listeners.push(listener.as_fd().try_clone_to_owned()?.into());
            let path = Arc::new(Path {
                endpoint: format!("http://{}", listener.local_addr()?),
                member_address: url.trim_start_matches("http://").to_owned(),
                ..Path::default()
            });
            relays.spawn(path.clone().accept(listener));
            paths.push(path);
        }
        Ok(Self {
            paths,
            listeners,
            _relays: relays,
        })
    }

    /// The URLs that lead to the members over this link, by number.
    pub fn endpoints(&self) -> Vec<String> {
        self.paths.iter().map(|it| it.endpoint.clone()).collect()
    }

    /// A new client of all members, over this link.
    pub fn client(&self) -> Client {
        Client::new(Config::new(self.endpoints())).expect("loopback URLs are valid endpoints")
    }

    /// Delays every later byte by `one_way` in each direction. Zero ends the delay.
    pub fn delay(&self, one_way: Duration) {
        self.paths.iter().for_each(|it| *it.delay.lock() = one_way);
    }

    /// Holds all bytes back until [`Link::reconnect`], and closes no connection.
    pub fn cut(&self) {
        self.paths.iter().for_each(|it| it.partition.set(true));
    }

    /// As [`Link::cut`], for one member.
    pub fn cut_from(&self, member: usize) {
        self.paths[member].partition.set(true);
    }

    /// Ends every cut. What was held back arrives now, as TCP would deliver it.
    pub fn reconnect(&self) {
        self.paths.iter().for_each(|it| it.partition.set(false));
    }

    /// Closes the open connections, and loses their bytes in flight.
    pub fn reset(&self) {
        for (path, listener) in self.paths.iter().zip(&self.listeners) {
            let reset = path.reset.lock();
            while listener.accept().is_ok() {}
            reset.send_replace(());
        }
    }
}

impl Path {
    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        let next = |context: &mut Context<'_>| {
            let reset = self.reset.lock();
            let accepted = listener.poll_accept(context);
            accepted.map_ok(|(client, _)| (client, reset.subscribe()))
        };
        while let Ok((client, mut reset)) = poll_fn(next).await {
            while connections.try_join_next().is_some() {}
            let path = self.clone();
            connections.spawn(async move {
                tokio::select! {
                    biased;
                    _ = reset.changed() => {}
                    // Both ends see a failure as a closed connection.
                    _ = path.relay(client) => {}
                }
            });
        }
    }

    async fn relay(&self, mut client: TcpStream) -> io::Result<()> {
        self.partition.open().await;
        let mut member = TcpStream::connect(&self.member_address).await?;
        client.set_nodelay(true).and(member.set_nodelay(true))?;
        let (client, member) = (client.split(), member.split());
        tokio::try_join!(
            self.forward(client.0, member.1),
            self.forward(member.0, client.1)
        )
        .map(drop)
    }

    /// Reads on while earlier chunks wait, so that delays do not add up.
    async fn forward(&self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
        let (sender, mut chunks) = mpsc::channel(CHUNKS_COUNT_MAX);
        let read = async move {
            let mut buffer = vec![0; CHUNK_BYTES_MAX];
            while let Ok(count @ 1..) = from.read(&mut buffer).await {
                let due = Instant::now() + *self.delay.lock();
                sender
                    .send((due, buffer[..count].to_vec()))
                    .await
                    .map_err(io::Error::other)?;
            }
            Ok(())
        };
        let write = async {
            while let Some((due, chunk)) = chunks.recv().await {
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                self.partition.open().await;
                to.write_all(&chunk).await?;
            }
            self.partition.open().await;
            to.shutdown().await
        };
        tokio::try_join!(read, write).map(drop)
    }
}
