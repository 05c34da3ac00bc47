//! Who has dialled: found by the socket, in a thread of its own.
//!
//! The system's tables are long and slow to read. Connections that are made while they
//! are read wait for the next time, all of them for one: many that dial at once cost
//! no more than one that does.

use std::{
    collections::HashMap,
    fs,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    thread,
};

use tokio::sync::{mpsc, oneshot};

/// Connections that wait for the next look; more wait to wait.
const WAITING_MAX: usize = 1024;

/// Looks for a socket in the system's table, which changes while it is read: rows can
/// be missed.
const TRIES: usize = 5;

/// Processes by the member's position, the last one counts.
pub(super) type Processes = Arc<Mutex<Vec<(usize, u32)>>>;

/// A connection from this address, and who wants to know whose it is.
type Question = (SocketAddr, oneshot::Sender<Option<usize>>);

/// The thread that looks; it ends with the last clone.
#[derive(Clone, Debug)]
pub(super) struct Dialled(mpsc::Sender<Question>);

impl Dialled {
    /// Looks among `processes`.
    pub(super) fn spawn(processes: Processes) -> Self {
        let (questions, incoming) = mpsc::channel(WAITING_MAX);
        thread::spawn(move || answer(incoming, &processes));
        Self(questions)
    }

    /// The member whose process has the socket bound to `address`.
    pub(super) async fn by(&self, address: SocketAddr) -> Option<usize> {
        let (sender, found) = oneshot::channel();
        self.0.send((address, sender)).await.ok()?;
        found.await.ok()?
    }
}

fn answer(mut incoming: mpsc::Receiver<Question>, processes: &Processes) {
    while let Some(first) = incoming.blocking_recv() {
        let mut questions = vec![first];
        while let Ok(next) = incoming.try_recv() {
            questions.push(next);
        }
        let addresses: Vec<SocketAddr> = questions.iter().map(|(address, _)| *address).collect();
        let found = look(&addresses, processes);
        for (address, asked) in questions {
            // Who does not wait any more has hung up.
            let _ = asked.send(found.get(&address).copied());
        }
    }
}

/// The owners of those sockets that are found.
fn look(addresses: &[SocketAddr], processes: &Processes) -> HashMap<SocketAddr, usize> {
    let mut inodes = HashMap::new();
    for _ in 0..TRIES {
        inodes.extend(socket_inodes(addresses));
        if inodes.len() >= addresses.len() {
            break;
        }
    }
    let processes = processes.lock().unwrap_or_else(PoisonError::into_inner);
    let processes = processes.clone();
    let mut owners = HashMap::new();
    for (position, process) in processes {
        if owners.len() == inodes.len() {
            break;
        }
        let own = sockets(process);
        let owned = own.iter().filter_map(|inode| inodes.get(inode));
        owners.extend(owned.map(|address| (*address, position)));
    }
    owners
}

/// The IPv4 sockets with these local addresses, by their inodes.
fn socket_inodes(addresses: &[SocketAddr]) -> HashMap<String, SocketAddr> {
    let mut wanted = HashMap::new();
    for address in addresses {
        if let SocketAddr::V4(inner) = address {
            let ip = u32::from_ne_bytes(inner.ip().octets());
            wanted.insert(format!("{ip:08X}:{:04X}", inner.port()), *address);
        }
    }
    let table = fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    let rows = table.lines().map(|row| row.split_whitespace());
    rows.filter_map(|mut row| {
        let address = wanted.get(row.nth(1)?)?;
        Some((row.nth(7)?.to_owned(), *address))
    })
    .collect()
}

/// Inodes of a process's sockets.
fn sockets(process: u32) -> Vec<String> {
    let Ok(descriptors) = fs::read_dir(format!("/proc/{process}/fd")) else {
        return Vec::new();
    };
    let targets = descriptors
        .flatten()
        .filter_map(|entry| fs::read_link(entry.path()).ok());
    let inode = |target: std::path::PathBuf| {
        let target = target.to_string_lossy().into_owned();
        let inode = target.strip_prefix("socket:[")?.strip_suffix(']')?;
        Some(inode.to_owned())
    };
    targets.filter_map(inode).collect()
}

/// Whether a process has ended, waited for or not.
pub(super) fn has_ended(process: u32) -> bool {
    match fs::read_to_string(format!("/proc/{process}/stat")) {
        Ok(stat) => stat
            .rsplit_once(") ")
            .is_some_and(|(_, state)| state.starts_with('Z')),
        Err(_) => true,
    }
}
