//! WebSocket frames without message buffers. Source: RFC 6455, section 5.
//!
//! tungstenite's socket gathers each message whole, copies each reply, queues pongs without a
//! limit, and keeps its largest buffers until it closes; no budget sees any of that. So only its
//! frame headers are used. A payload passes in pieces to the JSON splitter, which is charged and
//! timed as for a POST, and a reply is written from the bytes that carry its charge.

use std::io::{self, Cursor};

use bytes::{Buf as _, Bytes, buf::Chain};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio_tungstenite::tungstenite::protocol::frame::{
    FrameHeader,
    coding::{CloseCode, Control, Data, OpCode},
};

/// Read buffer of one WebSocket; most of them are idle watches.
const READ_BUFFER_BYTES: usize = 4096;
const CONTROL_PAYLOAD_BYTES_MAX: u64 = 125;

/// What a client has sent.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Received {
    /// A piece of a text or binary message.
    Piece(Bytes),
    Ping(Bytes),
    Pong,
}

/// Reads a client's frames.
pub(super) struct Reader<R> {
    source: BufReader<R>,
    message_bytes_max: u64,
    /// The length of the message so far, while a continuation frame is due.
    fragments_bytes: Option<u64>,
    /// The unread bytes of the current payload.
    left_bytes: u64,
    /// Rotated, so that it begins with the byte for the next unread byte.
    mask: [u8; 4],
}

/// Writes the server's frames.
pub(super) struct Writer<W> {
    sink: W,
    /// The rest of the last frame's header and payload.
    unsent: Chain<Bytes, Bytes>,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub(super) fn new(source: R, message_bytes_max: usize) -> Self {
        Self::in_pieces(source, READ_BUFFER_BYTES, message_bytes_max)
    }

    /// Reads at most `piece_bytes` at a time.
    pub(super) fn in_pieces(source: R, piece_bytes: usize, message_bytes_max: usize) -> Self {
        Self {
            source: BufReader::with_capacity(piece_bytes.min(READ_BUFFER_BYTES), source),
            message_bytes_max: message_bytes_max as u64,
            fragments_bytes: None,
            left_bytes: 0,
            mask: [0; 4],
        }
    }

    /// # Errors
    /// The code to close with: the client has closed or left, broke the protocol, or began a
    /// message that is too long.
    ///
    /// # Cancel safety
    /// A dropped call loses the position in the stream.
    pub(super) async fn next(&mut self) -> Result<Received, CloseCode> {
        if self.left_bytes > 0 {
            return self.piece().await.map(Received::Piece);
        }
        let (header, length) = self.header().await?;
        if header.rsv1 || header.rsv2 || header.rsv3 {
            return Err(CloseCode::Protocol);
        }
        (self.mask, self.left_bytes) = (header.mask.ok_or(CloseCode::Protocol)?, length);
        let earlier_bytes = match (header.opcode, self.fragments_bytes) {
            (OpCode::Data(Data::Text | Data::Binary), None) => 0,
            (OpCode::Data(Data::Continue), Some(bytes)) => bytes,
            (OpCode::Control(kind), _) if header.is_final => return self.control(kind).await,
            _ => return Err(CloseCode::Protocol),
        };
        let message_bytes = earlier_bytes.saturating_add(length);
        if message_bytes > self.message_bytes_max {
            return Err(CloseCode::Size);
        }
        self.fragments_bytes = (!header.is_final).then_some(message_bytes);
        self.piece().await.map(Received::Piece)
    }

    /// Discards what the client sends, until it closes the connection.
    pub(super) async fn drain(mut self) -> io::Result<u64> {
        tokio::io::copy_buf(&mut self.source, &mut tokio::io::sink()).await
    }

    async fn header(&mut self) -> Result<(FrameHeader, u64), CloseCode> {
        // At most 14 bytes.
        let mut bytes = Vec::new();
        loop {
            bytes.push(self.source.read_u8().await.map_err(|_| CloseCode::Normal)?);
            let parsed = FrameHeader::parse(&mut Cursor::new(&bytes));
            if let Some(header) = parsed.map_err(|_| CloseCode::Protocol)? {
                return Ok(header);
            }
        }
    }

    async fn control(&mut self, kind: Control) -> Result<Received, CloseCode> {
        if self.left_bytes > CONTROL_PAYLOAD_BYTES_MAX {
            return Err(CloseCode::Protocol);
        }
        let mut payload = Vec::new();
        while self.left_bytes > 0 {
            payload.extend_from_slice(&self.piece().await?);
        }
        match kind {
            Control::Ping => Ok(Received::Ping(payload.into())),
            Control::Pong => Ok(Received::Pong),
            Control::Close => Err(CloseCode::Normal),
            Control::Reserved(_) => Err(CloseCode::Protocol),
        }
    }

