//! The first exchange on a connection: both sides prove they belong together.
//!
//! The dialling side says who it is and whom it wants; the other side accepts
//! or refuses with a reason, then closes. Members of another cluster, a
//! member id that is not ours and members known to be removed are refused.
//! So are members of another [`Origin`]. Its fingerprint travels in the id field of the
//! frame header, which older builds send as 0 and do not read.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite};

use super::frame::{Frame, FrameError, FrameReader, Kind, OutFrame};
use super::processes::UNNAMED;
use super::roster::{Roster, check_question};
use super::vectored::FrameWriter;
use super::{Class, Connection};
use crate::metrics::Metrics;
use crate::origin::Origin;
use crate::protocol::entry_codec::{CodecError, Reader, put_text};
use crate::protocol::entry_pool::EntryPool;

/// Who a member is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster_id: u64,
    pub(crate) member_id: u64,
}

/// What the dialling side says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) class: Class,
    /// The dialling side calls back: it answers requests on this connection.
    pub(crate) is_reversed: bool,
    pub(crate) from: Identity,
    pub(crate) to: u64,
}

/// Why a connection was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub(crate) struct Refusal {
    pub(crate) reason: Reason,
    pub(crate) text: String,
}

/// The kinds of refusal a program may act on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Reason {
    Protocol = 1,
    Cluster = 2,
    Member = 3,
    Removed = 4,
    Origin = 5,
}

/// A handshake that did not succeed.
#[derive(Debug)]
pub(crate) enum HandshakeError {
    Refused(Refusal),
    Broken(String),
    /// The peer sent a TLS alert, as for a certificate that it does not accept.
    Tls(String),
    /// The answer is that of an HTTP server.
    Http,
    /// No member: it asked for the roster and was answered.
    Asked,
    /// No member: it sent this enrolment request, and waits for the reply.
    Enrols(Bytes),
}

impl Hello {
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(40);
        out.put_slice(&MAGIC);
        out.put_u16_le(VERSION);
        out.put_u8(self.class as u8 | if self.is_reversed { REVERSED } else { 0 });
        out.put_u64_le(self.from.cluster_id);
        out.put_u64_le(self.from.member_id);
        out.put_u64_le(self.to);
        out.freeze()
    }

    pub(super) fn decode(payload: Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(payload);
        if reader.slice(MAGIC.len())? != MAGIC.as_slice() {
            return Err(CodecError::Unknown {
                what: "magic",
                value: 0,
            });
        }
        match reader.short()? {
            VERSION => {}
            other => {
                return Err(CodecError::Unknown {
                    what: "peer protocol",
                    value: other.into(),
                });
            }
        }
        let class = reader.byte()?;
        let is_reversed = class & REVERSED != 0;
        let class = Class::from_byte(class & !REVERSED).ok_or(CodecError::Unknown {
            what: "connection class",
            value: class.into(),
        })?;
        let from = Identity {
            cluster_id: reader.long()?,
            member_id: reader.long()?,
        };
        let hello = Self {
            class,
            is_reversed,
            from,
            to: reader.long()?,
        };
        reader.finish()?;
        Ok(hello)
    }
}

impl Refusal {
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(self.reason as u8);
        put_text(&mut out, &self.text);
        out.freeze()
    }

    pub(super) fn decode(payload: Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(payload);
        let reason = match reader.byte()? {
            2 => Reason::Cluster,
            3 => Reason::Member,
            4 => Reason::Removed,
            5 => Reason::Origin,
            _ => Reason::Protocol,
        };
        Ok(Self {
            reason,
            text: reader.text("refusal")?,
        })
    }
}

/// The dialling side. Returns whether the peer has [`EXTENSIONS`], and its process id.
pub(crate) async fn greet<R, W>(
    reader: &mut FrameReader<R>,
    writer: &mut FrameWriter<W>,
    hello: &Hello,
    origin: &Origin,
) -> Result<(bool, u64), HandshakeError>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let broken = |error: String| HandshakeError::Broken(error);
    let frame = OutFrame::new(Kind::Hello, origin.fingerprint, hello.encode());
    writer
        .write(&[frame])
        .await
        .map_err(|error| broken(error.to_string()))?;
    let Frame { kind, id, payload } = reader.next().await.map_err(|error| match error {
        FrameError::Io(error) if error.kind() == std::io::ErrorKind::InvalidData => {
            HandshakeError::Tls(error.to_string())
        }
        FrameError::Http => HandshakeError::Http,
        error => broken(error.to_string()),
    })?;
    match kind {
        Kind::Welcome => {
            reader.trust();
            let process = match id & INTRODUCTIONS {
                0 => Ok(UNNAMED),
                _ => Reader::new(payload).long(),
            };
            let process = process.map_err(|error| broken(error.to_string()))?;
            Ok((id & EXTENSIONS != 0, process))
        }
        Kind::Refused => match Refusal::decode(payload) {
            Ok(mut refusal) => {
                if refusal.reason == Reason::Origin {
                    let own = origin.describe();
                    refusal.text = format!("this member was made from {own}; {}", refusal.text);
                }
                Err(HandshakeError::Refused(refusal))
            }
            Err(error) => Err(broken(error.to_string())),
        },
        other => Err(broken(format!("unexpected {other:?} in the handshake"))),
    }
}

