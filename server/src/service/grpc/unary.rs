//! One message in, one message out: the calls that make up the load.
//!
//! Generated services treat a unary call as a stream of one message, which
//! costs buffers and copies of both. Here a message that arrives whole is
//! decoded where it lies, so that keys and values are slices of what was read
//! from the socket, and the reply is encoded once, at its exact size.
//! Refusals have grpc-go's codes and texts. Source: gRPC over HTTP/2.

use std::{
    error::Error,
    pin::{Pin, pin},
    sync::LazyLock,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::future::poll_fn;
use http::{HeaderMap, HeaderName, HeaderValue, Response, header};
use http_body::{Body, Frame};
use prost::Message;
use tonic::Status;

use super::{
    meter::{Admission, FREE_MESSAGE_BYTES, Meter, PROGRESS_BYTES},
    reply::ReplyBody,
    request_body,
};
use crate::service::status;

/// Compression flag and length in front of a message.
pub(crate) const PREFIX_BYTES: usize = 5;

/// Headers of a reply that succeeds.
static HEADERS: LazyLock<HeaderMap> = LazyLock::new(|| {
    let name = header::CONTENT_TYPE;
    HeaderMap::from_iter([(name, HeaderValue::from_static("application/grpc"))])
});

/// Trailers of a reply that succeeds.
static TRAILERS: LazyLock<HeaderMap> = LazyLock::new(|| {
    let name = HeaderName::from_static("grpc-status");
    HeaderMap::from_iter([(name, HeaderValue::from_static("0"))])
});

/// Decodes a message behind its prefix.
///
/// # Errors
/// It is malformed.
pub(crate) fn decode<M: Message + Default>(mut framed: Bytes) -> Result<M, Status> {
    framed.advance(PREFIX_BYTES);
    M::decode(framed).map_err(|_error| status::message_malformed())
}

/// The one message of a request behind its prefix, of at most `bytes_max` bytes, and its charge.
/// Nothing beyond the first frame is read until `meter` has admitted the message's length.
///
/// # Errors
/// There is no message, it is too large or compressed, there is no room for it, or the
/// client stalled or went away.
pub(crate) async fn receive<B>(
    body: B,
    bytes_max: usize,
    meter: impl FnOnce() -> Meter,
) -> Result<(Bytes, Option<Admission>), Status>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>>,
{
    let (mut body, mut framed) = (pin!(body), Framed::default());
    while framed.prefix().is_none() && framed.read(body.as_mut()).await? {}
    framed.check(bytes_max)?;
    let length = framed.prefix().map_or(0, |(_, length)| length);
    let mut charge = None;
    if length > FREE_MESSAGE_BYTES {
        let (meter, mut body, framed) = (meter(), body.as_mut(), &mut framed);
        // Boxed, to keep the future of a small call small.
        charge = Box::pin(async move {
            let charge = meter.request(length).await?;
            while !framed.has_ended {
                let goal = framed.bytes().len() + PROGRESS_BYTES;
                let read = async {
                    while framed.bytes().len() < goal && framed.read(body.as_mut()).await? {}
                    Ok::<_, Status>(())
                };
                meter
                    .unless_stalled(&meter.budgets.requests, read)
                    .await??;
            }
            Ok::<_, Status>(Some(charge))
        })
        .await?;
    }
    while framed.read(body.as_mut()).await? {}
    Ok((framed.message()?, charge))
}

/// A message behind its prefix.
pub(crate) fn framed(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut framed = prefix(length);
    message
        .encode(&mut framed)
        .expect("encoding fails only without room, and there is exactly enough");
    framed.freeze()
}

/// What stands behind the messages of a reply that succeeds.
pub(super) fn trailers() -> HeaderMap {
    TRAILERS.clone()
}

/// What stands in front of a message of `length` bytes, with room for that.
fn prefix(length: usize) -> BytesMut {
    let mut prefix = BytesMut::with_capacity(PREFIX_BYTES + length);
    prefix.put_u8(0);
    // etcd has no larger replies either: the prefix has four bytes.
    prefix.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    prefix
}

/// The headers of a reply that succeeds, and its body.
pub(crate) fn succeeded(body: ReplyBody) -> Response<ReplyBody> {
    let mut response = Response::new(body);
    response.headers_mut().clone_from(&HEADERS);
    response
}

/// A refusal: headers alone.
pub(crate) fn refusal(status: Status) -> Response<ReplyBody> {
    status.into_http::<()>().map(|()| ReplyBody::empty())
}

/// What has arrived of a message, its prefix in front.
#[derive(Default)]
struct Framed {
    /// All of it, while it came in one piece.
    whole: Bytes,
    /// All of it, once it did not.
    joined: BytesMut,
    has_ended: bool,
}

impl Framed {
    /// Takes the next frame of `body`; false at its end.
    async fn read<B>(&mut self, mut body: Pin<&mut B>) -> Result<bool, Status>
    where
        B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>>,
    {
        if self.has_ended {
            return Ok(false);
        }
        let frame = poll_fn(|context| body.as_mut().poll_frame(context)).await;
        let frame = frame.transpose().map_err(request_body::status_of)?;
        self.has_ended = frame.is_none();
        if let Some(Ok(chunk)) = frame.map(Frame::into_data) {
            self.push(chunk);
        }
        Ok(!self.has_ended)
    }

    /// Takes the next piece. What comes behind a message is ignored, and not kept.
    fn push(&mut self, chunk: Bytes) {
        if self.is_whole() {
            return;
        }
        if self.bytes().is_empty() {
            self.whole = chunk;
            return;
        }
        if !self.whole.is_empty() {
            // Its length has been admitted by now, if it is known.
            let length = self.prefix().map_or(0, |(_, length)| length);
            self.joined.reserve(PREFIX_BYTES + length);
            self.joined
                .extend_from_slice(&std::mem::take(&mut self.whole));
        }
        self.joined.extend_from_slice(&chunk);
    }

    fn bytes(&self) -> &[u8] {
        if self.joined.is_empty() {
            &self.whole
        } else {
            &self.joined
        }
    }

    /// Flag and length, once they are here.
    fn prefix(&self) -> Option<(u8, usize)> {
        let prefix = self.bytes().first_chunk::<PREFIX_BYTES>()?;
        let [flag, length @ ..] = *prefix;
        Some((flag, usize::try_from(u32::from_be_bytes(length)).ok()?))
    }

    fn is_whole(&self) -> bool {
        let length = self.prefix().map(|(_, length)| PREFIX_BYTES + length);
        length.is_some_and(|length| self.bytes().len() >= length)
    }

    fn check(&self, bytes_max: usize) -> Result<(), Status> {
        let Some((flag, length)) = self.prefix() else {
            return Ok(());
        };
        if flag != 0 {
            return Err(status::message_encoding(flag, None));
        }
        if length > bytes_max {
            return Err(status::message_too_large(length, bytes_max));
        }
        Ok(())
    }

    /// Prefix and message; what comes behind it is ignored, as etcd 3.7 does.
    fn message(self) -> Result<Bytes, Status> {
        let (_, length) = self.prefix().ok_or_else(status::message_missing)?;
        let mut bytes = if self.joined.is_empty() {
            self.whole
        } else {
            self.joined.freeze()
        };
        if bytes.len() < PREFIX_BYTES + length {
            return Err(status::message_cut_off());
        }
        bytes.truncate(PREFIX_BYTES + length);
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::stream;
    use http_body_util::{BodyExt, StreamBody};
    use quoin_proto::etcdserverpb::RangeRequest;
    use tonic::Code;

    use super::*;

    /// Receives a request whose frames have these bytes.
    async fn received(chunks: &[&[u8]]) -> Result<RangeRequest, Status> {
        let frames: Vec<_> = chunks
            .iter()
            .map(|chunk| Ok::<_, Infallible>(Frame::data(Bytes::copy_from_slice(chunk))))
            .collect();
        let body = StreamBody::new(stream::iter(frames));
        decode(receive(body, 100, Meter::for_tests).await?.0)
    }

    /// Code and text of a refusal.
    async fn refused(chunks: &[&[u8]]) -> (Code, String) {
        let status = received(chunks).await.unwrap_err();
        (status.code(), status.message().to_owned())
    }

    #[tokio::test]
    async fn a_message_is_read_in_whatever_pieces_it_comes() {
        let framed = b"\0\0\0\0\x03\x0a\x01a";
        for cut in 0..framed.len() {
            let (head, tail) = framed.split_at(cut);
            let request = received(&[head, tail]).await.unwrap();
            assert_eq!(request.key, "a");
        }
        let mut arrived = Framed::default();
        for _ in 0..9 {
            arrived.push(Bytes::from_static(framed));
        }
        assert_eq!(arrived.bytes(), framed, "what follows is not kept");
        let repeated = [&framed[..], &framed[..]];
        assert_eq!(received(&repeated).await.unwrap().key, "a");
    }

    /// Source: etcd 3.7.3, asked with the same bytes.
    #[tokio::test]
    async fn what_is_no_message_is_refused_as_etcd_does() {
        let unknown = |text: &str| (Code::Unknown, text.to_owned());
        assert_eq!(refused(&[]).await, unknown("EOF"));
        assert_eq!(refused(&[b"\0\0\0"]).await, unknown("EOF"));
        let cut_off = refused(&[b"\0\0\0\0\x05\x0a"]).await;
        assert_eq!(cut_off, unknown("unexpected EOF"));
        let garbage = refused(&[b"\0\0\0\0\x03\xff\xff\xff"]).await;
        assert_eq!(garbage.0, Code::Internal);
        let flag = refused(&[b"\x07\0\0\0\0"]).await;
        assert_eq!(flag.1, "grpc: received unexpected payload format 7");
        let bare = refused(&[b"\x01\0\0\0\0"]).await;
        assert_eq!(bare.0, Code::Internal);
        let large = refused(&[b"\0\0\0\0\x65"]).await;
        let text = "grpc: received message larger than max (101 vs. 100)";
        assert_eq!(large, (Code::ResourceExhausted, text.to_owned()));
    }

    #[tokio::test]
    async fn a_reply_is_headers_one_message_and_trailers() {
        let request = RangeRequest {
            key: "a".into(),
            ..RangeRequest::default()
        };
        let reply = succeeded(ReplyBody::whole(framed(&request)));
        assert_eq!(reply.headers()["content-type"], "application/grpc");
        let body = reply.into_body().collect().await.unwrap();
        assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
        assert_eq!(body.to_bytes(), &b"\0\0\0\0\x03\x0a\x01a"[..]);
    }
}
