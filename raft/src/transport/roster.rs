//! The members of a cluster, told to whoever asks on the peer port before it
//! belongs to it: how a new member learns the cluster's id and its own.
//!
//! One question and one answer on a connection of their own, in place of a
//! handshake; see docs/formats/peer_wire.md. The answer is what the asked member
//! has applied, so one that is behind may not know a new member yet: ask another.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::time::{Instant, timeout_at};

use super::Transport;
use super::dial::speaks_http;
use super::frame::{Frame, FrameError, FrameReader, Kind, OutFrame};
use super::handshake::{Identity, MAGIC, Refusal, VERSION};
use super::vectored::FrameWriter;
use crate::member::{Member, is_quorum};
use crate::metrics::Metrics;
use crate::protocol::entry_codec::{CodecError, Reader, put_member, take_member};
use crate::protocol::entry_pool::EntryPool;

/// The members of a cluster as one of them knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster {
    /// The cluster.
    pub cluster_id: u64,
    /// The member that answered.
    pub member_id: u64,
    /// All members, ascending by id, those that have run under the names they
    /// published, the others without one; empty while the member that answered has
    /// not heard of the others itself, and once it has stopped.
    pub members: Vec<Member>,
    /// Members that were removed, ascending by id.
    pub removed: Vec<u64>,
    /// Fingerprint of the answering member's [`crate::Origin`]; 0 if unknown. It travels in
    /// the frame header, so only [`ask_roster`] fills it in.
    pub origin: u64,
}

/// Why a peer did not tell its members.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub struct RosterError {
    text: String,
    io: Option<Arc<io::Error>>,
}

impl RosterError {
    /// The transport's error, if that was the cause.
    pub fn io(&self) -> Option<&io::Error> {
        self.io.as_deref()
    }

    fn new(text: String) -> Self {
        Self { text, io: None }
    }

    fn of_io(error: io::Error) -> Self {
        Self {
            text: error.to_string(),
            io: Some(error.into()),
        }
    }
}

/// Asks the member that listens at a peer URL.
///
/// # Errors
/// Nobody answers there within `limit`, or not with a roster.
pub async fn ask_roster(
    transport: &dyn Transport,
    url: &str,
    limit: Duration,
) -> Result<Roster, RosterError> {
    let question = OutFrame::new(Kind::AskRoster, 0, encode_question());
    let frame = ask_once(transport, url, question, Kind::Roster, limit).await?;
    Ok(Roster {
        origin: frame.id,
        ..Roster::decode(frame.payload).map_err(|error| RosterError::new(error.to_string()))?
    })
}

/// Sends `question` on a new connection, and returns the answer if it is of the `expected` kind.
pub(super) async fn ask_once(
    transport: &dyn Transport,
    url: &str,
    question: OutFrame,
    expected: Kind,
    limit: Duration,
) -> Result<Frame, RosterError> {
    let deadline = Instant::now() + limit;
    let late = || RosterError::new(format!("no answer within {limit:?}"));
    let failed = |error: &dyn std::fmt::Display| RosterError::new(error.to_string());
    let connection = timeout_at(deadline, transport.connect(url)).await;
    let connection = connection.map_err(|_| late())?;
    let connection = connection.map_err(RosterError::of_io)?;
    let metrics = Metrics::shared();
    let pool = EntryPool::new(Arc::clone(&metrics));
    let mut reader = FrameReader::new(connection.reader, pool);
    let mut writer = FrameWriter::new(connection.writer, metrics);
    reader.expect_up_to(ROSTER_BYTES_MAX);
    let answer = async {
        writer.write(&[question]).await?;
        reader.next().await
    };
    let frame = match timeout_at(deadline, answer).await {
        Ok(frame) => frame,
        Err(_) if speaks_http(&mut reader, &mut writer, limit).await => Err(FrameError::Http),
        Err(_) => return Err(late()),
    };
    let frame = frame.map_err(|error| match error {
        FrameError::Io(error) => RosterError::of_io(error),
        error => failed(&error),
    })?;
    match frame.kind {
        kind if kind == expected => Ok(frame),
        Kind::Refused => match Refusal::decode(frame.payload) {
            Ok(refusal) => Err(RosterError::new(format!("refused: {refusal}"))),
            Err(error) => Err(failed(&error)),
        },
        other => Err(RosterError::new(format!("answered {other:?}"))),
    }
}

fn encode_question() -> Bytes {
    let mut out = BytesMut::with_capacity(10);
    out.put_slice(&MAGIC);
    out.put_u16_le(VERSION);
    out.freeze()
}

