//! Looks for a running quorum before `--force-new-cluster` removes its members.
//!
//! Such a quorum dials the forced member's URL, is told that it was removed, and exits with all its
//! later writes. A member that cannot reach its peers looks like the last survivor, so every sign
//! of life counts: an answer, a call, and a failed TLS handshake.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use quoin_raft::transport::{Transport, callers_during};
use quoin_raft::{Member, Origin, Roster, RosterError, ask_roster, is_quorum};
use quoin_tls::{Cause, HandshakeError};

/// The members that this one knows, and then those that they know.
const ROUNDS_COUNT: usize = 2;

/// Election timeouts for which the member listens. A peer dials at least once in each.
const LISTENING_TIMEOUTS: u32 = 2;

/// Asks which members of the cluster still run.
pub(super) struct Survey<'a> {
    pub(super) transport: &'a dyn Transport,
    /// The election timeout.
    pub(super) timeout: Duration,
    pub(super) cluster_id: u64,
    /// Members of another origin obey no removal.
    pub(super) origin: &'a Origin,
}

/// The member that is to be forced.
pub(super) struct Survivor<'a> {
    pub(super) id: u64,
    /// Its newest membership, which may be from before the cluster grew.
    pub(super) members: &'a [Member],
    /// The other peer URLs of `--initial-cluster`.
    pub(super) contacts: &'a [String],
    /// The peer URLs at which it will answer.
    pub(super) urls: &'a [String],
    /// Its original runs, so it answers only at the URLs of its flags.
    pub(super) is_copy: bool,
}

/// A quorum that would exit.
#[derive(Debug)]
pub(super) struct RunningQuorum {
    pub(super) ids: BTreeSet<u64>,
    /// The error of a member that runs but could not be asked.
    pub(super) tls_error: Option<String>,
}

/// The results of asking some URLs.
#[derive(Default)]
struct Answers {
    rosters: Vec<Roster>,
    /// Each URL at which a process failed the TLS handshake, with the error.
    untrusted: Vec<(String, String)>,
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
        let others = survivor
            .members
            .iter()
            .map(|it| it.id)
            .filter(|id| *id != survivor.id);
        let may_be_called = is_quorum(survivor.members, &others.collect());
        let listening = self.timeout * LISTENING_TIMEOUTS * u32::from(may_be_called);
        let asked = async { tokio::join!(self.ask_all(survivor), tokio::time::sleep(listening)).0 };
        let (answers, mut ids) =
            callers_during(self.transport, self.cluster_id, self.origin.clone(), asked).await;

        // A lone member dials nobody, and a forced copy's flags may name its original's peers.
        let dials_survivor = |roster: &&Roster| {
            let mut dialled = roster.members.iter().flat_map(|it| &it.peer_urls);
            !roster.is_alone() && dialled.any(|url| survivor.urls.contains(url))
        };
        let affected = Vec::from_iter(answers.rosters.iter().filter(dials_survivor));
        ids.extend(affected.iter().map(|it| it.member_id));
        let mut tls_error = None;
        // A copy may have certificates of its own.
        for (url, error) in answers.untrusted.iter().filter(|_| !survivor.is_copy) {
            if let Some(member) = survivor
                .members
                .iter()
                .find(|it| it.peer_urls.contains(url))
            {
                ids.insert(member.id);
                tls_error = Some(format!("{url}: {error}"));
            }
        }
        let is_running =
            is_quorum(survivor.members, &ids) || affected.iter().any(|it| it.may_have_quorum(&ids));
        is_running.then_some(RunningQuorum { ids, tls_error })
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
        let ask = async |url: String| (ask_roster(self.transport, &url, self.timeout).await, url);
        for (answer, url) in join_all(urls.cloned().map(ask)).await {
            match answer {
                Ok(roster)
                    if roster.cluster_id == self.cluster_id
                        && !self.origin.conflicts_with(roster.origin) =>
                {
                    answers.rosters.push(roster)
                }
                Err(error) if is_distrust(&error) => {
                    answers.untrusted.push((url, error.to_string()))
                }
                _ => {}
            }
        }
    }
}

/// Whether one side has rejected the other's TLS. A waiting member and a proxy only close.
fn is_distrust(error: &RosterError) -> bool {
    let failure = error.io().and_then(|error| HandshakeError::find(error));
    failure.is_some_and(|it| !matches!(it.cause, Cause::Closed | Cause::Timeout))
}
