//! Counts the callers that fail at TLS, and ties them to members where a certificate allows that.

use std::{collections::BTreeSet, io};

use quoin_base::config::Url;
use quoin_raft::Member;
use quoin_tls::{Cause, HandshakeError, covers_host};

/// The calls whose TLS has failed. Most may be those of probes, or of another cluster.
#[derive(Default)]
pub(super) struct Rejected {
    /// The error of the last.
    pub(super) error: Option<String>,
    /// The calls in which one side has rejected a certificate.
    pub(super) count: usize,
    /// The members for whose host name a caller had a valid certificate.
    pub(super) ids: BTreeSet<u64>,
}

impl Rejected {
    pub(super) fn note(&mut self, error: &io::Error, members: &[Member]) {
        // A probe has no certificate, and speaks another protocol.
        let is_peers = |it: &&HandshakeError| it.certificate.is_some() || it.cause == Cause::Alert;
        let Some(failure) = HandshakeError::find(error).filter(is_peers) else {
            return;
        };
        self.count += 1;
        let valid = failure.certificate.iter().filter(|_| failure.is_of_address);
        let names = valid.flat_map(|it| &it.dns_names);
        let is_named = |url: &String| {
            // Every machine has `localhost`.
            let url = Url::parse(url).ok().filter(|it| it.host() != "localhost");
            url.is_some_and(|url| names.clone().any(|name| covers_host(name, url.host())))
        };
        let named = members
            .iter()
            .filter(|it| it.peer_urls.iter().any(is_named));
        self.ids.extend(named.map(|it| it.id));
        self.error = Some(failure.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejected_caller_counts_only_for_the_members_that_its_certificate_names() {
        let members = [(1, "localhost"), (2, "b.prod"), (3, "c")].map(|(id, host)| Member {
            id,
            name: format!("m{id}"),
            peer_urls: vec![format!("https://{host}:2380")],
            is_learner: false,
        });
        for (name, expected) in [
            ("localhost", &[][..]),
            ("b.staging", &[]),
            ("B.prod", &[2]),
            ("*.prod", &[2]),
            ("c", &[3]),
        ] {
            let mut failure = HandshakeError::new(Cause::Certificate, "no such host");
            let mut certificate = quoin_tls::PeerCertificate::default();
            certificate.dns_names.push(name.to_owned());
            failure.certificate = Some(certificate.into());
            let mut rejected = Rejected::default();
            rejected.note(&failure.clone().into(), &members);
            assert!(rejected.ids.is_empty());
            failure.is_of_address = true;
            rejected.note(&failure.into(), &members);
            assert_eq!(Vec::from_iter(rejected.ids), expected, "{name}");
        }
    }
}
