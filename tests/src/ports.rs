//! Ports for members, below the range the kernel picks from.
//!
//! A member keeps its ports over restarts. Were they ephemeral ones, another
//! process's outgoing connection could take a port while its member is down.

use std::{
    collections::VecDeque,
    net::TcpListener,
    sync::{Mutex, PoisonError},
};

use rand::RngExt;

use crate::{Error, Result};

/// From 12000, clear of well-known services, to below 32768, where Linux
/// starts to pick ports for outgoing connections.
const RANGE: std::ops::Range<u16> = 12_000..32_000;

/// Tries before giving up: far more than ports in use.
const TRIES: usize = 1_000;

/// A port is not handed out again before so many others were: those of hundreds of
/// clusters, and few enough that a soak of days finds free ones.
const REMEMBERED_COUNT: usize = 5_000;

/// A port that nobody listens on and that this process has not handed out lately.
///
/// # Errors
/// None was found.
pub fn free() -> Result<u16> {
    listen().map(|(port, _)| port)
}

/// Listens on a port that was [`free`].
///
/// # Errors
/// None was found.
pub fn listen() -> Result<(u16, TcpListener)> {
    static TAKEN: Mutex<VecDeque<u16>> = Mutex::new(VecDeque::new());
    let mut random = rand::rng();
    let mut taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in 0..TRIES {
        let port = random.random_range(RANGE);
        // Asked first: even for a moment, the port of a member that starts must not be held.
        if !taken.contains(&port)
            && let Ok(listener) = TcpListener::bind(("127.0.0.1", port))
        {
            taken.push_front(port);
            taken.truncate(REMEMBERED_COUNT);
            return Ok((port, listener));
        }
    }
    Err(Error::malformed("ports", "no free port"))
}
