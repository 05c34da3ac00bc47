//! A workload that applies foreign changes, in a race with the other clients for the revisions.
//!
//! Each command puts a new key twice, under a new lease, and is repeated through other members:
//!
//! - It takes exactly the revisions that it names, or none.
//! - It is acknowledged if it or an earlier copy took them, and refused only if another write did.
//! - Its lease expires, since no run ends before all leases have.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use prost::Message;
use quoin_proto::{mvccpb::KeyValue, quoinpb::LeaseRecord};
use quoin_state::proposal::{ApplyError, ProposalError};
use quoin_store::{
    backend::Table,
    mvcc::change_set::{Change, Effect, Position, Row},
};

use super::{clients::Shared, random::Random};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn run(shared: Arc<Shared>, mut random: Random) {
    let mut after = 0;
    while !shared.is_ended() {
        Shared::pause(&mut random, 800).await;
        let revision = shared
            .hosts
            .pick(&mut random)
            .map(|host| host.member.store().revision());
        // Other changes at the same positions would count as a repetition.
        if let Some(revision) = revision.filter(|revision| *revision > after) {
            after = revision;
            let lease = shared.new_number().cast_signed();
            for _ in 0..random.between(1, 3) {
                propose(&shared, &mut random, after, lease).await;
            }
        }
    }
}

/// `None` if the outcome is unknown.
async fn propose(shared: &Shared, random: &mut Random, after: i64, lease: i64) -> Option<()> {
    let (host, key) = (shared.hosts.pick(random)?, format!("foreign/{lease}"));
    let proposal = host
        .member
        .apply_changes(Position::of_revision(after), changes(&key, after, lease));
    let answer = host.runtime.spawn(proposal);
    drop(host);
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, answer)
        .await
        .ok()?
        .ok()?;
    let (made, values) = shared.oracle.changes(|changes| {
        (
            changes.revisions_of(&key),
            [1, 2].map(|step| changes.value_at(&key, after + step)),
        )
    });
    let (kind, is_right) = match &answer {
        Ok(()) => {
            // A third change is the expiry.
            let is_once = made.starts_with(&[after + 1, after + 2]) && made.len() <= 3;
            (
                "foreign-applied",
                is_once && values == ["1", "2"].map(|it| Some(it.into())),
            )
        }
        Err(ProposalError::Apply(error)) => {
            let is_overtaken =
                matches!(error, ApplyError::ForeignGap { reached } if reached.revision > after);
            ("foreign-refused", is_overtaken && made.is_empty())
        }
        Err(_) => return None,
    };
    shared.record.note(kind, &[after.unsigned_abs()]);
    if !is_right {
        shared.record.violated(|| {
            format!("foreign changes after revision {after} end with {answer:?}, and made {made:?}")
        });
    }
    Some(())
}

fn changes(key: &str, after: i64, lease: i64) -> Vec<Change> {
    let put = |version: i64| {
        let pair = KeyValue {
            key: key.to_owned().into(),
            create_revision: after + 1,
            mod_revision: after + version,
            version,
            value: version.to_string().into(),
            lease,
        };
        Effect::Record(pair.encode_to_vec().into())
    };
    let grant = LeaseRecord {
        id: lease,
        ttl: 2,
        remaining_ttl: 0,
    };
    let row = Row::new(
        Table::Lease,
        Bytes::copy_from_slice(&lease.to_be_bytes()),
        Some(grant.encode_to_vec().into()),
    );
    let effects = [(1, put(1)), (1, Effect::Row(row)), (2, put(2))];
    effects
        .map(|(step, effect)| Change::new(Position::of_revision(after + step), effect))
        .into()
}
