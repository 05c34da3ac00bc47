//! The shape shared by all unary calls.
//!
//! Generated clients differ only in type and method name, so one macro writes
//! the calls that need no more than a message and a decision about repeating.

use tonic::{Response, Status, Streaming};

/// Sends `$message` through `$client::$method` with the limits and the retries
/// of the configuration. A member may take up to `$limit` to answer, if that is given. With
/// `@answer` in front, the reply comes with its connection.
macro_rules! send {
    ($self:expr, $repeat:ident, $client:ident::$method:ident, $message:expr) => {
        send!($self, $repeat, $client::$method, $message, None)
    };
    ($self:expr, $repeat:ident, $client:ident::$method:ident, $message:expr, $limit:expr) => {
        send!(@unary $self, crate::retry::Repeat::$repeat, $client::$method, $message, $limit)
    };
    (
        @$how:ident $self:expr, $repeat:expr, $client:ident::$method:ident, $message:expr,
        $limit:expr
    ) => {{
        let core = &$self.core;
        let receive_max = core.config.receive_bytes_max;
        let send_max = core.config.send_bytes_max;
        let limit = $limit;
        core.$how(
            $repeat,
            $self.timeout,
            $message,
            move |channel, request| {
                crate::retry::within(limit, async move {
                    let bytes = crate::oversize::check(request.get_ref(), send_max)?;
                    let mut client = $client::new(channel).max_decoding_message_size(receive_max);
                    let reply = client.$method(request).await;
                    reply.map_err(|status| crate::oversize::classify(status, bytes))
                })
            },
        )
    }};
}

/// Methods of `Client` that only pass a request on.
macro_rules! calls {
    (
        $client:ident:
        $(
            $(#[$doc:meta])+
            $repeat:ident $name:ident = $method:ident($request:ty) -> $reply:ty;
        )+
    ) => {
        impl crate::Client {
            $(
                $(#[$doc])+
                ///
                /// # Errors
                /// The member's refusal, or that none could be asked.
                pub async fn $name(&self, request: $request) -> Result<$reply, crate::Error> {
                    send!(self, $repeat, $client::$method, request).await
                }
            )+
        }
    };
}

pub(crate) use {calls, send};

/// A stream of replies whose first one has been received.
///
/// A server may send a stream's headers before it refuses the call. Reading one reply
/// while opening makes that refusal a failure of the opening, which is retried, with a
/// new token if necessary.
#[derive(Debug)]
pub(crate) struct Replies<T> {
    first: Option<T>,
    rest: Streaming<T>,
}

impl<T> Replies<T> {
    pub(crate) async fn begin(opened: Response<Streaming<T>>) -> Result<Response<Self>, Status> {
        let mut rest = opened.into_inner();
        let first = rest.message().await?;
        Ok(Response::new(Self { first, rest }))
    }

    /// The next reply; `None` after the last one. Cancel safe.
    pub(crate) async fn message(&mut self) -> Result<Option<T>, Status> {
        match self.first.take() {
            Some(first) => Ok(Some(first)),
            None => self.rest.message().await,
        }
    }
}
