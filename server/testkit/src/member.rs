//! One member: its ports, its configuration, and the thread that runs it.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use quoin_raft::Leadership;
use quoin_server::base::error_chain::error_chain;
use quoin_server::bootstrap::{self, Embedding, MemberEnd, StartError};
use quoin_server::config::{self, LoadError, ServerConfig};
use quoin_server::telemetry::metrics::Metrics;
use tokio::net::TcpSocket;
use tokio::sync::{Barrier, mpsc, oneshot, watch};

use crate::Error;
use crate::partition::Partition;

/// What a member that has not failed is doing.
#[derive(Clone, Debug)]
pub(crate) enum State {
    Stopped,
    Starting,
    Running {
        leadership: watch::Receiver<Leadership>,
        serves: bool,
    },
    Removed,
}

#[derive(Debug)]
enum Order {
    /// The thread drops the sender, and blocks until the receiver's other end is dropped.
    Pause(oneshot::Sender<()>, std::sync::mpsc::Receiver<()>),
    Crash,
}

/// Written by the member's thread; the error is why the member failed.
type SharedState = Arc<Mutex<Result<State, String>>>;

#[derive(Debug)]
pub(crate) struct Member {
    config: Arc<ServerConfig>,
    /// For clients and for peers.
    ports: [Port; 2],
    pub(crate) partition: Arc<Partition>,
    state: SharedState,
    /// Dropping it tells the thread to stop.
    stop: Option<mpsc::Sender<Order>>,
    /// Dropping it ends a pause.
    pause: Option<std::sync::mpsc::SyncSender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Member {
    /// The founders of a cluster below `directory`, all stopped.
    pub(crate) fn configure(
        count: usize,
        directory: &Path,
        flags: &[&str],
    ) -> Result<Vec<Self>, Error> {
        let ports = (0..count).map(|_| Ok([Port::reserve()?, Port::reserve()?]));
        let ports: Vec<_> = ports
            .collect::<io::Result<_>>()
            .map_err(|error| Error(format!("cannot reserve a loopback port: {error}")))?;
        let founders = ports.iter().enumerate();
        let founders = founders.map(|(number, [_, peer])| format!("m{number}={}", peer.url));
        let founders = founders.collect::<Vec<_>>().join(",");
        let member = |(number, [client, peer]): (usize, [Port; 2])| {
            let data = directory.join(format!("m{number}"));
            let mut arguments = vec![
                "--unsafe-no-fsync".to_owned(),
                "--wal-segment-bytes=65536".to_owned(),
            ];
            // Of a repeated flag, the last counts.
            arguments.extend(flags.iter().map(ToString::to_string));
            arguments.extend([
                // A pause and a crash act on one thread, so Raft must have no other.
                "--rpc-threads=0".to_owned(),
                format!("--name=m{number}"),
                format!("--data-dir={}", data.display()),
                format!("--listen-client-urls={}", client.url),
                format!("--advertise-client-urls={}", client.url),
                format!("--listen-peer-urls={}", peer.url),
                format!("--initial-advertise-peer-urls={}", peer.url),
                format!("--initial-cluster={founders}"),
            ]);
            Ok(Self {
                config: Arc::new(config::load(&arguments, &[]).map_err(refusal)?.config),
                ports: [client, peer],
                partition: Arc::default(),
                state: Arc::new(Mutex::new(Ok(State::Stopped))),
                stop: None,
                pause: None,
                thread: None,
            })
        };
        ports.into_iter().enumerate().map(member).collect()
    }

    pub(crate) fn endpoint(&self) -> String {
        self.ports[0].url.clone()
    }

    pub(crate) fn state(&self) -> Result<State, Error> {
        let has_ended = self.thread.as_ref().is_some_and(JoinHandle::is_finished);
        let state = match self.state.lock().clone() {
            Ok(State::Starting | State::Running { .. }) if has_ended => Err("a panic".to_owned()),
            state => state,
        };
        state.map_err(|reason| Error(format!("member {} failed: {reason}", self.config.name)))
    }

    /// Spawns the thread of a stopped member. Raft starts when all have reached `barrier`.
    pub(crate) fn start(&mut self, barrier: Arc<Barrier>) -> Result<(), Error> {
        let (config, state) = (Arc::clone(&self.config), Arc::clone(&self.state));
        let partition = Arc::clone(&self.partition);
        let embedding = Embedding {
            wrap: Box::new(move |transport| partition.around(transport)),
            barrier: Box::pin(async move {
                barrier.wait().await;
            }),
        };
        let (stop, orders) = mpsc::channel(2);
        let work = move || {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            let end = match builder.enable_all().build() {
                Ok(runtime) => runtime.block_on(run(config, embedding, &state, orders)),
                Err(error) => Err(error.to_string()),
            };
            *state.lock() = end;
        };
        *self.state.lock() = Ok(State::Starting);
        let thread = thread::Builder::new()
            .name(format!("quoin-{}", self.config.name))
            // What the server's main thread has; unoptimised futures need it.
            .stack_size(8 << 20)
            .spawn(work)
            .map_err(|error| Error(format!("cannot start a thread: {error}")))?;
        (self.stop, self.thread) = (Some(stop), Some(thread));
        Ok(())
    }

    pub(crate) async fn pause(&mut self) {
        let (Some(orders), None) = (&self.stop, &self.pause) else {
            return;
        };
        let ((paused, has_paused), (pause, resumed)) =
            (oneshot::channel(), std::sync::mpsc::sync_channel(0));
        self.pause = Some(pause);
        // A member that has ended by itself drops the order, which ends the wait too.
        let _ = orders.send(Order::Pause(paused, resumed)).await;
        let _ = has_paused.await;
    }

    pub(crate) fn resume(&mut self) {
        self.pause = None;
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.pause.is_some()
    }

    pub(crate) async fn crash(&mut self) {
        if let Some(orders) = &self.stop {
            let _ = orders.send(Order::Crash).await;
        }
        self.stop().await;
    }

    /// Returns when the thread has ended, and with it the member's runtime. Cancel-safe.
    pub(crate) async fn stop(&mut self) {
        (self.stop, self.pause) = (None, None);
        while self.thread.as_ref().is_some_and(|it| !it.is_finished()) {
            tokio::time::sleep(crate::POLL_INTERVAL).await;
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        (self.stop, self.pause) = (None, None);
        if let Some(thread) = self.thread.take() {
            // The panic hook has reported a panic of the thread already.
            let _ = thread.join();
        }
    }
}

/// Runs the member until it ends or is told to, and returns its last state.
async fn run(
    config: Arc<ServerConfig>,
    embedding: Embedding,
    state: &SharedState,
    orders: mpsc::Receiver<Order>,
) -> Result<State, String> {
    let mut stop = std::pin::pin!(obey(orders));
    let metrics = Metrics::new(config.metrics_extensive).map_err(|error| error.to_string())?;
    let started = tokio::select! {
        started = bootstrap::start_embedded(config, Arc::new(metrics), Some(embedding)) => started,
        _ = &mut stop => return Ok(State::Stopped),
    };
    let mut server = match started {
        Err(StartError::Removed) => return Ok(State::Removed),
        started => started.map_err(|error| error_chain(&error))?,
    };
    let (leadership, stopped) = (server.watch_leader(), server.stopped());
    let publish = |serves| {
        let leadership = leadership.clone();
        *state.lock() = Ok(State::Running { leadership, serves });
    };
    let serve = async {
        publish(false);
        match server.ready().await {
            Ok(()) => publish(true),
            // `stopped` has the reason.
            Err(StartError::Stopped) => {}
            Err(error) => return Err(error_chain(&error)),
        }
        std::future::pending().await
    };
    let end = tokio::select! {
        is_crash = stop => match is_crash {
            true => return Ok(State::Stopped),
            false => Ok(State::Stopped),
        },
        end = stopped => match end {
            MemberEnd::Removed => Ok(State::Removed),
            MemberEnd::Failed(reason) => Err(reason),
        },
        failed = serve => failed,
    };
    server.shutdown(Duration::ZERO).await;
    end
}

/// Resolves when the member is to end, with whether it is to crash.
async fn obey(mut orders: mpsc::Receiver<Order>) -> bool {
    loop {
        match orders.recv().await {
            Some(Order::Pause(paused, resumed)) => {
                drop(paused);
                // Blocks the one thread that runs Raft and serves requests.
                let _ = resumed.recv();
            }
            order => return order.is_some(),
        }
    }
}

fn refusal(error: LoadError) -> Error {
    let reason = match error {
        LoadError::Syntax(text) | LoadError::Refused { error: text, .. } => text,
        other => format!("{other:?}"),
    };
    Error(format!("the server refuses its flags: {reason}"))
}

/// A loopback port that the kernel gives to nobody else, even while its member is stopped.
#[derive(Debug)]
struct Port {
    url: String,
    /// Bound but not listening. Linux lets the member's listener share the port, since both set
    /// `SO_REUSEADDR`. Other systems do not, so there the port is only known to have been free.
    _socket: Option<TcpSocket>,
}

impl Port {
    fn reserve() -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        socket.set_reuseaddr(true)?;
        Ok(Self {
            url: format!("http://{}", socket.local_addr()?),
            _socket: cfg!(target_os = "linux").then_some(socket),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The services, the applier and the background tasks each hold the metrics, so the
    /// reference count shows whether any of them is left.
    #[test]
    fn metrics_that_outlive_a_member_do_not_keep_its_parts() {
        let directory = tempfile::tempdir().unwrap();
        let members = Member::configure(1, directory.path(), &[]).unwrap();
        let metrics = Arc::new(Metrics::new(false).unwrap());
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().unwrap();
        runtime.block_on(async {
            let starting = bootstrap::start(Arc::clone(&members[0].config), Arc::clone(&metrics));
            let mut server = starting.await.unwrap();
            server.ready().await.unwrap();
            assert!(metrics.render().unwrap().contains("server_has_leader 1"));
            assert!(metrics.render().unwrap().contains("quoin_wal_groups_total"));
            server.shutdown(Duration::ZERO).await;
        });
        drop(runtime);
        assert_eq!(Arc::strong_count(&metrics), 1);
        assert!(!metrics.render().unwrap().contains("quoin_wal_groups_total"));
    }
}