/// # Errors
/// The question is none of this protocol.
pub(super) fn check_question(payload: Bytes) -> Result<(), CodecError> {
    let mut reader = Reader::new(payload);
    let unknown = |what, value| Err(CodecError::Unknown { what, value });
    if reader.slice(MAGIC.len())? != MAGIC.as_slice() {
        return unknown("magic", 0);
    }
    match reader.short()? {
        VERSION => reader.finish(),
        other => unknown("peer protocol", other.into()),
    }
}

impl Roster {
    /// What the member `own` has to tell.
    pub(crate) fn new(own: Identity, mut members: Vec<Member>, mut removed: Vec<u64>) -> Self {
        members.sort_unstable_by_key(|member| member.id);
        removed.sort_unstable();
        Self {
            cluster_id: own.cluster_id,
            member_id: own.member_id,
            members,
            removed,
            origin: 0,
        }
    }

    /// Whether the member that answered lists only itself.
    pub fn is_alone(&self) -> bool {
        matches!(&self.members[..], [only] if only.id == self.member_id)
    }

    /// Whether `ids` may be a quorum of the members. One that was added but has never started is
    /// listed like a voter, and has no vote yet.
    pub fn may_have_quorum(&self, ids: &BTreeSet<u64>) -> bool {
        let started = Vec::from_iter(
            self.members
                .iter()
                .filter(|it| !it.name.is_empty())
                .cloned(),
        );
        is_quorum(&self.members, ids) || is_quorum(&started, ids)
    }

    /// Whether a member is gone for good. That it is not listed does not say so: who
    /// answered may be behind.
    pub(crate) fn has_removed(&self, member: Identity) -> bool {
        self.cluster_id == member.cluster_id && self.removed.contains(&member.member_id)
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(256);
        out.put_u64_le(self.cluster_id);
        out.put_u64_le(self.member_id);
        out.put_u16_le(count(self.members.len()));
        for member in self.members.iter().take(usize::from(u16::MAX)) {
            let (name, peer_urls) = (&member.name, &member.peer_urls);
            put_member(&mut out, member.id, member.is_learner, name, peer_urls);
        }
        let removed = self.removed.iter().rev().take(REMOVED_COUNT_MAX);
        out.put_u16_le(count(removed.len()));
        removed.rev().for_each(|id| out.put_u64_le(*id));
        out.freeze()
    }

    pub(super) fn decode(payload: Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(payload);
        let mut roster = Self {
            cluster_id: reader.long()?,
            member_id: reader.long()?,
            ..Self::default()
        };
        for _ in 0..reader.short()? {
            roster.members.push(take_member(&mut reader)?);
        }
        for _ in 0..reader.short()? {
            roster.removed.push(reader.long()?);
        }
        reader.finish()?;
        Ok(roster)
    }
}

fn count(length: usize) -> u16 {
    u16::try_from(length).unwrap_or(u16::MAX)
}

/// Largest answer believed: hundreds of members with long names.
const ROSTER_BYTES_MAX: usize = 1 << 20;
/// Removed members told at most.
const REMOVED_COUNT_MAX: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn roster() -> Roster {
        let member = |id: u64| Member {
            id,
            name: format!("m{id}"),
            peer_urls: vec![format!("http://host{id}:1"), "http://other:2".into()],
            is_learner: id == 2,
        };
        let own = Identity {
            cluster_id: 7,
            member_id: 1,
        };
        Roster::new(own, vec![member(2), member(1)], vec![9, 4])
    }

    #[test]
    fn a_roster_reads_back_as_written_and_sorted() {
        let roster = roster();
        assert_eq!(roster.members.first().map(|member| member.id), Some(1));
        assert_eq!(roster.removed, [4, 9]);
        assert_eq!(Roster::decode(roster.encode()), Ok(roster));
    }

    #[test]
    fn only_a_removal_from_its_own_cluster_is_the_end_of_a_member() {
        let is_removed = |cluster_id, member_id| {
            roster().has_removed(Identity {
                cluster_id,
                member_id,
            })
        };
        assert!(is_removed(7, 9));
        // Listed; not heard of yet; of another cluster.
        assert!(!is_removed(7, 2) && !is_removed(7, 3) && !is_removed(8, 9));
    }

    #[test]
    fn every_cut_of_a_roster_is_refused() {
        let bytes = roster().encode();
        for length in 0..bytes.len() {
            assert!(Roster::decode(bytes.slice(..length)).is_err(), "{length}");
        }
    }

    #[test]
    fn only_questions_of_this_protocol_are_answered() {
        let question = encode_question();
        assert_eq!(check_question(question.clone()), Ok(()));
        let mut newer = question.to_vec();
        newer[8] = 9;
        assert!(check_question(newer.into()).is_err());
        assert!(check_question(question.slice(1..)).is_err());
    }
}
