//! Looks for a running quorum before `--force-new-cluster` removes its members.
//!
//! Such a quorum dials the forced member's URL, is told that it was removed, and exits with all its
//! later writes. A member that cannot reach its peers looks like the last survivor, so every sign
//! of life counts: an answer, a call, and a rejected certificate.

mod rejected;
mod verdict;

use std::{collections::BTreeSet, io, net::IpAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use quoin_base::config::Url;
use quoin_raft::transport::{Transport, callers_during, enrolment};
use quoin_raft::{RosterError, ask_roster};
use quoin_tls::{Cause, HandshakeError, LOOKUP_TIMEOUT};

use crate::peer::wants_tls;
use rejected::Rejected;
use verdict::Answers;
pub(super) use verdict::{RunningQuorum, Survivor};

/// The members that this one knows, and then those that they know.
const ROUNDS_COUNT: usize = 2;

/// Election timeouts for which the member listens. A peer dials at least once in each.
const LISTENING_TIMEOUTS: u32 = 2;

/// The least time that a peer gets to answer. One that is only busy must not pass for dead.
const ANSWER_WAIT_MIN: Duration = Duration::from_secs(3);

/// Asks which members of the cluster still run.
pub(super) struct Survey<'a> {
    pub(super) transport: &'a dyn Transport,
    /// The election timeout.
    pub(super) timeout: Duration,
    pub(super) cluster_id: u64,
}

/// `url`, if it needs DNS.
fn named_url(url: &str) -> Option<Url> {
    let url = Url::parse(url).ok().filter(|it| it.socket_path().is_none());
    url.filter(|it| it.host() != "localhost" && it.host().parse::<IpAddr>().is_err())
}

impl Survey<'_> {
    /// Whether a member of this cluster, or a process with other certificates, is at one of `urls`.
    pub(super) async fn is_answered(&self, urls: &[String]) -> bool {
        let mut answers = Answers::default();
        self.ask(urls.iter(), &mut answers).await;
        !answers.rosters.is_empty() || !answers.untrusted.is_empty()
    }

    /// `None` if no membership that has the survivor's URLs is known to have a quorum without it.
    pub(super) async fn find_quorum(&self, survivor: &Survivor<'_>) -> Option<RunningQuorum> {
        // A caller looks this member up, which then compares the caller's certificate with its
        // address. The resolver may hang both times.
        let is_looked_up = |url: &String| named_url(url).is_some_and(|it| it.is_tls());
        let mut urls = survivor.members.iter().flat_map(|it| &it.peer_urls);
        let lookup = 2 * LOOKUP_TIMEOUT * u32::from(urls.any(is_looked_up));
        let listening = tokio::time::sleep(self.timeout * LISTENING_TIMEOUTS + lookup);
        let asked = async { tokio::join!(self.ask_all(survivor), listening).0 };
        let rejected = Arc::new(Mutex::new(Rejected::default()));
        let (noted, members) = (Arc::clone(&rejected), Arc::<[_]>::from(survivor.members));
        let note = move |error: io::Error| noted.lock().note(&error, &members);
        let own = (self.cluster_id, survivor.id);
        let (mut answers, callers) = callers_during(self.transport, own, note, asked).await;
        answers.rejected = std::mem::take(&mut rejected.lock());
        survivor.judge(answers, callers)
    }

    async fn ask_all(&self, survivor: &Survivor<'_>) -> Answers {
        let known = survivor.members.iter().flat_map(|it| &it.peer_urls);
        let mut urls = BTreeSet::from_iter(known.chain(survivor.contacts).cloned());
        let mut asked = BTreeSet::from_iter(survivor.urls.iter().cloned());
        let mut answers = Answers::default();
        for _ in 0..ROUNDS_COUNT {
            self.ask(urls.difference(&asked), &mut answers).await;
            asked.append(&mut urls);
            let named = answers.rosters.iter().flat_map(|it| &it.members);
            urls.extend(named.flat_map(|it| it.peer_urls.clone()));
        }
        answers
    }

    async fn ask(&self, urls: impl Iterator<Item = &String>, answers: &mut Answers) {
        let ask = async |url: String| match ask_roster(self.transport, &url, self.limit(&url)).await
        {
            Ok(roster) => Some(Ok(roster)),
            Err(error) if self.is_distrust(&url, &error).await => {
                Some(Err((url, error.to_string())))
            }
            Err(_) => None,
        };
        for answer in join_all(urls.cloned().map(ask)).await.into_iter().flatten() {
            match answer {
                Ok(roster) if roster.cluster_id == self.cluster_id => answers.rosters.push(roster),
                Ok(_other_cluster) => {}
                Err(untrusted) => answers.untrusted.push(untrusted),
            }
        }
    }

    /// The wait for an answer. It outlasts a slow lookup of the name, or of this member's address.
    fn limit(&self, url: &str) -> Duration {
        self.timeout.max(ANSWER_WAIT_MIN)
            + named_url(url).map_or(Duration::ZERO, |_| LOOKUP_TIMEOUT)
    }

    /// Whether one side has rejected the other's TLS.
    async fn is_distrust(&self, url: &str, error: &RosterError) -> bool {
        let Some(error) = error.io() else {
            return wants_tls(error);
        };
        if let Some(failure) = HandshakeError::find(error) {
            return !matches!(failure.cause, Cause::Closed | Cause::Timeout);
        }
        // The peer has closed the connection after the handshake. So does one that finds a wrong
        // address in the certificate, and an empty managed member, which answers this instead.
        let enrols = enrolment::ask(self.transport, url, Bytes::new(), self.limit(url));
        error.kind() == io::ErrorKind::InvalidData && enrols.await.is_err()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_name_prolongs_the_wait() {
        let urls = [
            "http://m1:1",
            "https://10.0.0.1:1",
            "http://[::1]:1",
            "http://localhost:1",
        ];
        assert_eq!(
            urls.map(|it| named_url(it).is_some()),
            [true, false, false, false]
        );
    }
}
