//! Logs refused handshakes with etcd's message and fields, at a bounded rate.
//!
//! Within one period, each pair of remote IP address and cause is logged once, so a client that
//! retries quickly does not hide the others. The next line says how many were left out.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use crate::{Cause, HandshakeError, LogLimiter, certificate::shorten};

const PERIOD: Duration = Duration::from_secs(10);
const LINES_PER_PERIOD: usize = 20;

/// The log of one kind of listener. Clones share the rate limit.
#[derive(Clone, Debug)]
pub struct RefusalLog {
    endpoint: &'static str,
    window: Arc<Mutex<Window>>,
}

#[derive(Debug)]
struct Window(LogLimiter<(Option<IpAddr>, String)>);

impl Default for Window {
    fn default() -> Self {
        Self(LogLimiter::new(LINES_PER_PERIOD, LINES_PER_PERIOD, PERIOD))
    }
}

impl RefusalLog {
    /// A log whose lines read `rejected connection on {endpoint} endpoint`.
    pub fn new(endpoint: &'static str) -> Self {
        let window = Arc::default();
        Self { endpoint, window }
    }

    /// Logs a refusal as a warning; a connection that merely closed, at debug level.
    pub fn report(&self, remote: Option<SocketAddr>, error: &HandshakeError) {
        let endpoint = self.endpoint;
        let address = remote.map_or_else(|| "@".to_owned(), |remote| remote.to_string());
        if error.cause == Cause::Closed {
            tracing::debug!(
                "remote-addr" = address,
                %error,
                "rejected connection on {endpoint} endpoint"
            );
            return;
        }
        let mut window = self.window.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (remote.map(|remote| remote.ip()), error.to_string());
        let Some(suppressed) = window.admit(key, Instant::now()) else {
            return;
        };
        drop(window);
        let certificate = error.certificate.as_deref();
        let addresses = certificate.map(|names| {
            let addresses: Vec<_> = names.ip_addresses.iter().map(IpAddr::to_string).collect();
            shorten(&addresses.join(","))
        });
        tracing::warn!(
            "remote-addr" = address,
            "server-name" = error.server_name,
            "common-name" = certificate.map(|names| shorten(&names.common_name)),
            "ip-addresses" = addresses,
            "dns-names" = certificate.map(|names| shorten(&names.dns_names.join(","))),
            %error,
            suppressed = (suppressed > 0).then_some(suppressed),
            "rejected connection on {endpoint} endpoint"
        );
    }
}

impl Window {
    /// If the refusal is to be logged: the number of those left out since the last line.
    fn admit(&mut self, mut key: (Option<IpAddr>, String), now: Instant) -> Option<u64> {
        // The text about an expired certificate changes every second.
        if let Some(at) = key.1.find("current time") {
            key.1.truncate(at);
        }
        self.0.admit(Some(key), now.into_std())
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, LINES_PER_PERIOD, PERIOD, Window};

    #[test]
    fn repeats_and_floods_are_counted_instead_of_logged() {
        let (mut window, now) = (Window::default(), Instant::now());
        let mut admit = |text: &str, now| window.admit((None, text.to_owned()), now);
        assert_eq!(admit("expired: current time 1", now), Some(0));
        assert_eq!(admit("expired: current time 2", now), None);
        assert_eq!(admit("revoked", now), Some(1));
        let logged = (0..100).filter_map(|n| admit(&n.to_string(), now)).count();
        assert_eq!(logged, LINES_PER_PERIOD - 2);
        assert_eq!(admit("revoked", now + PERIOD), Some(100 - logged as u64));
    }
}
