//! Wires between members, and between clients and members, that a test can cut,
//! stretch and spoil, as a bad network does it.
//!
//! Whoever dials a member dials its wire, and what is said passes through the test.
//! The member that dials is found by its socket: Linux lists the sockets of each
//! process below `/proc`. While a wire is held, bytes wait and connections are made
//! but say nothing, like packets that are lost and sent again; nobody is told. No
//! rights are needed for it. What can be wrong is [`Trouble`]; troubles that
//! overlap do not know of each other, and each is lifted by itself.

mod carry;
mod dialled;
mod trouble;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
};

pub use self::trouble::{End, Laid, Line, RETRANSMISSION, Trouble, Way};
use self::{
    carry::{carry, refused, whole},
    dialled::{Dialled, Processes},
};
use crate::{Error, Result, noise::Noise, ports};

/// The wires of a cluster. Clones are the same wires.
#[derive(Clone, Debug)]
pub struct Wires {
    /// Everything that is wrong at present.
    troubles: watch::Sender<Vec<Arc<Laid>>>,
    /// Id of the next trouble.
    next_id: Arc<AtomicU64>,
    processes: Processes,
    dialled: Dialled,
    /// By the position of the member that hears it.
    noises: Arc<Mutex<BTreeMap<usize, Arc<Noise>>>>,
}

impl Default for Wires {
    fn default() -> Self {
        let processes = Processes::default();
        Self {
            troubles: watch::channel(Vec::new()).0,
            next_id: Arc::default(),
            dialled: Dialled::spawn(Arc::clone(&processes)),
            processes,
            noises: Arc::default(),
        }
    }
}

impl Wires {
    /// Makes trouble on these ways until it is lifted.
    pub fn trouble(&self, ways: impl IntoIterator<Item = Way>, trouble: Trouble) -> Arc<Laid> {
        let laid = Arc::new(Laid {
            id: self.next_id.fetch_add(1, Ordering::Relaxed),
            ways: ways.into_iter().collect(),
            trouble,
            bites: AtomicU64::new(0),
        });
        self.troubles
            .send_modify(|troubles| troubles.push(Arc::clone(&laid)));
        laid
    }

    /// Ends one trouble; all others stay.
    pub fn lift(&self, laid: &Laid) {
        self.troubles
            .send_modify(|troubles| troubles.retain(|other| other.id != laid.id));
    }

    /// Cuts the wire between two members, both ways.
    pub fn cut(&self, one: usize, other: usize) {
        self.trouble(between(one, [other]), Trouble::Hold);
    }

    /// Cuts the wires between one member and `others`.
    pub fn isolate(&self, one: usize, others: impl IntoIterator<Item = usize>) {
        self.trouble(between(one, others), Trouble::Hold);
    }

    /// Ends all troubles.
    pub fn mend(&self) {
        self.troubles.send_replace(Vec::new());
    }

    /// What else may happen on the way to a member.
    #[must_use]
    pub fn noise(&self, position: usize) -> Arc<Noise> {
        let mut noises = self.noises.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(noises.entry(position).or_default())
    }

    /// Lays a wire to the member at `position`, which listens on `member_port`;
    /// returns the port to dial. Peers are told apart by their sockets, clients not.
    pub(crate) fn lay(&self, position: usize, member_port: u16, for_peers: bool) -> Result<u16> {
        let (port, listener) = ports::listen()?;
        let nonblocking = listener.set_nonblocking(true);
        nonblocking.map_err(Error::io("a wire"))?;
        let listener = TcpListener::from_std(listener).map_err(Error::io("a wire"))?;
        let wires = self.clone();
        tokio::spawn(async move {
            while let Ok((stream, from)) = listener.accept().await {
                let wires = wires.clone();
                tokio::spawn(async move {
                    if wires.is_down(position) {
                        return;
                    }
                    let dialling = match for_peers {
                        true => wires.dialled.by(from).await.map(End::Member),
                        false => Some(End::Clients),
                    };
                    // Whoever is not found dials again.
                    if let Some(dialling) = dialling {
                        let way = (dialling, End::Member(position));
                        tokio::select! {
                            biased;
                            () = refused(wires.troubles.subscribe(), way) => {}
                            () = wires.join(stream, dialling, position, member_port) => {}
                        }
                    }
                });
            }
        });
        Ok(port)
    }

    /// The member at `position` runs as this process.
    pub(crate) fn started(&self, position: usize, process: u32) {
        let mut processes = self
            .processes
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        processes.retain(|(other, _)| *other != position);
        processes.push((position, process));
    }

