//! gzip for gRPC messages, as a layer between the router and every handler.
//!
//! The request body of a call with `grpc-encoding: gzip` is decompressed message by message, so
//! handlers only see plain messages. Its replies are compressed, whatever `grpc-accept-encoding`
//! says; other calls do not pass through this module. Source: observed etcd 3.7.3.
//!
//! All (de)compression is offloaded: two kilobytes on the wire can expand to the message limit.
//! For the same reason, a request is charged for its decompressed message. A reply
//! is compressed whole, under a charge of the `transcoding` budget; without room it goes
//! uncompressed, which gRPC allows for each message.

use std::{
    error::Error,
    io::{self, Read as _, Write as _},
    pin::Pin,
};

use bytes::{Buf as _, Bytes, BytesMut};
use flate2::{Compression, bufread::MultiGzDecoder, write::GzEncoder};
use futures_util::stream;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body::{Body as HttpBody, Frame};
use http_body_util::{BodyExt as _, StreamBody};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, body::Body};

use super::{reply::ReplyBody, request_body::Messages, unary::PREFIX_BYTES};
use crate::service::{
    Meter,
    offload::beside::{self, Lane},
    status,
};

/// The header that names the compression of a call's messages.
const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// Removes `grpc-encoding` from request headers, and returns whether it was `gzip`.
///
/// # Errors
/// It names another compression.
pub(crate) fn take_gzip(headers: &mut HeaderMap) -> Result<bool, Status> {
    let encoding = headers.remove(ENCODING);
    match encoding.as_ref().map(HeaderValue::as_bytes) {
        None | Some(b"" | b"identity") => Ok(false),
        Some(b"gzip") => Ok(true),
        Some(_) => Err(status::message_encoding(1, encoding.as_ref())),
    }
}

/// Decompresses the messages of `request`. `bytes_max` applies before and after decompression.
pub(crate) fn decompress<B>(request: Request<B>, bytes_max: usize, meter: &Meter) -> Request<Body>
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    request.map(|body| {
        let messages = Messages::new(body, bytes_max, meter.buffered());
        let frames = stream::try_unfold(messages, move |mut messages| async move {
            let Some(message) = messages.next().await? else {
                return Ok::<_, Status>(None);
            };
            let plain = offload(move || inflate(message, bytes_max)).await?;
            messages.buffered.cover(plain.len())?;
            Ok(Some((Frame::data(plain), messages)))
        });
        Body::new(StreamBody::new(stream::StreamExt::fuse(frames)))
    })
}

/// Compresses the messages of `response`.
pub(crate) fn compress(mut response: Response<ReplyBody>, meter: Meter) -> Response<ReplyBody> {
    // A refusal consists of headers alone.
    if response.body().is_end_stream() {
        return response;
    }
    let gzip = HeaderValue::from_static("gzip");
    response.headers_mut().insert(ENCODING, gzip);
    response.map(|body| ReplyBody::Streamed(deflated(Box::pin(body), meter)))
}

type Source = Pin<Box<dyn HttpBody<Data = Bytes, Error = Status> + Send>>;

/// A body with the compressed messages of `source`, and its trailers.
fn deflated(source: Source, meter: Meter) -> Body {
    // `plain_bytes` are left of a message that goes uncompressed.
    let frames = stream::try_unfold(
        (source, BytesMut::new(), meter, 0),
        move |(mut source, mut buffer, meter, mut plain_bytes)| async move {
            let mut charge = None;
            let frame = loop {
                if let (0, None, Some(&[_, length @ ..])) =
                    (plain_bytes, &charge, buffer.first_chunk::<PREFIX_BYTES>())
                {
                    let length = u32::from_be_bytes(length) as usize;
                    charge = meter.transcoding(length).await.ok();
                    match charge {
                        Some(_) => {
                            buffer.reserve((PREFIX_BYTES + length).saturating_sub(buffer.len()))
                        }
                        None => plain_bytes = PREFIX_BYTES + length,
                    }
                }
                if plain_bytes > 0 && !buffer.is_empty() {
                    let piece = buffer.split_to(buffer.len().min(plain_bytes));
                    plain_bytes -= piece.len();
                    break Frame::data(piece.freeze());
                }
                if let Some(message) = split_message(&mut buffer) {
                    let mut packed = offload(move || deflate(message)).await?;
                    if let Some(mut charge) = charge {
                        charge.shrink_to(Meter::reply_bytes(packed.len()));
                        packed = charge.attach(packed);
                    }
                    break Frame::data(packed);
                }
                tokio::task::coop::consume_budget().await;
                match source.frame().await.transpose()?.map(Frame::into_data) {
                    Some(Ok(chunk)) => buffer.extend_from_slice(&chunk),
                    Some(Err(trailers)) => break trailers,
                    None if buffer.len() < PREFIX_BYTES => return Ok(None),
                    None => return Err(status::message_cut_off()),
                }
            };
            Ok(Some((frame, (source, buffer, meter, plain_bytes))))
        },
    );
    Body::new(StreamBody::new(stream::StreamExt::fuse(frames)))
}

