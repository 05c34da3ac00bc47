//! Logs each change of the leader that this member sees. Source of the messages: etcd 3.7.

use std::sync::Arc;

use crate::shared::{Leadership, Shared};

/// Runs as long as the member.
pub(crate) async fn leaders(shared: Arc<Shared>) {
    let mut leadership = shared.leadership.subscribe();
    let mut before = Leadership::default();
    let mut led_term = 0;
    loop {
        let now = *leadership.borrow_and_update();
        if let Some(change) = describe(before, now) {
            let (own, term) = (shared.member_id, now.term);
            // Not when it only regains contact with its quorum.
            if now.is_leader && std::mem::replace(&mut led_term, term) != term {
                tracing::info!(logger = "raft", "{own:x} became leader at term {term}");
            }
            tracing::info!(
                logger = "raft",
                "raft.node: {own:x} {change} at term {term}"
            );
        }
        before = now;
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

fn describe(before: Leadership, now: Leadership) -> Option<String> {
    match (before.leader, now.leader) {
        (None, None) => None,
        (Some(old), None) => Some(format!("lost leader {old:x}")),
        (Some(old), Some(new)) if old != new => {
            Some(format!("changed leader from {old:x} to {new:x}"))
        }
        (Some(_), Some(_)) if before.term == now.term => None,
        (_, Some(new)) => Some(format!("elected leader {new:x}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_the_leader_or_its_term_is_described() {
        let view = |(leader, term)| Leadership {
            leader,
            term,
            is_leader: false,
        };
        for (before, now, expected) in [
            ((None, 1), (None, 2), None),
            ((None, 2), (Some(26), 2), Some("elected leader 1a")),
            ((Some(26), 2), (Some(26), 2), None),
            ((Some(26), 2), (Some(26), 3), Some("elected leader 1a")),
            ((Some(26), 3), (None, 3), Some("lost leader 1a")),
            (
                (Some(26), 3),
                (Some(27), 4),
                Some("changed leader from 1a to 1b"),
            ),
        ] {
            assert_eq!(describe(view(before), view(now)).as_deref(), expected);
        }
    }
}
