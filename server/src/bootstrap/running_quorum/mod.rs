//! Looks for a running quorum before `--force-new-cluster` removes its members.
//!
//! Such a quorum dials the forced member's URL, is told that it was removed, and exits with all its
//! later writes. A member that cannot reach its peers looks like the last survivor, so every sign
//! of life counts: an answer, a call, and a rejected certificate.

use std::{collections::BTreeSet, io, net::IpAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use quoin_base::config::Url;
use quoin_raft::transport::{Transport, callers_during, enrolment};
use quoin_raft::{Member, Roster, RosterError, ask_roster, is_quorum};
use quoin_tls::{Cause, HandshakeError, LOOKUP_TIMEOUT};

use crate::peer::wants_tls;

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

/// The member that is to be forced.
pub(super) struct Survivor<'a> {
    pub(super) id: u64,
    /// Its newest membership, which may be from before the cluster changed.
    pub(super) members: &'a [Member],
    /// The members that its state or its log has removed.
    pub(super) removed: &'a [u64],
    /// The other peer URLs of `--initial-cluster`.
    pub(super) contacts: &'a [String],
    /// The peer URLs at which it will answer.
    pub(super) urls: &'a [String],
    /// Its original runs, so it answers only at the URLs of its flags.
    pub(super) is_copy: bool,
    /// Its flags have a URL of its membership.
    pub(super) is_in_place: bool,
}

/// A quorum that the forced member would end, or serve beside.
#[derive(Debug)]
pub(super) struct RunningQuorum {
    /// Its members, as far as their ids are known.
    pub(super) ids: BTreeSet<u64>,
    /// The origins of those that have answered.
    pub(super) origins: Vec<u64>,
    /// The survivor cannot rejoin it.
    pub(super) has_removed_survivor: bool,
    /// The error of a member that runs but could not be asked.
    pub(super) tls_error: Option<String>,
}

/// The results of asking some URLs.
#[derive(Default)]
struct Answers {
    rosters: Vec<Roster>,
    /// Each URL at which one side has rejected the other's TLS, with the error.
    untrusted: Vec<(String, String)>,
    rejected: Rejected,
}

/// The calls whose TLS has failed. Most may be those of probes, or of another cluster.
#[derive(Default)]
struct Rejected {
    /// The error of the last.
    error: Option<String>,
    /// The calls in which one side has rejected a certificate.
    count: usize,
    /// The members for whose host name a caller had a valid certificate.
    ids: BTreeSet<u64>,
}

impl Rejected {
    fn note(&mut self, error: &io::Error, members: &[Member]) {
        // A probe has no certificate, and speaks another protocol.
        let is_peers = |it: &&HandshakeError| it.certificate.is_some() || it.cause == Cause::Alert;
        let Some(failure) = HandshakeError::find(error).filter(is_peers) else {
            return;
        };
        self.count += 1;
        let valid = failure.certificate.iter().filter(|_| failure.is_of_address);
        let names = valid.flat_map(|it| &it.dns_names);
        let is_named = |url: &String| {
            Url::parse(url).is_ok_and(|url| names.clone().any(|name| covers(name, url.host())))
        };
        let named = members
            .iter()
            .filter(|it| it.peer_urls.iter().any(is_named));
        self.ids.extend(named.map(|it| it.id));
        self.error = Some(failure.to_string());
    }
}

/// `url`, if it needs DNS.
fn named_url(url: &str) -> Option<Url> {
    let url = Url::parse(url).ok().filter(|it| it.socket_path().is_none());
    url.filter(|it| it.host() != "localhost" && it.host().parse::<IpAddr>().is_err())
}

