//! Loopback ports that stay reserved while their server is down.
//!
//! A member keeps its ports over restarts, and nothing listens on them in between. A port
//! that is only found free can then be taken: by another test process that finds it free
//! too, or by the probing listener itself, of which a child of any thread holds a copy from
//! its fork to its exec.
//!
//! So the probe is a socket that never listens, and it is kept. It binds without
//! `SO_REUSEADDR`, which fails if any other socket has the port, and sets the option
//! afterwards. Linux then lets a server that sets the option, as all servers here do, listen
//! on the port, and refuses the port to other probes and to outgoing connections.

use std::{
    collections::VecDeque,
    io,
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use rand::RngExt;
use tokio::net::TcpSocket;

use crate::{Error, Result};

/// From 12000, clear of well-known services, to below 32768, where Linux
/// starts to pick ports for outgoing connections.
const RANGE: std::ops::Range<u16> = 12_000..32_000;

/// Tries before giving up: far more than ports in use.
const TRIES: usize = 1_000;

/// A port is not handed out again before so many others were: those of hundreds of
/// clusters, and few enough that a soak of days finds free ones.
const REMEMBERED_COUNT: usize = 5_000;

/// Reservations that [`free`] keeps: a quarter of the usual limit of file descriptors.
const KEPT_COUNT: usize = 256;

/// Longest wait in [`wait_closed`].
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A port of 127.0.0.1 that no test process is given until this value is dropped.
#[derive(Debug)]
pub struct Reservation {
    port: u16,
    _socket: TcpSocket,
}

impl Reservation {
    /// Reserves a port that no socket has and that this process has not handed out lately.
    ///
    /// # Errors
    /// None was found.
    pub fn new() -> Result<Self> {
        static TAKEN: Mutex<VecDeque<u16>> = Mutex::new(VecDeque::new());
        let mut random = rand::rng();
        let mut taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        for _ in 0..TRIES {
            let port = random.random_range(RANGE);
            if taken.contains(&port) {
                continue;
            }
            match Self::of(port) {
                Ok(reservation) => {
                    taken.push_front(port);
                    taken.truncate(REMEMBERED_COUNT);
                    return Ok(reservation);
                }
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                Err(error) => return Err(Error::io(format!("reserve port {port}"))(error)),
            }
        }
        Err(Error::malformed("ports", "no free port"))
    }

    /// The number of the port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Reserves two ports with consecutive numbers.
    ///
    /// # Errors
    /// None were found.
    pub fn pair() -> Result<[Self; 2]> {
        for _ in 0..TRIES {
            let first = Self::new()?;
            if let Ok(second) = Self::of(first.port + 1) {
                return Ok([first, second]);
            }
        }
        Err(Error::malformed("ports", "no two free ports in a row"))
    }

    fn of(port: u16) -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
        socket.set_reuseaddr(true)?;
        Ok(Self {
            port,
            _socket: socket,
        })
    }
}

/// A port that stays reserved for the next 256 calls. A long-lived server should own a
/// [`Reservation`] instead.
///
/// # Errors
/// None was found.
pub fn free() -> Result<u16> {
    static KEPT: Mutex<VecDeque<Reservation>> = Mutex::new(VecDeque::new());
    let reservation = Reservation::new()?;
    let port = reservation.port();
    let mut kept = KEPT.lock().unwrap_or_else(PoisonError::into_inner);
    kept.push_front(reservation);
    kept.truncate(KEPT_COUNT);
    Ok(port)
}

/// Listens on a newly reserved port.
///
/// # Errors
/// None was found.
pub fn listen() -> Result<(u16, TcpListener)> {
    let reservation = Reservation::new()?;
    let port = reservation.port();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    Ok((port, listener.map_err(Error::io(format!("port {port}")))?))
}

/// Waits, for five seconds at most, until nothing listens on the port of a killed server.
///
/// sled runs the program `sync` when it opens. If the server is killed between that child's
/// fork and its exec, the child keeps the server's sockets and locks until it is scheduled.
pub fn wait_closed(host: &str, port: u16) {
    let deadline = Instant::now() + CLOSE_TIMEOUT;
    while TcpStream::connect((host, port)).is_ok() && Instant::now() < deadline {
        // Few enough probes that they do not fill the listener's backlog.
        std::thread::sleep(CLOSE_TIMEOUT / 100);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_closed_when_the_last_copy_of_its_listener_is() {
        let port = free().unwrap();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        let holder = std::thread::spawn(move || {
            // Outlasts two probes.
            listener.incoming().take(2).count()
        });
        wait_closed("127.0.0.1", port);
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap_err();
        assert_eq!(holder.join().unwrap(), 2);
    }

    #[test]
    fn a_reserved_port_takes_a_server_and_no_other_probe() {
        let reservation = Reservation::new().unwrap();
        let address = (Ipv4Addr::LOCALHOST, reservation.port());
        let probe = || Reservation::of(reservation.port()).unwrap_err().kind();
        assert_eq!(probe(), io::ErrorKind::AddrInUse);
        let server = TcpListener::bind(address).unwrap();
        assert_eq!(probe(), io::ErrorKind::AddrInUse);
        drop(server);
        assert_eq!(probe(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn a_reserved_port_without_a_server_refuses_connections() {
        let dialled = TcpStream::connect((Ipv4Addr::LOCALHOST, free().unwrap()));
        assert_eq!(
            dialled.unwrap_err().kind(),
            io::ErrorKind::ConnectionRefused
        );
    }
}
