//! The transport to the source: sockets in a real member, and function calls in a simulation.

use std::{fmt::Debug, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::{Buf, BufMut, Bytes};
use futures_util::{future::BoxFuture, stream::BoxStream};
use prost::{DecodeError, encoding};
use tonic::Status;

use super::Congestion;

/// The `client-api-version` of every call. etcd counts calls by it, which tells ours from others.
pub const CLIENT_VERSION: &str = "quoin-follow";
/// The longest reply: a deletion of some million keys. etcd could send it in fragments, but takes
/// quadratic time to cut them.
pub const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// The transport must drop a connection whose bytes the source has not taken for this long. The
/// system would otherwise deliver a write minutes after its caller has given up, or has died.
pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Reaches the endpoints of `--follow`, by their position in it. The caller sets the timeouts.
pub trait Dial: Debug + Send + Sync {
    /// Opens a connection.
    fn connect(&self, endpoint: usize) -> BoxFuture<'_, io::Result<Box<dyn Wire>>>;

    /// The addresses of the endpoint's name; empty if the transport has none.
    fn addresses(&self, _endpoint: usize) -> BoxFuture<'_, io::Result<Vec<SocketAddr>>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Opens a connection to one of [`Self::addresses`], or with `None` to any.
    fn connect_at(
        &self,
        endpoint: usize,
        _address: Option<SocketAddr>,
    ) -> BoxFuture<'_, io::Result<Box<dyn Wire>>> {
        self.connect(endpoint)
    }

    /// The body of `/metrics`.
    fn metrics(&self, endpoint: usize) -> BoxFuture<'_, io::Result<Bytes>>;

    /// The body of `/v2/keys`, which etcd serves up to 3.5 if it has `--enable-v2`.
    fn v2_keys(&self, _endpoint: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        Box::pin(async { Err(io::ErrorKind::NotFound.into()) })
    }
}

/// One connection, for any number of concurrent calls. It must never reconnect: another cluster
/// may have taken the address over.
pub trait Wire: Debug + Send + Sync {
    /// Makes a gRPC call that requires a leader. Dropping the replies cancels it.
    fn call(&self, call: Call) -> BoxFuture<'_, Result<Replies, WireError>>;

    /// The calls that the source takes at a time. Further ones wait.
    fn calls_max(&self) -> usize {
        usize::MAX
    }
}

/// The encoded replies of a call.
pub type Replies = BoxStream<'static, Result<Bytes, Status>>;

/// The metadata key with the id of a promotion, in decimal. A new field would break the literals of
/// `AnnounceRequest`.
pub const PROMOTION_KEY: &str = "quoin-promotion";

/// A call with one request message. A watch goes on after its request stream has ended.
#[expect(missing_debug_implementations, reason = "secrets reach no log")]
pub struct Call {
    /// `/package.Service/Method`.
    pub path: &'static str,
    /// The encoded request, or `None` for a call that is given up. The transport must not ask for
    /// it before the call's headers have their place ahead of any later call's.
    pub message: BoxFuture<'static, Option<Bytes>>,
    /// The source gives the call up so long after it has got the headers.
    pub deadline: Option<Duration>,
    /// The auth token.
    pub token: Option<Arc<str>>,
    /// Of an announcement: the value for the metadata key [`PROMOTION_KEY`].
    pub promotion: Option<u64>,
    /// Of a stream: takes the count of its replies' bytes, if the transport has a bandwidth.
    pub congestion: Option<Congestion>,
}

/// Why a call has no replies.
#[derive(Debug)]
pub enum WireError {
    /// The connection had ended before, so the source has not seen the call.
    Closed,
    /// The source refused the call, or the connection failed.
    Status(Status),
}

/// An encoded message, for transports that take a [`prost::Message`].
#[derive(Default)]
#[expect(missing_debug_implementations, reason = "secrets reach no log")]
pub struct Opaque(pub Bytes);

impl prost::Message for Opaque {
    fn encode_raw(&self, out: &mut impl BufMut) {
        out.put_slice(&self.0);
    }

    fn merge(&mut self, mut encoded: impl Buf) -> Result<(), DecodeError> {
        self.0 = encoded.copy_to_bytes(encoded.remaining());
        Ok(())
    }

    /// Not called, because an `Opaque` is never a field of another message.
    fn merge_field(
        &mut self,
        tag: u32,
        kind: encoding::WireType,
        encoded: &mut impl Buf,
        context: encoding::DecodeContext,
    ) -> Result<(), DecodeError> {
        encoding::skip_field(kind, tag, encoded, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}
