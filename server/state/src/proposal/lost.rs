//! Fails the requests of an entry that was lost with its leader, without waiting for their timeout.
//!
//! When the connection to the leader breaks, Raft cannot tell whether a forwarded entry is in the
//! log. If the next leader has it, it is applied before that leader's first entry, and the
//! requests get their replies. Those that still wait then are told that the leader failed. They
//! are not proposed again, because the entry may have come inside a snapshot.

use std::{sync::Arc, time::Duration};

use super::{Applied, ProposeFn, Refusal, Registry, frame::FrameReader};

/// Wraps `propose`. An entry of unknown outcome is watched for at most `timeout`, after which its
/// requests have given up.
pub fn failing_lost_entries(
    propose: ProposeFn,
    registry: Registry,
    applied: Applied,
    timeout: Duration,
) -> ProposeFn {
    let parts = Arc::new((registry, applied));
    Arc::new(move |frame| {
        let parts = Arc::clone(&parts);
        let term = parts.1.term();
        let proposed = propose(frame.clone());
        Box::pin(async move {
            let result = proposed.await;
            if result == Err(Refusal::Unknown)
                && let Ok(id) = FrameReader::open(frame).map(|reader| reader.id())
            {
                // Detached, so that the entry does not keep its place among those in flight.
                tokio::spawn(async move {
                    let (registry, applied) = &*parts;
                    let replaced = applied.wait_for_term_after(term);
                    if tokio::time::timeout(timeout, replaced).await.is_ok() {
                        registry.fail(id);
                    }
                });
            }
            result
        })
    })
}

#[cfg(test)]
mod tests {
    use quoin_proto::{etcdserverpb::PutRequest, quoinpb::command::Request};
    use quoin_raft::{EntryPool, Stages};
    use tokio::{
        sync::{mpsc, watch},
        time::Instant,
    };

    use super::*;
    use crate::proposal::{LeaderView, Limits, Outcome, Passage, ProposalError, Proposer};

    #[tokio::test(start_paused = true)]
    async fn a_request_ends_as_soon_as_the_next_leader_has_committed() {
        let limits = Limits {
            request_bytes_max: 1 << 20,
            timeout: Duration::from_secs(7),
            election_timeout: Duration::from_secs(1),
        };
        let (registry, applied) = (Registry::new(1, 1, Duration::MAX), Applied::new(1, 1));
        let (offer, mut offered) = mpsc::channel(1);
        let unknown: ProposeFn = Arc::new(move |frame| {
            let id = FrameReader::open(frame).unwrap().id();
            offer.try_send(id).unwrap();
            Box::pin(std::future::ready(Err(Refusal::Unknown)))
        });
        let propose =
            failing_lost_entries(unknown, registry.clone(), applied.clone(), limits.timeout);
        let (_leader, view) = watch::channel(LeaderView {
            leader: Some(2),
            ..LeaderView::default()
        });
        let pool = EntryPool::new(quoin_raft::Metrics::shared());
        let (proposer, task) = Proposer::new(registry.clone(), pool, propose, view, limits);
        tokio::spawn(task);
        tokio::spawn(registry.clone().fan_out());
        for (term, survives) in [(2, true), (3, false)] {
            let begun = Instant::now();
            let election = async {
                let id = offered.recv().await.unwrap();
                tokio::time::sleep(limits.election_timeout).await;
                if survives {
                    let passage = Passage::begin(Stages::default());
                    registry.complete(id, vec![Ok(Outcome::Done)], passage);
                }
                applied.publish(term, term);
            };
            let put = proposer.propose(Request::Put(PutRequest::default()));
            let (result, ()) = tokio::join!(put, election);
            let failure = ProposalError::TimedOut {
                leader_changed: true,
            };
            assert_eq!(result.err(), (!survives).then_some(failure));
            assert_eq!(begun.elapsed().as_secs(), 1);
        }
    }
}
