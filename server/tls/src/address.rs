//! Checks a peer's IP address against its verified certificate, as etcd does.
//!
//! The address must be one of the certificate's, or one that a DNS name in it resolves to, or have
//! a reverse record that matches such a name. A certificate without any of these names passes.

use std::net::{IpAddr, ToSocketAddrs};

use crate::PeerCertificate;

pub(crate) async fn check(peer: &PeerCertificate, remote: IpAddr) -> Result<(), String> {
    let has_no_names = peer.ip_addresses.is_empty() && peer.dns_names.is_empty();
    if has_no_names || peer.ip_addresses.contains(&remote) {
        return Ok(());
    }
    if peer.dns_names.is_empty() {
        return Err(peer.mismatch(&remote.to_string()));
    }
    let names = peer.dns_names.clone();
    let lookup = move || resolves_to(&names, remote) || is_named(&names, remote);
    if tokio::task::spawn_blocking(lookup).await.unwrap_or(false) {
        return Ok(());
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
    use super::covers;

    #[test]
    fn a_wildcard_covers_whole_labels_of_a_reverse_record() {
        assert!(covers("*.etcd.svc", "m0.Etcd.svc."));
        assert!(covers("*.svc", "m0.etcd.svc"));
        assert!(covers("m0.etcd.svc", "m0.etcd.svc."));
        assert!(!covers("*.etcd.svc", "notetcd.svc"));
        assert!(!covers("etcd.svc", "m0.etcd.svc"));
    }
}
