//! The answer to a probe: what a member says of itself (docs/formats/peer_wire.md).

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use super::entry_codec::{CodecError, Reader};

/// The priority of a member that was given none, or whose release has none.
pub const DEFAULT_PRIORITY: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) priority: u8,
    /// It was elected, and has neither handed over nor seen a later term.
    pub(crate) is_leading: bool,
    /// It stands for election, reaches a quorum, and applies what is committed.
    pub(crate) is_ready: bool,
    /// Without its leader, it reaches a quorum whose disks work.
    pub(crate) has_other_quorum: bool,
    /// One of its links loses large packets.
    pub(crate) loses_large: bool,
    /// The latest sync time of its log.
    pub(crate) sync: Duration,
    /// It hears its leader, but cannot send it requests.
    pub(crate) misses_leader: bool,
    /// The longest that its apply or its server has stood still lately.
    pub(crate) delay_max: Duration,
    /// How long a commit takes or has been waiting, as it sees that. Zero from an older release.
    pub(crate) commit_wait: Duration,
}

impl Report {
    /// What is assumed of a member that answers pings only.
    pub(crate) const OF_OLDER_RELEASE: Self = Self {
        priority: DEFAULT_PRIORITY,
        is_leading: true,
        is_ready: true,
        has_other_quorum: false,
        loses_large: false,
        sync: Duration::ZERO,
        misses_leader: false,
        delay_max: Duration::ZERO,
        commit_wait: Duration::ZERO,
    };

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(18);
        out.put_slice(&[self.priority, self.is_leading.into(), self.is_ready.into()]);
        out.put_slice(&[self.has_other_quorum.into(), self.loses_large.into()]);
        out.put_u32_le(u32::try_from(self.sync.as_micros()).unwrap_or(u32::MAX));
        out.put_u8(self.misses_leader.into());
        out.put_u32_le(u32::try_from(self.delay_max.as_millis()).unwrap_or(u32::MAX));
        out.put_u32_le(u32::try_from(self.commit_wait.as_millis()).unwrap_or(u32::MAX));
        out.freeze()
    }

    /// Ignores further bytes, which are padding or fields of a later release.
    pub(crate) fn decode(payload: Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(payload);
        Ok(Self {
            priority: reader.byte()?,
            is_leading: reader.flag("leading")?,
            is_ready: reader.flag("ready")?,
            has_other_quorum: reader.flag("other quorum")?,
            loses_large: reader.flag("loss")?,
            sync: Duration::from_micros(reader.word()?.into()),
            // Releases before 0.12.0 end here.
            misses_leader: reader.byte().is_ok_and(|it| it != 0),
            delay_max: Duration::from_millis(reader.word().unwrap_or(0).into()),
            // Releases before 0.12.24 end here.
            commit_wait: Duration::from_millis(reader.word().unwrap_or(0).into()),
        })
    }
}
