//! Checks a peer's IP address against its verified certificate, as etcd does.
//!
//! The address must be one of the certificate's, or one that a DNS name in it resolves to, or have
//! a reverse record that matches such a name. A certificate without any of these names passes.
//!
//! A match by DNS is remembered for a minute. A peer gives up a dial after one election timeout,
//! so with slower DNS than that it gets in only because its next dial needs no lookup.

use std::{
    net::{IpAddr, ToSocketAddrs},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use crate::PeerCertificate;

/// Just within the handshake's limit, so that the error still has the certificate. The lookup goes
/// on for the next dial.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_millis(9500);

const MATCH_LIFETIME: Duration = Duration::from_secs(60);
const MATCHES_MAX: usize = 256;

/// Recent matches of a certificate's DNS names with an address, oldest first.
static MATCHES: Mutex<Vec<(Vec<String>, IpAddr, Instant)>> = Mutex::new(Vec::new());

pub(crate) async fn check(peer: &PeerCertificate, remote: IpAddr) -> Result<(), String> {
    let has_no_names = peer.ip_addresses.is_empty() && peer.dns_names.is_empty();
    if has_no_names || peer.ip_addresses.contains(&remote) {
        return Ok(());
    }
    if peer.dns_names.is_empty() {
        return Err(peer.mismatch(&remote.to_string()));
    }
    let names = peer.dns_names.clone();
    let lookup = move || {
        let ask = || resolves_to(&names, remote) || is_named(&names, remote);
        matches(&names, remote, Instant::now, ask)
    };
    let matched = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::task::spawn_blocking(lookup)).await;
    match matched {
        Ok(Ok(true)) => return Ok(()),
        Err(_) => {
            return Err(format!(
                "tls: no answer from DNS to the lookup of \"{remote}\""
            ));
        }
        Ok(_) => {}
    }
    let names: Vec<_> = peer
        .dns_names
        .iter()
        .map(|name| format!("{name:?}"))
        .collect();
    Err(format!(
        "tls: \"{remote}\" does not match any of DNSNames [{}] or IP addresses {:?}",
        names.join(" "),
        peer.ip_addresses
    ))
}

/// A remembered match, or else the answer of `ask`. Mismatches are not remembered.
fn matches(
    names: &[String],
    remote: IpAddr,
    now: impl Fn() -> Instant,
    ask: impl FnOnce() -> bool,
) -> bool {
    let lock = || MATCHES.lock().unwrap_or_else(PoisonError::into_inner);
    let is_fresh = |at: &Instant| now().duration_since(*at) < MATCH_LIFETIME;
    if lock()
        .iter()
        .any(|(known, address, at)| known == names && *address == remote && is_fresh(at))
    {
        return true;
    }
    if !ask() {
        return false;
    }
    let mut known = lock();
    if known.len() >= MATCHES_MAX {
        known.remove(0);
    }
    known.push((names.to_vec(), remote, now()));
    true
}

fn resolves_to(names: &[String], remote: IpAddr) -> bool {
    let exact = names.iter().filter(|name| !name.starts_with("*."));
    let answers = exact.filter_map(|name| (name.as_str(), 0).to_socket_addrs().ok());
    answers
        .flatten()
        .any(|found| found.ip().to_canonical() == remote)
}

fn is_named(names: &[String], remote: IpAddr) -> bool {
    let found = dns_lookup::lookup_addr(&remote);
    found.is_ok_and(|found| names.iter().any(|name| covers(name, &found)))
}

/// Whether a certificate's `name` covers a reverse record; a wildcard covers any depth.
fn covers(name: &str, record: &str) -> bool {
    let record = record.trim_end_matches('.').to_ascii_lowercase();
    let name = name.to_ascii_lowercase();
    match name.strip_prefix('*') {
        Some(suffix) if suffix.starts_with('.') => record.ends_with(suffix),
        _ => record == name,
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, IpAddr, MATCH_LIFETIME, covers, matches};

    #[test]
    fn only_a_match_is_remembered_and_only_for_its_address_and_lifetime() {
        let (names, start) = (["m0.example".to_owned()], Instant::now());
        let (own, other) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        assert!(!matches(&names, own, || start, || false));
        assert!(matches(&names, own, || start, || true));
        assert!(matches(&names, own, || start, || false));
        assert!(!matches(&names, other, || start, || false));
        assert!(!matches(&names, own, || start + MATCH_LIFETIME, || false));
    }

    #[test]
    fn a_wildcard_covers_whole_labels_of_a_reverse_record() {
        assert!(covers("*.etcd.svc", "m0.Etcd.svc."));
        assert!(covers("*.svc", "m0.etcd.svc"));
        assert!(covers("m0.etcd.svc", "m0.etcd.svc."));
        assert!(!covers("*.etcd.svc", "notetcd.svc"));
        assert!(!covers("etcd.svc", "m0.etcd.svc"));
    }
}
