//! Every member compares its wall clock with its peers', and warns while it differs.

use std::time::Duration;

use quoin_state::replica::Replica;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until dropped.
pub(super) async fn run(replica: Replica) {
    let mut was_off = false;
    loop {
        tokio::join!(replica.compare_clocks(), sleep(INTERVAL));
        let ahead_ms = replica.clock.offset();
        if ahead_ms == 0 && !replica.clock.is_agreed() {
            // The peers are silent.
            continue;
        }
        match (std::mem::replace(&mut was_off, ahead_ms != 0), ahead_ms) {
            (false, 0) | (true, ..0 | 1..) => {}
            (false, _) => tracing::warn!(
                ahead_ms,
                "this member's clock differs from its peers'; check the time service on all machines"
            ),
            (true, 0) => tracing::info!("this member's clock agrees with its peers' again"),
        }
    }
}