/// The accepting side. `removed` tells whether a member is known to be gone,
/// `roster` who the members are.
pub(crate) async fn welcome<R, W>(
    reader: &mut FrameReader<R>,
    writer: &mut FrameWriter<W>,
    own: Identity,
    process: Option<u64>,
    origin: &Origin,
    removed: impl Fn(u64) -> bool,
    roster: impl Fn() -> Roster,
) -> Result<Hello, HandshakeError>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let broken = |error: String| HandshakeError::Broken(error);
    let frame = reader
        .next()
        .await
        .map_err(|error| broken(error.to_string()))?;
    let verdict = match frame.kind {
        Kind::Hello => judge(frame, own, origin, removed),
        Kind::Enrol => return Err(HandshakeError::Enrols(frame.payload)),
        Kind::AskRoster => match check_question(frame.payload) {
            Ok(()) => {
                let answer = OutFrame::new(Kind::Roster, origin.fingerprint, roster().encode());
                let written = writer.write(&[answer]).await;
                written.map_err(|error| broken(error.to_string()))?;
                return Err(HandshakeError::Asked);
            }
            Err(error) => Err(Refusal {
                reason: Reason::Protocol,
                text: format!("question for the members: {error}"),
            }),
        },
        other => Err(Refusal {
            reason: Reason::Protocol,
            text: format!("expected a hello, got {other:?}"),
        }),
    };
    let answer = match (&verdict, process.map(u64::to_le_bytes)) {
        (Ok(_), Some(id)) => OutFrame::new(Kind::Welcome, EXTENSIONS | INTRODUCTIONS, id.to_vec()),
        (Ok(_), None) => OutFrame::new(Kind::Welcome, EXTENSIONS, Bytes::new()),
        (Err(refusal), _) => OutFrame::new(Kind::Refused, 0, refusal.encode()),
    };
    writer
        .write(&[answer])
        .await
        .map_err(|error| broken(error.to_string()))?;
    let hello = verdict.map_err(HandshakeError::Refused)?;
    reader.trust();
    Ok(hello)
}

/// Answers the first frame of an accepted connection with a refusal, so that the dialling
/// member can log why the transport did not admit it. The caller sets the deadline.
pub async fn refuse(connection: Connection, text: &str) {
    let metrics = Metrics::shared();
    let mut reader = FrameReader::new(connection.reader, EntryPool::new(Arc::clone(&metrics)));
    if reader.next().await.is_ok() {
        let refusal = Refusal {
            reason: Reason::Protocol,
            text: text.chars().take(REFUSAL_CHARS_MAX).collect(),
        };
        let answer = OutFrame::new(Kind::Refused, 0, refusal.encode());
        // The dialling member may have gone.
        let _ = FrameWriter::new(connection.writer, metrics)
            .write(&[answer])
            .await;
    }
}

fn judge(
    frame: Frame,
    own: Identity,
    origin: &Origin,
    removed: impl Fn(u64) -> bool,
) -> Result<Hello, Refusal> {
    let refuse = |reason, text| Err(Refusal { reason, text });
    let hello = match Hello::decode(frame.payload) {
        Ok(hello) => hello,
        Err(error) => return refuse(Reason::Protocol, format!("hello: {error}")),
    };
    if hello.from.cluster_id != own.cluster_id {
        let text = format!(
            "cluster id mismatch: local {:x}, remote {:x}",
            own.cluster_id, hello.from.cluster_id
        );
        return refuse(Reason::Cluster, text);
    }
    // Before removal: a cluster of another origin must not make the sender stop.
    if origin.conflicts_with(frame.id) {
        let text = format!(
            "members were made from different data: member {:x} from {}, member {:x} from \
             other data (origin {:016x}). {ORIGIN_ADVICE}",
            own.member_id,
            origin.describe(),
            hello.from.member_id,
            frame.id
        );
        return refuse(Reason::Origin, text);
    }
    // Whomever it wants: all that it knew may have been replaced by those who answer now.
    if removed(hello.from.member_id) {
        let text = format!(
            "member {:x} was removed from the cluster",
            hello.from.member_id
        );
        return refuse(Reason::Removed, text);
    }
    if hello.to != own.member_id {
        let text = format!(
            "member id mismatch: local {:x}, wanted {:x}",
            own.member_id, hello.to
        );
        return refuse(Reason::Member, text);
    }
    Ok(hello)
}

