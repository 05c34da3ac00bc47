//! Calls between members outside the log: their tags, and the caller's side.
//!
//! A call is one tag byte and a body (docs/formats/peer_wire.md). The server's `service/peer_calls`
//! has the handler of each tag.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::Replica;
use crate::agreement::Ring;

/// The pause before a member looks for the leader again. Source: etcd 3.7.
pub const LEADER_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The first byte of a call. Members of other releases send these too, so no number changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum Tag {
    /// Renews a lease.
    KeepAlive = 1,
    /// Asks for the remaining time of a lease.
    TimeToLive = 2,
    /// Changes the membership.
    Reconfigure = 3,
    /// Asks for the recent digests of the state.
    Digests = 4,
    /// Asks for the hash of everything stored.
    Hash = 5,
    /// Asks any member for its load.
    Top = 6,
    /// Runs a command of a move, or asks for its status.
    Move = 7,
    /// Adds an empty managed member.
    Admit = 8,
    /// Asks any member for its release.
    Release = 9,
    /// Asks any member for the time on its wall clock.
    Clock = 10,
}

impl Tag {
    /// `None` if `call` is empty, or of a later release.
    pub fn of(call: &[u8]) -> Option<Self> {
        Self::try_from(i32::from(*call.first()?)).ok()
    }

    /// The bytes of a call with this tag.
    pub fn call(self, body: &[u8]) -> Bytes {
        [&[self as u8], body].concat().into()
    }
}

/// Why a call to the leader has no result.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum CallError {
    /// The leader may have executed it.
    #[error("no leader answered in time")]
    Unanswered,
    /// The answer does not decode.
    #[error("the leader's answer is malformed: {0}")]
    Malformed(&'static str),
}

#[expect(clippy::missing_errors_doc, reason = "`CallError` describes them")]
impl Replica {
    /// Calls the leader, and repeats the call until one answers or a request's time is up.
    pub async fn call_leader(&self, tag: Tag, body: &[u8]) -> Result<Bytes, CallError> {
        let attempts = async {
            loop {
                match self.node.request_leader(tag.call(body)).await {
                    Ok(answer) => return answer,
                    Err(_) => sleep(LEADER_RETRY_PAUSE).await,
                }
            }
        };
        let answer = timeout(self.proposer.timeout(), attempts).await;
        answer.map_err(|_| CallError::Unanswered)
    }

    /// The leader's recent digests.
    pub async fn leaders_ring(&self) -> Result<Ring, CallError> {
        Ring::decode(self.call_leader(Tag::Digests, &[]).await?).map_err(CallError::Malformed)
    }

    /// The leader's hash of everything stored as of an entry; `None` while it has none.
    pub async fn leaders_hash(&self, index: u64) -> Result<Option<u128>, CallError> {
        let answer = self.call_leader(Tag::Hash, &index.to_le_bytes()).await?;
        match answer[..].try_into() {
            Ok(hash) => Ok(Some(u128::from_le_bytes(hash))),
            Err(_) if answer.is_empty() => Ok(None),
            Err(_) => Err(CallError::Malformed("no hash")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tags_keep_their_released_numbers() {
        let tags = (0..=u8::MAX).filter_map(|byte| Some(format!("{byte} {:?}", Tag::of(&[byte])?)));
        assert_eq!(
            Vec::from_iter(tags).join(", "),
            "1 KeepAlive, 2 TimeToLive, 3 Reconfigure, 4 Digests, 5 Hash, 6 Top, 7 Move, 8 Admit, \
             9 Release, 10 Clock"
        );
    }
}