    /// One connection, until either side closes it.
    async fn join(self, stream: TcpStream, dialling: End, to: usize, member_port: u16) {
        let (there, back) = ((dialling, End::Member(to)), (End::Member(to), dialling));
        let mut troubles = self.troubles.subscribe();
        // A greeting goes both ways.
        if !whole(&mut troubles, &[there, back]).await {
            return;
        }
        let Ok(onward) = TcpStream::connect(("127.0.0.1", member_port)).await else {
            return;
        };
        // A small frame must not wait for the next one.
        let (_, _) = (stream.set_nodelay(true), onward.set_nodelay(true));
        let (near_in, near_out) = stream.into_split();
        let (far_in, far_out) = onward.into_split();
        let noise = (dialling != End::Clients).then(|| self.noise(to));
        let broken = noise.as_deref().map(Noise::broken);
        let broken = async {
            match broken {
                Some(broken) => broken.await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = carry(near_in, far_out, troubles.clone(), there, noise.as_deref()) => {}
            () = carry(far_in, near_out, troubles, back, None) => {}
            () = broken => {}
        }
    }

    /// Whether the member at `position` had a process that has ended.
    fn is_down(&self, position: usize) -> bool {
        let processes = self
            .processes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        let process = processes.iter().find(|(other, _)| *other == position);
        process.is_some_and(|(_, process)| dialled::has_ended(*process))
    }
}

/// Both ways between one member and each of `others`.
pub fn between(one: usize, others: impl IntoIterator<Item = usize>) -> Vec<Way> {
    let others = others.into_iter().filter(|other| *other != one);
    let (one, member) = (End::Member(one), End::Member);
    others
        .flat_map(|other| [(one, member(other)), (member(other), one)])
        .collect()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// A wire from 0 to 1: both ends are of this process.
    async fn ends(wires: &Wires) -> (TcpStream, TcpStream) {
        let behind = TcpListener::bind("127.0.0.1:0").await.unwrap();
        wires.started(0, std::process::id());
        let port = behind.local_addr().unwrap().port();
        let port = wires.lay(1, port, true).unwrap();
        let mut near = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let (mut far, _) = behind.accept().await.unwrap();
        near.write_all(b"one").await.unwrap();
        assert_eq!(&heard(&mut far).await, b"one");
        (near, far)
    }

    async fn heard(stream: &mut TcpStream) -> [u8; 3] {
        let mut bytes = [0; 3];
        stream.read_exact(&mut bytes).await.unwrap();
        bytes
    }

    const THERE: Way = (End::Member(0), End::Member(1));

    #[tokio::test]
    async fn a_refusal_closes_only_connections_dialled_in_its_direction() {
        let wires = Wires::default();
        let reverse = wires.trouble([(THERE.1, THERE.0)], Trouble::Refuse);
        let (mut near, mut far) = ends(&wires).await;
        far.write_all(b"two").await.unwrap();
        assert_eq!(&heard(&mut near).await, b"two");
        let address = near.peer_addr().unwrap();
        let refusal = wires.trouble([THERE], Trouble::Refuse);
        assert_eq!(near.read(&mut [0]).await.unwrap(), 0);
        let mut again = TcpStream::connect(address).await.unwrap();
        assert_eq!(again.read(&mut [0]).await.unwrap(), 0);
        assert_eq!((reverse.bites(), refusal.bites()), (0, 2));
    }

    #[tokio::test]
    async fn a_cut_wire_holds_bytes_until_it_is_mended() {
        let wires = Wires::default();
        let (mut near, mut far) = ends(&wires).await;
        wires.isolate(0, 0..2);
        near.write_all(b"two").await.unwrap();
        far.write_all(b"six").await.unwrap();
        tokio::task::yield_now().await;
        let mut bytes = [0; 3];
        assert!(far.try_read(&mut bytes).is_err(), "{bytes:?}");
        wires.mend();
        assert_eq!(&heard(&mut far).await, b"two");
        assert_eq!(&heard(&mut near).await, b"six");
    }

    #[tokio::test]
    async fn one_way_is_held_for_as_long_as_any_trouble_says_so() {
        let wires = Wires::default();
        let (mut near, mut far) = ends(&wires).await;
        let one = wires.trouble([THERE], Trouble::Hold);
        let other = wires.trouble([THERE], Trouble::Hold);
        near.write_all(b"two").await.unwrap();
        far.write_all(b"six").await.unwrap();
        assert_eq!(&heard(&mut near).await, b"six");
        while one.bites() == 0 {
            tokio::task::yield_now().await;
        }
        wires.lift(&one);
        far.write_all(b"ten").await.unwrap();
        assert_eq!(&heard(&mut near).await, b"ten");
        let mut bytes = [0; 3];
        assert!(far.try_read(&mut bytes).is_err(), "{bytes:?}");
        wires.lift(&other);
        assert_eq!(&heard(&mut far).await, b"two");
        assert!(other.bites() > 0);
    }

    #[tokio::test]
    async fn a_line_delays_a_flip_changes_and_a_cut_ends() {
        let wires = Wires::default();
        let (mut near, mut far) = ends(&wires).await;
        let delay = Duration::from_millis(30);
        let line = wires.trouble(
            [THERE],
            Trouble::Line(Line {
                delay,
                jitter: Duration::ZERO,
                loss_percent: 0,
                rate: Some(1000),
            }),
        );
        let sent = Instant::now();
        near.write_all(b"two").await.unwrap();
        assert_eq!(&heard(&mut far).await, b"two");
        assert!(sent.elapsed() >= delay, "{:?}", sent.elapsed());
        assert_eq!(line.bites(), 1);
        wires.lift(&line);
        let flip = wires.trouble([THERE], Trouble::Flip(100));
        near.write_all(b"six").await.unwrap();
        let flipped = heard(&mut far).await;
        let differing = flipped.iter().zip(b"six").map(|(one, other)| one ^ other);
        assert_eq!(differing.map(u8::count_ones).sum::<u32>(), 1, "{flipped:?}");
        wires.lift(&flip);
        let cut = wires.trouble([THERE], Trouble::Cut(100));
        near.write_all(b"seven!").await.unwrap();
        assert_eq!(&heard(&mut far).await, b"sev");
        assert_eq!(far.read(&mut [0; 3]).await.unwrap(), 0);
        assert_eq!((flip.bites(), cut.bites()), (1, 1));
    }
}