    /// The next bytes of the current payload, unmasked.
    async fn piece(&mut self) -> Result<Bytes, CloseCode> {
        if self.left_bytes == 0 {
            return Ok(Bytes::new());
        }
        let Ok(buffered @ [_, ..]) = self.source.fill_buf().await else {
            return Err(CloseCode::Normal);
        };
        let masked = buffered.iter().zip(self.mask.iter().cycle());
        let masked = masked.take(usize::try_from(self.left_bytes).unwrap_or(usize::MAX));
        let piece: Vec<u8> = masked.map(|(byte, mask)| byte ^ mask).collect();
        self.source.consume(piece.len());
        self.mask.rotate_left(piece.len() % 4);
        self.left_bytes -= piece.len() as u64;
        Ok(piece.into())
    }
}

impl<W: AsyncWrite + Unpin> Writer<W> {
    pub(super) fn new(sink: W) -> Self {
        let unsent = Bytes::new().chain(Bytes::new());
        Self { sink, unsent }
    }

    /// Sends one frame, and drops `payload` once the socket has taken it.
    ///
    /// # Cancel safety
    /// The next call completes a frame that was begun.
    pub(super) async fn send(&mut self, opcode: OpCode, payload: Bytes) -> io::Result<()> {
        self.sink.write_all_buf(&mut self.unsent).await?;
        let mut head = Vec::new();
        let header = FrameHeader {
            opcode,
            ..FrameHeader::default()
        };
        let formatted = header.format(payload.len() as u64, &mut head);
        formatted.map_err(io::Error::other)?;
        self.unsent = Bytes::from(head).chain(payload);
        self.sink.write_all_buf(&mut self.unsent).await?;
        self.unsent = Bytes::new().chain(Bytes::new());
        self.sink.flush().await
    }

    /// Sends the closing frame, and ends this direction of the connection.
    pub(super) async fn close(mut self, code: CloseCode) -> io::Result<()> {
        let payload = Bytes::copy_from_slice(&u16::from(code).to_be_bytes());
        self.send(OpCode::Control(Control::Close), payload).await?;
        self.sink.shutdown().await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// A client's frame with this first byte.
    fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
        let mask = [1, 2, 3, 4];
        let masked = payload.iter().zip(mask.iter().cycle()).map(|(a, b)| a ^ b);
        let length = u16::try_from(payload.len()).unwrap().to_be_bytes();
        let head = [first, 0xfe].into_iter().chain(length).chain(mask);
        head.chain(masked).collect()
    }

    /// The data with pings in brackets, and the code that ends `sent`, read in small pieces.
    async fn read(sent: &[u8], piece_bytes: usize) -> (String, CloseCode) {
        let mut reader = Reader::in_pieces(sent, piece_bytes, 200);
        let mut text = String::new();
        loop {
            match reader.next().await {
                Ok(Received::Piece(piece)) => text += &piece.escape_ascii().to_string(),
                Ok(Received::Ping(payload)) => text += &format!("[{}]", payload.escape_ascii()),
                Ok(Received::Pong) => {}
                Err(code) => return (text, code),
            }
        }
    }

    #[tokio::test]
    async fn fragments_and_control_frames_are_read_wherever_the_stream_is_cut() {
        let sent = [
            frame(0x01, b"first"),
            frame(0x89, b"ping"),
            frame(0x00, b""),
            frame(0x8a, b"pong"),
            frame(0x80, b" and last;"),
            frame(0x82, b"next"),
            frame(0x88, b""),
            frame(0x81, b"ignored"),
        ];
        for piece_bytes in 1..20 {
            let expected = ("first[ping] and last;next".to_owned(), CloseCode::Normal);
            assert_eq!(read(&sent.concat(), piece_bytes).await, expected);
        }
    }

    #[tokio::test]
    async fn a_client_that_breaks_a_rule_gets_its_close_code() {
        use CloseCode::{Protocol, Size};
        let endless = [&[0x80, 0xff][..], &[0xff; 12]].concat();
        for (sent, code) in [
            (vec![frame(0x81, &[0; 201])], Size),
            (vec![frame(0x01, &[0; 150]), frame(0x80, &[0; 51])], Size),
            (vec![frame(0x01, b"a"), endless], Size),
            (vec![vec![0x81, 0x01, b'a']], Protocol),
            (vec![frame(0xc1, b"a")], Protocol),
            (vec![frame(0x83, b"a")], Protocol),
            (vec![frame(0x80, b"a")], Protocol),
            (vec![frame(0x01, b"a"), frame(0x81, b"a")], Protocol),
            (vec![frame(0x09, b"a")], Protocol),
            (vec![frame(0x89, &[0; 126])], Protocol),
        ] {
            assert_eq!(read(&sent.concat(), 64).await.1, code, "{sent:?}");
        }
    }

    #[tokio::test]
    async fn a_frame_that_was_begun_is_completed_before_the_closing_frame() {
        let (near, mut far) = tokio::io::duplex(4);
        let (mut writer, mut received) = (Writer::new(near), Vec::new());
        let begun = writer.send(OpCode::Data(Data::Text), "reply".into());
        assert!(begun.now_or_never().is_none());
        let closed = writer.close(CloseCode::Normal);
        tokio::try_join!(closed, far.read_to_end(&mut received)).unwrap();
        assert_eq!(received, b"\x81\x05reply\x88\x02\x03\xe8");
    }
}