/// Runs a conversion in a task of its own. A stream does not poll its request while its reply
/// waits, and a waiter that nobody polls would keep the lane's permit from all other calls.
async fn offload(
    work: impl FnOnce() -> Result<Bytes, Status> + Send + 'static,
) -> Result<Bytes, Status> {
    let task = AbortOnDropHandle::new(tokio::spawn(beside::run(Lane::Gzip, work)));
    task.await.map_err(|error| status::internal(&error))??
}

/// Takes the first message, with its prefix, out of `buffer` if it is complete.
fn split_message(buffer: &mut BytesMut) -> Option<Bytes> {
    let &[_, length @ ..] = buffer.first_chunk::<PREFIX_BYTES>()?;
    let end = PREFIX_BYTES + u32::from_be_bytes(length) as usize;
    if buffer.len() < end {
        return None;
    }
    let message = buffer.split_to(end).freeze();
    if buffer.is_empty() {
        // An idle stream must not keep the allocation of its largest message.
        *buffer = BytesMut::new();
    }
    Some(message)
}

fn inflate(mut message: Bytes, bytes_max: usize) -> Result<Bytes, Status> {
    match message.first() {
        Some(1) => message.advance(PREFIX_BYTES),
        Some(0) | None => return Ok(message),
        Some(&flag) => return Err(status::message_encoding(flag, None)),
    }
    let mut plain = vec![0; PREFIX_BYTES];
    let mut decoder = MultiGzDecoder::new(&message[..]).take(bytes_max as u64 + 1);
    match decoder.read_to_end(&mut plain) {
        Ok(length) if length > bytes_max => Err(status::decompressed_too_large(bytes_max)),
        Ok(_) => with_length(plain),
        Err(cause) => Err(status::not_gzip(&cause)),
    }
}

fn deflate(mut message: Bytes) -> Result<Bytes, Status> {
    message.advance(PREFIX_BYTES);
    let mut encoder = GzEncoder::new(vec![1, 0, 0, 0, 0], Compression::fast());
    let packed: io::Result<_> = encoder.write_all(&message).and_then(|()| encoder.finish());
    with_length(packed.map_err(|cause| status::internal(&cause))?)
}

