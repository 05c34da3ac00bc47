//! Finds links that carry small packets and lose large ones, as with a wrong MTU.
//!
//! A large probe is sent only on suspicion: a connection for entries has fallen silent, or a member
//! reports such a link. It uses the snapshot connection, which it stalls if it is lost. The finding
//! lasts until one gets through, so leadership does not return to that member meanwhile.

use std::sync::Arc;

use bytes::Bytes;

use crate::core::Core;
use crate::state_machine::StateMachine;
use crate::transport::Class;
use crate::transport::frame::Kind;

/// Runs as long as `peer` is probed.
pub(super) async fn run<S: StateMachine>(core: Arc<Core<S>>, peer: u64, urls: Arc<[String]>) {
    let (conditions, link) = (&core.shared.conditions, |class| {
        core.peers.link(peer, class, &urls)
    });
    let mut failures_count = 0_u64;
    loop {
        tokio::time::sleep(core.config.election_timeout).await;
        let is_suspect =
            link(Class::Bulk).take_silence() || failures_count > 0 || conditions.is_loss_reported();
        let padding = Bytes::from_static(&[0; PADDING_BYTES]);
        let is_lost = is_suspect
            && conditions.report(peer).is_some()
            && link(Class::Snapshot)
                .call(Kind::Probe, padding, Vec::new())
                .await
                .is_err()
            && link(Class::Control).ping().await.is_ok();
        failures_count = if is_lost { failures_count + 1 } else { 0 };
        if failures_count == FAILURES_MIN {
            tracing::warn!(
                "remote-peer-id" = format!("{peer:x}"),
                "small messages reach the peer, but large ones do not; check the MTU"
            );
        }
        conditions.update(peer, |it| it.loses_large = failures_count >= FAILURES_MIN);
    }
}

/// More than a jumbo frame. The answer repeats the padding, so both directions are tried.
const PADDING_BYTES: usize = 10_000;
/// One failure may be a partition that has just ended.
const FAILURES_MIN: u64 = 2;
