//! A TCP relay that delays every byte by half a round trip in each direction.
//!
//! It uses blocking threads, because tokio's timer rounds to milliseconds. For each direction,
//! one thread reads and stamps chunks, and another writes them when they are due. Connecting
//! is not delayed, and there is no loss and no congestion window.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, mpsc::sync_channel},
    thread,
    time::{Duration, Instant},
};

/// Most bytes of one read.
const CHUNK_BYTES: usize = 256 << 10;

/// Chunks under way in one direction. When the queue is full, the reader waits.
const CHUNKS_MAX: usize = 1024;

/// Time spent on measuring a round trip, unless three of them take longer.
const PROBE_TIME: Duration = Duration::from_millis(200);

/// Listens until it is dropped. A connection lasts until its ends close it.
#[derive(Debug)]
pub(super) struct Relay {
    /// The address to dial in place of the target's.
    pub(super) address: SocketAddr,
    /// The accepting thread ends when its weak reference to this is dead.
    alive: Option<Arc<()>>,
}

impl Relay {
    /// Relays to `port` on the loopback address.
    pub(super) fn spawn(port: u16, round_trip: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let alive = Arc::new(());
        let weak = Arc::downgrade(&alive);
        thread::spawn(move || {
            let accepted = listener.incoming().take_while(|_| weak.strong_count() > 0);
            for near in accepted.flatten() {
                // If the target does not listen yet, the dialler sees its connection closed.
                let _refused = connect(near, port, round_trip / 2);
            }
        });
        let alive = Some(alive);
        Ok(Self { address, alive })
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.alive.take();
        let _wakes_accept = TcpStream::connect(self.address);
    }
}

/// The median time that a byte takes there and back through a relay set to `round_trip`.
pub(super) fn probe(round_trip: Duration) -> io::Result<Duration> {
    let [near, far] = &pair(round_trip)?;
    let mut times = Vec::new();
    while times.len() < 3 || times.iter().sum::<Duration>() < PROBE_TIME {
        let started = Instant::now();
        for (mut from, mut to) in [(near, far), (far, near)] {
            from.write_all(&[0])?;
            to.read_exact(&mut [0])?;
        }
        times.push(started.elapsed());
    }
    times.sort();
    Ok(times[times.len() / 2])
}

/// Both ends of a relayed connection.
fn pair(round_trip: Duration) -> io::Result<[TcpStream; 2]> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let relay = Relay::spawn(listener.local_addr()?.port(), round_trip)?;
    Ok([TcpStream::connect(relay.address)?, listener.accept()?.0])
}

fn connect(near: TcpStream, port: u16, delay: Duration) -> io::Result<()> {
    let far = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    forward(near.try_clone()?, far.try_clone()?, delay);
    forward(far, near, delay);
    Ok(())
}

/// Starts the two threads of one direction.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (tx, rx) = sync_channel(CHUNKS_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            let chunk = (Instant::now() + delay, buffer[..count].to_vec());
            if tx.send(chunk).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        let _closed = rx.iter().try_for_each(|(due, bytes)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)
        });
        let _closed = to.shutdown(Shutdown::Write);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(10);

    #[test]
    fn all_bytes_arrive_in_order_before_the_close() {
        let [mut near, mut far] = pair(ROUND_TRIP).unwrap();
        let sent: Vec<u8> = (0..251).cycle().take(3 * CHUNK_BYTES).collect();
        near.write_all(&sent).unwrap();
        drop(near);
        let mut received = Vec::new();
        far.read_to_end(&mut received).unwrap();
        assert!(received == sent);
    }

    #[test]
    fn a_round_trip_is_never_shorter_than_its_setting() {
        assert!(probe(ROUND_TRIP).unwrap() >= ROUND_TRIP);
    }
}