/// Fills in the length in the prefix of `message`.
fn with_length(mut message: Vec<u8>) -> Result<Bytes, Status> {
    let length = u32::try_from(message.len() - PREFIX_BYTES);
    let length = length.map_err(|cause| status::internal(&cause))?;
    message[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    Ok(message.into())
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    fn framed(flag: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&[flag][..], &length, payload].concat()
    }

    fn gzip(plain: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(plain).unwrap();
        encoder.finish().unwrap()
    }

    /// What a handler reads of `sent`, which arrives in pieces of 7 bytes.
    async fn received(sent: &[u8]) -> Result<Bytes, Status> {
        let frame = |piece| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(piece)));
        let frames: Vec<_> = sent.chunks(7).map(frame).collect();
        let request = Request::new(StreamBody::new(stream::iter(frames)));
        let request = decompress(request, 1000, &Meter::for_tests());
        Ok(request.into_body().collect().await?.to_bytes())
    }

    #[tokio::test]
    async fn each_message_is_decompressed_if_its_flag_says_so() {
        let two_members = [gzip(b"c"), gzip(b"d")].concat();
        let sent = [
            framed(1, &gzip(&[7; 1000])),
            framed(0, b"b"),
            framed(1, &two_members),
        ];
        let plain = [framed(0, &[7; 1000]), framed(0, b"b"), framed(0, b"cd")];
        assert_eq!(received(&sent.concat()).await.unwrap(), plain.concat());
    }

    /// Source of the codes: etcd 3.7.3, asked with the same kinds of messages.
    #[tokio::test]
    async fn oversized_and_damaged_messages_are_refused() {
        let packed = gzip(b"abc");
        let (large, damaged) = (Code::ResourceExhausted, "failed to decompress");
        for (sent, code, text) in [
            (framed(1, &gzip(&[0; 1001])), large, "after decompression"),
            (framed(1, &[0; 1001]), large, "(1001 vs. 1000)"),
            (framed(1, &[b'x'; 30]), Code::Internal, damaged),
            (framed(1, b""), Code::Internal, damaged),
            (framed(1, &packed[..20]), Code::Internal, damaged),
            (framed(7, b""), Code::Internal, "payload format 7"),
            (framed(1, &packed)[..9].into(), Code::Unknown, "unexpected"),
        ] {
            let status = received(&sent).await.unwrap_err();
            assert_eq!(status.code(), code, "{status}");
            assert!(status.message().contains(text), "{status}");
        }
    }

    /// A request of one message of `bytes` that stays open.
    fn open_request(meter: &Meter, bytes: usize) -> Body {
        let message = Frame::data(Bytes::from(framed(1, &gzip(&vec![7; bytes]))));
        let frames =
            stream::StreamExt::chain(stream::iter([Ok::<_, Status>(message)]), stream::pending());
        decompress(Request::new(StreamBody::new(frames)), bytes, meter).into_body()
    }

    #[tokio::test]
    async fn open_requests_share_a_budget_of_decompressed_bytes() {
        // The large lane of `calls` has 8 MiB.
        let meter = Meter::for_tests();
        let mut first = open_request(&meter, 5 << 20);
        first.frame().await.unwrap().unwrap();
        let refused = open_request(&meter, 1 << 20).frame().await.unwrap();
        assert_eq!(
            refused.unwrap_err().message(),
            "etcdserver: too many requests"
        );
        drop(first);
        open_request(&meter, 1 << 20)
            .frame()
            .await
            .unwrap()
            .unwrap();
    }

    #[tokio::test]
    async fn requests_that_are_not_polled_do_not_hold_up_others() {
        let meter = Meter::for_tests();
        let mut neglected: Vec<_> = (0..200).map(|_| open_request(&meter, 1000)).collect();
        for request in &mut neglected {
            let _ = futures_util::poll!(request.frame());
        }
        let mut other = open_request(&meter, 1000);
        let served = tokio::time::timeout(std::time::Duration::from_secs(60), other.frame());
        served.await.unwrap().unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_reply_that_is_too_large_to_hold_goes_uncompressed() {
        let (large, small) = (framed(0, &vec![7; 22 << 20]), framed(0, b"small"));
        let sent = Bytes::from([&large[..], &small].concat());
        let frame = |piece| Ok::<_, Status>(Frame::data(sent.slice_ref(piece)));
        let frames: Vec<_> = sent.chunks(100_000).map(frame).collect();
        let source = Box::pin(StreamBody::new(stream::iter(frames)));
        let body = deflated(source, Meter::for_tests());
        let mut received = body.collect().await.unwrap().to_bytes();
        assert!(received.split_to(large.len()) == large);
        assert_eq!(
            (received[0], inflate(received, 100).unwrap()),
            (1, small.into())
        );
    }

    #[test]
    fn another_compression_is_refused_by_its_name() {
        let take = |name| {
            let header = (ENCODING, HeaderValue::from_static(name));
            take_gzip(&mut HeaderMap::from_iter([header]))
        };
        assert!(take("gzip").unwrap() && !take("identity").unwrap() && !take("").unwrap());
        let status = take("deflate").unwrap_err();
        let text = "grpc: Decompressor is not installed for grpc-encoding \"deflate\"";
        assert_eq!(
            (status.code(), status.message()),
            (Code::Unimplemented, text)
        );
    }
}
