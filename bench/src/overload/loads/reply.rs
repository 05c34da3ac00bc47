//! A large reply on a connection of its own, read element by element at the client's pace.
//!
//! HTTP/2 window is released only for bytes that were taken, so the server can send at most one
//! window to a client that does not read.

use std::{net::SocketAddr, time::Duration};

use prost::Message;
use quoin_proto::mvccpb::KeyValue;

use crate::{
    Result,
    connection::{Call, Connection, Failure, Frames, Items, Stream},
    dataset::Dataset,
    error::ensure,
};

/// Path to `RangeResponse.kvs`.
pub(super) const PAIRS: &[u64] = &[2];

/// Field number of `WatchResponse.canceled`.
const CANCELED_FIELD: u32 = 4;

/// How a client reads.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pace {
    /// As fast as it can, with a window of 1 MiB.
    Fast,
    /// So many bytes per second, with HTTP/2's default window.
    Slow(f64),
}

/// A call whose reply is not yet read. Dropping it closes the connection.
#[derive(Debug)]
pub(super) struct Reply {
    call: Call,
    stream: Stream,
    items: Items,
    pace: Pace,
}

impl Reply {
    /// Sends `request`; `path` leads to the repeated field of the reply.
    pub(super) async fn ask(
        address: SocketAddr,
        call: Call,
        request: &impl Message,
        path: &'static [u64],
        pace: Pace,
    ) -> Result<Self> {
        let window_bytes = match pace {
            Pace::Fast => 1 << 20,
            Pace::Slow(_) => 65_535,
        };
        let mut connection = Connection::open_narrow(address, window_bytes).await?;
        let frame = Frames::single(request);
        let stream = if call == Call::Watch {
            let mut stream = connection.stream(call).await?;
            stream.send(frame)?;
            stream
        } else {
            connection.send(call, frame).await?
        };
        Ok(Self {
            call,
            stream,
            items: Items::new(path),
            pace,
        })
    }

    /// Takes one chunk from the stream; false at its end.
    pub(super) async fn receive(&mut self) -> Result<bool> {
        let Some(chunk) = self.stream.chunk().await? else {
            return Ok(false);
        };
        self.items.feed(&chunk);
        if let Pace::Slow(rate) = self.pace {
            tokio::time::sleep(Duration::from_secs_f64(chunk.len() as f64 / rate)).await;
        }
        Ok(true)
    }

    /// The next element; `None` at the end of the reply.
    pub(super) async fn next<M: Message + Default>(&mut self) -> Result<Option<M>> {
        loop {
            if let Some(item) = self.items.pop()? {
                return Ok(Some(M::decode(item).map_err(Failure::from)?));
            }
            if self.call == Call::Watch && self.items.has_flag(CANCELED_FIELD) {
                return Err(Failure::Transport("the watcher was canceled".to_owned()).into());
            }
            if !self.receive().await? {
                return Ok(None);
            }
        }
    }

    /// Reads to the end and checks that the reply holds all pairs of `set`, in order.
    pub(super) async fn expect_all(mut self, set: &Dataset) -> Result<()> {
        let mut count = 0;
        while let Some(pair) = self.next::<KeyValue>().await? {
            let number = set.check(&pair)?;
            ensure(number == count, || {
                format!("key {number} came at position {count}")
            })?;
            count += 1;
        }
        let expected = set.keys.keys_count;
        ensure(count == expected, || {
            format!("{count} of {expected} keys were returned")
        })
    }
}
