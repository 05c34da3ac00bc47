//! How soon a cluster serves again after a fault.
//!
//! Measured whenever nothing is wrong any more: from that moment until a majority of the
//! members, and until all of them, have answered a linearizable read. The next fault ends
//! the measurement, whatever it has found until then.

use std::{fmt, time::Duration};

use quoin_proto::etcdserverpb::{RangeRequest, kv_client::KvClient};
use quoin_tests::cluster::channel;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::Nemesis;
use crate::soak::fault::Fault;

/// Within so much after a fault, a cluster is to serve again: three election timeouts
/// of one second.
pub const RECOVERY_GOAL: Duration = Duration::from_secs(3);

/// One attempt: far more than an answer takes, less than an election.
const ATTEMPT: Duration = Duration::from_millis(500);

/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(10);

/// From the end of a fault until members served.
///
/// A time is missing if the next fault came first and within [`RECOVERY_GOAL`]. If that came
/// later, the time is how long was waited: what is known to be late is never left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// The fault that was the last one to end.
    pub fault: Fault,
    /// Until most members served.
    pub majority: Option<Duration>,
    /// Until the last one did, which may have had to start and to catch up.
    pub all: Option<Duration>,
}

impl Recovery {
    /// Of `members_count` members some have `served` after these times while it was `waited`.
    fn new(fault: Fault, members_count: usize, served: &mut [Duration], waited: Duration) -> Self {
        served.sort_unstable();
        let overdue = (waited > RECOVERY_GOAL).then_some(waited);
        let until = |position: usize| served.get(position).copied().or(overdue);
        Self {
            fault,
            majority: until(members_count / 2),
            all: until(members_count.saturating_sub(1)),
        }
    }

    /// Whether any member took longer than [`RECOVERY_GOAL`].
    #[must_use]
    pub fn is_late(&self) -> bool {
        self.all > Some(RECOVERY_GOAL)
    }
}

impl fmt::Display for Recovery {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "after {}", self.fault)?;
        for (who, took) in [("a majority", self.majority), ("all", self.all)] {
            if let Some(took) = took {
                write!(formatter, ", {who} took {took:.2?}")?;
            }
        }
        Ok(())
    }
}

/// A measurement that goes on.
#[derive(Debug)]
pub(super) struct Measuring {
    fault: Fault,
    began: Instant,
    /// One for each member that is not in `served`; it ends when that one has answered.
    probes: JoinSet<Duration>,
    served: Vec<Duration>,
}

impl Nemesis {
    /// Nothing is wrong any more.
    pub(super) fn measure(&mut self, fault: Fault) {
        let serving = self.at_hand().into_iter();
        let serving = serving.filter(|member| !self.learners.contains(member));
        let began = Instant::now();
        let probe = |url: String| async move {
            wait_served(url, ATTEMPT).await;
            began.elapsed()
        };
        let probes = serving.map(|member| probe(self.cluster.url(member)));
        self.measuring = Some(Measuring {
            fault,
            began,
            probes: probes.collect(),
            served: Vec::new(),
        });
    }

    /// Members have gone or come since the last fault ended: whoever is gone would be
    /// waited for in vain.
    pub(super) fn measure_again(&mut self) {
        if let Some(measuring) = self.measuring.take() {
            self.measure(measuring.fault);
        }
    }

    /// The next fault begins.
    pub(super) fn stop_measuring(&mut self) {
        let Some(Measuring {
            fault,
            began,
            mut probes,
            mut served,
        }) = self.measuring.take()
        else {
            return;
        };
        let members_count = served.len() + probes.len();
        served.extend(std::iter::from_fn(|| probes.try_join_next()).flatten());
        let recovery = Recovery::new(fault, members_count, &mut served, began.elapsed());
        self.recoveries.push(recovery);
    }

    /// Waits for the last measurement.
    pub(super) async fn await_measured(&mut self, within: Duration) {
        if let Some(measuring) = &mut self.measuring {
            // Who does not answer then is told by name, elsewhere.
            let _ = timeout(within, async {
                while let Some(took) = measuring.probes.join_next().await {
                    measuring.served.extend(took);
                }
            })
            .await;
        }
        self.stop_measuring();
    }
}

/// Repeats a linearizable read until a member answers one within `attempt`.
pub(super) async fn wait_served(url: String, attempt: Duration) {
    while !answers(&url, attempt).await {
        sleep(PAUSE).await;
    }
}

/// Whether a member answers a linearizable read.
async fn answers(url: &str, attempt: Duration) -> bool {
    let Ok(channel) = channel(url) else {
        return false;
    };
    let request = RangeRequest {
        key: "ready".into(),
        count_only: true,
        ..RangeRequest::default()
    };
    let mut client = KvClient::new(channel);
    let answer = timeout(attempt, client.range(request)).await;
    matches!(answer, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_has_not_served_counts_once_it_is_late() {
        let of_three = |served: &[u64], waited| {
            let mut served: Vec<_> = served.iter().copied().map(Duration::from_secs).collect();
            let it = Recovery::new(Fault::Kill, 3, &mut served, Duration::from_secs(waited));
            let seconds = |took: Option<Duration>| took.map(|took| took.as_secs());
            (seconds(it.majority), seconds(it.all), it.is_late())
        };
        assert_eq!(of_three(&[2, 0, 1], 9), (Some(1), Some(2), false));
        assert_eq!(of_three(&[0, 1], 2), (Some(1), None, false));
        assert_eq!(of_three(&[0, 1], 4), (Some(1), Some(4), true));
        assert_eq!(of_three(&[0], 4), (Some(4), Some(4), true));
    }
}