/// The payload of a hello (1), a refusal (3), a question for the members (6) or its
/// answer (7), decoded and encoded again, for fuzzing.
pub(crate) fn greeting_again(kind: u8, payload: Bytes) -> Option<Bytes> {
    match kind {
        1 => Some(Hello::decode(payload).ok()?.encode()),
        3 => Some(Refusal::decode(payload).ok()?.encode()),
        6 => check_question(payload.clone()).ok().map(|()| payload),
        7 => Some(Roster::decode(payload).ok()?.encode()),
        _ => None,
    }
}

const ORIGIN_ADVICE: &str = "Stop the member with the wrong data, move its data directory aside \
                             and make it again from the same source as the others; if it has \
                             served in this cluster before, `member remove` and `member add` it \
                             instead";
/// Keeps a refusal within the payload that the dialling side accepts before the handshake.
const REFUSAL_CHARS_MAX: usize = 1000;
/// Bit in the id of a welcome: its sender knows probes, notices and callbacks.
const EXTENSIONS: u64 = 1;
/// Bit in the id of a welcome: its sender knows introductions, and the payload is its process id.
const INTRODUCTIONS: u64 = 2;
/// Bit in the class of a hello.
const REVERSED: u8 = 0x80;
/// First bytes of every hello.
pub(super) const MAGIC: [u8; 8] = *b"QUOINPR\x01";
/// Version of the peer protocol.
pub(super) const VERSION: u16 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    fn hello_frame(payload: Bytes) -> Frame {
        Frame {
            kind: Kind::Hello,
            id: 0,
            payload,
        }
    }

    /// Member 3 dials member 2, which holds it to be removed or not.
    async fn shake(dialling: &Origin, accepting: &Origin, is_removed: bool) -> Option<Refusal> {
        let framed = |stream| {
            let (reader, writer) = tokio::io::split(stream);
            let reader = FrameReader::new(reader, EntryPool::new(Metrics::shared()));
            (reader, FrameWriter::new(writer, Metrics::shared()))
        };
        let (near, far) = tokio::io::duplex(1 << 16);
        let (mut near, mut far) = (framed(near), framed(far));
        let member = |member_id| Identity {
            cluster_id: 1,
            member_id,
        };
        let hello = Hello {
            class: Class::Control,
            is_reversed: false,
            from: member(3),
            to: 2,
        };
        let (own, removed) = (member(2), |_| is_removed);
        let (greeted, welcomed) = tokio::join!(
            greet(&mut near.0, &mut near.1, &hello, dialling),
            welcome(
                &mut far.0,
                &mut far.1,
                own,
                Some(9),
                accepting,
                removed,
                Roster::default
            )
        );
        assert_eq!(greeted.is_ok(), welcomed.is_ok());
        greeted.err().map(|error| match error {
            HandshakeError::Refused(refusal) => refusal,
            other => unreachable!("{other:?}"),
        })
    }

    #[tokio::test]
    async fn only_two_known_origins_that_differ_are_refused() {
        let origin = |fingerprint, source: &str| Origin {
            fingerprint,
            source: source.to_owned(),
        };
        let (monday, tuesday) = (origin(1, "monday.db"), origin(2, "tuesday.db"));
        let (copy, unknown) = (origin(1, "copy.db"), Origin::default());
        for (one, other) in [(&monday, &copy), (&monday, &unknown), (&unknown, &monday)] {
            assert_eq!(shake(one, other, false).await, None);
        }
        for is_removed in [false, true] {
            let Refusal { reason, text } = shake(&monday, &tuesday, is_removed).await.unwrap();
            assert_eq!(reason, Reason::Origin);
            assert!(
                text.starts_with("this member was made from monday.db"),
                "{text}"
            );
            assert!(text.contains("member 2 from tuesday.db"), "{text}");
        }
        let long = origin(3, &"\u{1f600}".repeat(5000));
        assert!(shake(&monday, &long, false).await.is_some());
    }

    #[test]
    fn a_hello_of_a_later_protocol_is_refused_by_number() {
        let own = Identity {
            cluster_id: 1,
            member_id: 2,
        };
        let hello = Hello {
            class: Class::Control,
            is_reversed: false,
            from: Identity {
                cluster_id: 1,
                member_id: 3,
            },
            to: 2,
        };
        let judge = |payload| judge(hello_frame(payload), own, &Origin::default(), |_| false);
        assert!(judge(hello.encode()).is_ok());
        let mut later = hello.encode().to_vec();
        later[MAGIC.len()..MAGIC.len() + 2].copy_from_slice(&99_u16.to_le_bytes());
        let refusal = judge(later.into()).unwrap_err();
        assert_eq!(refusal.reason, Reason::Protocol);
        assert_eq!(
            refusal.text,
            "hello: peer protocol has the unknown value 99"
        );
    }
}
