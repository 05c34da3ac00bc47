//! Snapshots between members, when there are many and when somebody dies in one.

use std::time::Duration;

use quoin_proto::etcdserverpb::{PutRequest, kv_client::KvClient};
use quoin_tests::{
    wait,
    wires::{Line, Trouble, between},
};
use tokio::time::timeout;

use super::{
    CALL_DEADLINE, Nemesis, Open, Remedy,
    overload::{FLOOD_BYTES, flood},
};
use crate::{Result, soak::fault::Fault};

/// Keys beside those of the clients, in the way of nobody.
pub(super) const FILLING: &str = "z/";

/// Values below [`FILLING`], and their length: a snapshot of 2 MB.
const FILLING_COUNT: usize = 64;
const FILLING_BYTES: usize = 32 << 10;

/// Clients that write so that somebody falls behind.
const WRITERS_COUNT: usize = 8;

/// What a snapshot goes over when somebody is to die in it, or a learner to be late.
pub(super) const NARROW: Line = Line {
    delay: Duration::ZERO,
    jitter: Duration::ZERO,
    loss_percent: 0,
    rate: Some(512 << 10),
};

/// Lines with which the servers say that they send a snapshot to a member.
const SENDING: [&str; 2] = ["sending a snapshot", "sending database snapshot\""];

/// What a proof begins with that is made out of two counts.
const BEFORE: &str = "snapshots before: ";

impl Nemesis {
    /// Makes the store large enough that a snapshot takes time, once in a round.
    pub(super) async fn fill(&mut self) {
        if self.is_filled {
            return;
        }
        self.is_filled = true;
        let puts = async {
            for number in 0..FILLING_COUNT {
                let put = PutRequest {
                    key: format!("{FILLING}{number:03}").into(),
                    value: filling(number).into(),
                    ..PutRequest::default()
                };
                let mut turn = number;
                // Without an end it would be a round without faults: see the deadline.
                loop {
                    turn += 1;
                    let at_hand = self.at_hand();
                    let member = at_hand.get(turn % at_hand.len().max(1)).copied();
                    let Ok(channel) = self.cluster.channel(member.unwrap_or(0)) else {
                        return;
                    };
                    if KvClient::new(channel).put(put.clone()).await.is_ok() {
                        break;
                    }
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        };
        self.is_filled = timeout(CALL_DEADLINE, puts).await.is_ok();
    }

    /// A load that makes the log go on beyond what is kept of it.
    pub(super) fn write_much(&self) -> Remedy {
        Remedy::Stop(flood(&self.addresses, WRITERS_COUNT, FLOOD_BYTES))
    }

    /// A note of how many snapshots members have begun to send so far.
    pub(super) fn count_snapshots(&self) -> Option<String> {
        Some(format!("{BEFORE}{}", self.snapshots_count()))
    }

    /// Makes a proof of such a note: snapshots since then.
    pub(super) fn prove_snapshots(&self, open: &mut Open) {
        let note = open
            .proofs
            .iter()
            .position(|proof| proof.starts_with(BEFORE));
        let Some(note) = note else { return };
        let note = open.proofs.remove(note);
        let before = note
            .strip_prefix(BEFORE)
            .and_then(|count| count.parse().ok());
        let since = self.snapshots_count().saturating_sub(before.unwrap_or(0));
        open.proofs
            .extend((since > 0).then(|| format!("{since} snapshots")));
    }

    fn snapshots_count(&self) -> usize {
        let says = |line: &str| SENDING.iter().any(|text| line.contains(text));
        let logs = self.cluster.logs();
        let lines = logs.iter().flat_map(|(_, log)| log.lines());
        lines.filter(|line| says(line)).count()
    }

    /// Starts a member that is behind on a narrow line, kills it or the leader while
    /// the snapshot is under way, and starts it again.
    pub(super) async fn kill_while_it_sends(&mut self, open: &mut Open, step: u32) -> Result<()> {
        let late = open.member;
        if open.planned.fault != Fault::KillSending || self.removed.contains(&late) {
            return Ok(());
        }
        if step != 0 {
            return Ok(());
        }
        let own = between(late, self.positions());
        open.remedies
            .push(self.trouble(own, Trouble::Line(NARROW))?);
        let before = self.snapshots_count();
        let started = open
            .remedies
            .iter()
            .position(|remedy| matches!(remedy, Remedy::Start(member) if *member == late));
        let Some(started) = started else {
            return Ok(());
        };
        open.remedies.remove(started);
        self.let_up(late)?;
        let begun = || self.snapshots_count() > before;
        let limit = open.planned.to.saturating_sub(open.planned.from) / 3;
        if wait::until_true("a snapshot", limit, begun).await.is_err() {
            return Ok(());
        }
        let leader = self
            .leader()
            .await
            .filter(|_| open.planned.choice.is_multiple_of(2));
        let killed = leader.unwrap_or(late);
        self.hold_down(killed);
        open.remedies.push(Remedy::Start(killed));
        let whom = if leader.is_some() {
            "sender"
        } else {
            "receiver"
        };
        if self.kill(killed)?.is_some() {
            open.proofs.push(format!("{whom} m{killed} killed"));
        }
        Ok(())
    }
}

/// What hardly compresses.
fn filling(seed: usize) -> String {
    let mut state = u64::try_from(seed).unwrap_or(0) + 1;
    let mut next = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        char::from(b'!' + u8::try_from(state >> 57).unwrap_or(0) % 90)
    };
    (0..FILLING_BYTES).map(|_| next()).collect()
}