/// Whether a certificate's DNS `name` stands for `host`. Every machine has `localhost`.
fn covers(name: &str, host: &str) -> bool {
    let domain = host.split_once('.').map(|(_, domain)| domain);
    match name.strip_prefix("*.") {
        Some(parent) => domain.is_some_and(|it| it.eq_ignore_ascii_case(parent)),
        None => host != "localhost" && name.eq_ignore_ascii_case(host),
    }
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
        // A caller's certificate is compared with its address, and the resolver may hang.
        let is_looked_up = |url: &String| named_url(url).is_some_and(|it| it.is_tls());
        let mut urls = survivor.members.iter().flat_map(|it| &it.peer_urls);
        let lookup = LOOKUP_TIMEOUT * u32::from(urls.any(is_looked_up));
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

impl Survivor<'_> {
    fn judge(&self, answers: Answers, callers: BTreeSet<u64>) -> Option<RunningQuorum> {
        // A copy is alone, and at its listed URL, when it is forced a second time.
        let was_forced = self.members.len() == 1 && !self.removed.is_empty();
        // Before 0.8.1, a removed member that only waits still lists its members. It dials nobody.
        let is_waiting = |id| self.removed.contains(&id) && !callers.contains(&id);
        let running = answers
            .rosters
            .iter()
            .filter(|it| !is_waiting(it.member_id));
        // A lone member dials nobody, and a forced copy's flags may name its original's peers.
        let affected = Vec::from_iter(running.filter(|roster| {
            let mut dialled = roster.members.iter().flat_map(|it| &it.peer_urls);
            // Clients may still have the address of a member that the quorum has replaced.
            let is_replaced = self.is_in_place && !was_forced && roster.removed.contains(&self.id);
            !roster.is_alone() && (is_replaced || dialled.any(|url| self.urls.contains(url)))
        }));
        let mut ids = BTreeSet::from_iter(affected.iter().map(|it| it.member_id));
        // Members that could not be asked and are not listed may have replaced listed voters.
        let is_listed = |id: u64| self.members.iter().any(|it| it.id == id);
        let is_stranger = |id: &&u64| !is_listed(**id) && !ids.contains(id);
        let mut strangers_count = callers.iter().filter(is_stranger).count();
        ids.extend(callers);
        // A copy may have certificates of its own.
        let untrusted = if self.is_copy || was_forced {
            &[]
        } else {
            &answers.untrusted[..]
        };
        for (url, _) in untrusted {
            let member = self.members.iter().find(|it| it.peer_urls.contains(url));
            ids.extend(member.map(|it| it.id));
            strangers_count += usize::from(member.is_none());
        }
        // A member that could not be asked may know the new URLs of the silent ones.
        let Rejected {
            error,
            count,
            ids: named,
        } = answers.rejected;
        // An untrusted URL that leads to this member accounts for one rejected call.
        let may_call = |id| named.contains(&id) || (1..count).contains(&untrusted.len());
        let is_silent = |id| id != self.id && answers.rosters.iter().all(|it| it.member_id != id);
        let listed = self.members.iter().map(|it| it.id);
        ids.extend(listed.filter(|id| is_silent(*id) && may_call(*id)));
        let voters = Vec::from_iter(self.members.iter().filter(|it| !it.is_learner));
        let most_count = voters.iter().filter(|it| ids.contains(&it.id)).count() + strangers_count;
        let is_running = is_quorum(self.members, &ids)
            || most_count > 1 && 2 * most_count > voters.len()
            || affected.iter().any(|it| it.may_have_quorum(&ids));
        is_running.then(|| RunningQuorum {
            ids,
            origins: affected.iter().map(|it| it.origin).collect(),
            has_removed_survivor: affected.iter().any(|it| it.removed.contains(&self.id)),
            tls_error: untrusted
                .first()
                .map(|(url, error)| format!("{url}: {error}"))
                .or(error.filter(|_| !named.is_empty())),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(ids: &[u64]) -> Vec<Member> {
        let member = |id: &u64| Member {
            id: *id,
            name: format!("m{id}"),
            peer_urls: vec![format!("url{id}")],
            is_learner: false,
        };
        ids.iter().map(member).collect()
    }

    fn roster(member_id: u64, ids: &[u64]) -> Roster {
        Roster {
            member_id,
            members: members(ids),
            ..Roster::default()
        }
    }

    /// Whether member 1, with the members `ids`, is refused.
    fn is_refused(ids: &[u64], rosters: Vec<Roster>, untrusted: &[u64], callers: &[u64]) -> bool {
        let removed = Vec::from_iter((2..=5).filter(|id| ids.len() < 3 && !ids.contains(id)));
        let survivor = Survivor {
            id: 1,
            members: &members(ids),
            removed: &removed,
            contacts: &[],
            urls: &["url1".to_owned()],
            is_copy: false,
            is_in_place: false,
        };
        let untrusted = untrusted
            .iter()
            .map(|id| (format!("url{id}"), String::new()));
        let answers = Answers {
            rosters,
            untrusted: untrusted.collect(),
            rejected: Rejected::default(),
        };
        survivor
            .judge(answers, callers.iter().copied().collect())
            .is_some()
    }

    #[test]
    fn members_that_the_survivor_does_not_list_may_have_replaced_those_that_it_does() {
        for (untrusted, callers, expected) in [
            (&[2][..], &[][..], false),
            (&[], &[4], false),
            (&[2], &[2], false),
            (&[2, 4], &[], true),
            (&[], &[2, 4], true),
        ] {
            let refused = is_refused(&[1, 2, 3], Vec::new(), untrusted, callers);
            assert_eq!(refused, expected, "{untrusted:?} {callers:?}");
        }
    }

    #[test]
    fn a_rejected_caller_counts_only_for_the_members_that_its_certificate_names() {
        let mut members = members(&[1, 2, 3]);
        for (member, host) in members.iter_mut().zip(["localhost", "b.prod", "c"]) {
            member.peer_urls = vec![format!("https://{host}:2380")];
        }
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

    #[test]
    fn a_volume_from_a_cluster_of_two_hears_the_later_quorum() {
        assert!(is_refused(&[1, 2], Vec::new(), &[], &[2, 6]));
        assert!(!is_refused(&[1, 2], Vec::new(), &[], &[2]));
    }

    #[test]
    fn a_forced_copy_need_not_trust_its_originals_peers() {
        assert!(!is_refused(&[1], Vec::new(), &[2, 3], &[]));
    }

    #[test]
    fn removed_members_are_a_quorum_only_if_they_call() {
        let rosters = || Vec::from_iter((3..=5).map(|id| roster(id, &[1, 2, 3, 4, 5])));
        assert!(!is_refused(&[1, 2], rosters(), &[], &[]));
        assert!(is_refused(&[1, 2], rosters(), &[], &[3, 4, 5]));
    }
}
