//! Charges what one call makes the member hold to the budgets, and decides how long it waits.
//!
//! A call is refused with etcd's `too many requests` only before it has had any effect.

use std::{
    future::Future,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use quoin_base::{
    budget::{Budget, Budgets, Charge, Client, SMALL_BYTES_MAX},
    config::MemoryConfig,
    connection::{Boost, STREAM_WINDOW_BYTES},
};
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::service::status;

/// What an open call costs: its future, h2's stream, and a message of [`FREE_MESSAGE_BYTES`].
const CALL_BYTES: usize = 4 << 10;
/// The same for a call that stays open, with tonic's buffer of 8 KiB.
const STREAM_BYTES: usize = 12 << 10;
/// A request up to this size has no charge of its own.
pub(super) const FREE_MESSAGE_BYTES: usize = 1 << 10;
/// A client that sends less than this of a large message counts as stalled.
pub(super) const PROGRESS_BYTES: usize = 64 << 10;
/// While a budget is short, the stall timeout is divided by this.
const CONTENDED_DIVISOR: u32 = 6;
/// What h2 keeps for a reply beside its bytes.
const REPLY_OVERHEAD_BYTES: usize = 1 << 10;

/// The budgets, as one client draws on them. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Meter {
    pub(crate) budgets: Arc<Budgets>,
    pub(crate) client: Client,
    stall_timeout: Duration,
    /// The most that one reply may take for transcoding.
    transcoding_bytes_max: usize,
}

/// The charge for a buffer that grows as a client sends, held until it is dropped.
#[derive(Debug)]
pub(crate) struct Buffered {
    meter: Meter,
    charge: Option<Charge>,
    stall: Option<Stall>,
}

/// The wait for the next [`PROGRESS_BYTES`] of a message. It counts periods and not time, because
/// a stream does not read its requests while its replies wait.
#[derive(Debug)]
struct Stall {
    goal_bytes: usize,
    period: Pin<Box<Sleep>>,
    waited: Duration,
    /// Of the `calls` budget, when the wait began.
    held_back_count: u64,
}

/// What an admitted request holds until it is answered.
#[derive(Debug)]
pub(crate) struct Admission {
    _charge: Charge,
    _boost: Option<Boost>,
}

impl Meter {
    /// A meter for the member itself.
    pub(crate) fn new(memory: &MemoryConfig, budgets: Budgets) -> Self {
        Self {
            budgets: Arc::new(budgets),
            client: Client::INTERNAL,
            stall_timeout: memory.stall_timeout,
            transcoding_bytes_max: usize::try_from(memory.limit_bytes / 2).unwrap_or(usize::MAX),
        }
    }

    /// A meter over empty budgets for 128 MiB.
    #[cfg(test)]
    pub(crate) fn for_tests() -> Self {
        let memory = MemoryConfig::new(128 << 20, Duration::from_secs(30));
        Self::new(&memory, memory.budgets())
    }

    /// The same budgets for another client.
    pub(crate) fn of(&self, client: Client) -> Self {
        Self {
            client,
            ..self.clone()
        }
    }

    /// Admits a call whose headers hold `header_bytes`.
    ///
    /// # Errors
    /// The client has its share of open calls.
    pub(crate) fn call(&self, is_lasting: bool, header_bytes: usize) -> Result<Charge, Status> {
        let bytes = if is_lasting { STREAM_BYTES } else { CALL_BYTES };
        self.try_calls(bytes + header_bytes)
    }

    /// Admits a request message of `bytes`, before it is read. While it waits, h2 goes on
    /// receiving it up to the stream's window, which is charged to `calls`.
    ///
    /// # Errors
    /// There is no room to wait, or the wait was too long.
    pub(super) async fn request(&self, bytes: usize) -> Result<Admission, Status> {
        let waiting = match self.try_calls(bytes.min(STREAM_WINDOW_BYTES)) {
            Ok(waiting) => waiting,
            Err(refusal) => {
                let charge = self.budgets.requests.try_acquire(self.client, bytes);
                return Ok(self.admission(charge.ok_or(refusal)?));
            }
        };
        let meter = self.clone();
        let admit = async move {
            let charge = meter.wait(&meter.budgets.requests, bytes).await?;
            Ok(meter.admission(charge))
        };
        let admitted = match bytes <= SMALL_BYTES_MAX {
            true => admit.await,
            // A task of its own boosts the connection while that still queues for a turn.
            false => AbortOnDropHandle::new(tokio::spawn(admit))
                .await
                .map_err(|_cancelled| status::stopped())?,
        };
        drop(waiting);
        admitted
    }

    fn admission(&self, charge: Charge) -> Admission {
        let is_large = charge.bytes() > SMALL_BYTES_MAX;
        let boost = is_large.then(|| self.budgets.connections.boost(self.client));
        Admission {
            _charge: charge,
            _boost: boost.flatten(),
        }
    }

    /// Waits for `bytes` of the `replies` budget.
    ///
    /// # Errors
    /// The wait was too long.
    pub(crate) async fn reply(&self, bytes: usize) -> Result<Charge, Status> {
        self.wait(&self.budgets.replies, bytes).await
    }

    /// Charges an encoded reply, once there is room. For a reply that is small, or that its handler
    /// has made under a charge. The call may have had its effect, so it is not refused.
    pub(crate) async fn whole(&self, message: Bytes) -> Bytes {
        let (replies, bytes) = (&self.budgets.replies, Self::reply_bytes(message.len()));
        let charge = match bytes <= SMALL_BYTES_MAX {
            true => replies.acquire(self.client, bytes).await,
            // Waiting would leave the bytes uncharged.
            false => replies.force(self.client, bytes),
        };
        charge.attach(message)
    }

    /// The charge for a reply, or a piece of one, of `bytes`.
    pub(crate) fn reply_bytes(bytes: usize) -> usize {
        bytes + REPLY_OVERHEAD_BYTES
    }

    /// Waits for the room to hold a reply message of `bytes` whole, with its JSON or gzip form.
    ///
    /// # Errors
    /// The message is too large for this member's memory, or the wait was too long. The call
    /// may have had its effect.
    pub(crate) async fn transcoding(&self, bytes: usize) -> Result<Charge, Status> {
        let (bytes, factor) = (Self::reply_bytes(bytes), 3);
        let bytes_max = self.transcoding_bytes_max / factor;
        if bytes > bytes_max {
            return Err(status::too_large_to_transcode(bytes, bytes_max));
        }
        // The reply waits meanwhile, and its client must not come to look stalled.
        let acquire = self
            .budgets
            .transcoding
            .acquire(self.client, bytes * factor);
        let waited = timeout(self.contended_timeout() * 3 / 4, acquire).await;
        waited.map_err(|_elapsed| status::no_room_to_transcode())
    }

    /// A buffer that holds nothing yet.
    pub(crate) fn buffered(&self) -> Buffered {
        Buffered {
            meter: self.clone(),
            charge: None,
            stall: None,
        }
    }

    /// Waits for the client to do its part, while the caller holds bytes of `budget`.
    ///
    /// # Errors
    /// That took `--client-stall-timeout`, or a sixth of it while others waited for `budget`.
    pub(super) async fn unless_stalled<T>(
        &self,
        budget: &Budget,
        progress: impl Future<Output = T>,
    ) -> Result<T, Status> {
        let (mut progress, started) = (pin!(progress), Instant::now());
        loop {
            if let Ok(result) = timeout(self.contended_timeout(), &mut progress).await {
                return Ok(result);
            }
            if budget.is_contended() || started.elapsed() >= self.stall_timeout {
                return Err(status::client_stalled(started.elapsed()));
            }
        }
    }

    /// Closes the connections that leave replies in h2's buffers while others need the room.
    /// Nothing less frees those buffers. Never returns.
    pub(crate) async fn evict_stalled(self) {
        loop {
            sleep(self.contended_timeout()).await;
            let budgets = self.budgets.all().into_iter();
            let suspects = budgets.flat_map(Budget::take_stalled).collect();
            let closed = self.budgets.connections.evict_stalled(&suspects);
            if let Some(first) = closed.first() {
                tracing::warn!(
                    count = closed.len(),
                    first,
                    "closed client connections that took no replies while others waited"
                );
            }
        }
    }

    /// `--client-stall-timeout`.
    pub(crate) fn stall_timeout(&self) -> Duration {
        self.stall_timeout
    }

    fn contended_timeout(&self) -> Duration {
        (self.stall_timeout / CONTENDED_DIVISOR).max(Duration::from_millis(10))
    }

    pub(crate) async fn wait(&self, budget: &Budget, bytes: usize) -> Result<Charge, Status> {
        // Most charges are granted at once, and need no timer.
        let mut acquire = pin!(budget.acquire(self.client, bytes));
        if let std::task::Poll::Ready(charge) = futures_util::poll!(&mut acquire) {
            return Ok(charge);
        }
        let waited = Box::pin(timeout(self.stall_timeout, acquire)).await;
        waited.map_err(|_elapsed| status::too_many_requests())
    }

    fn try_calls(&self, bytes: usize) -> Result<Charge, Status> {
        let charge = self.budgets.calls.try_acquire(self.client, bytes);
        charge.ok_or_else(status::too_many_requests)
    }
}

impl Buffered {
    /// Waits for more of a message, of which `received_bytes` have come.
    ///
    /// # Errors
    /// The client has stalled: for `--client-stall-timeout`, or for a sixth of it while the
    /// buffer is charged and the budget has refused a charge.
    pub(crate) async fn more<T>(
        &mut self,
        received_bytes: usize,
        next: impl Future<Output = T>,
    ) -> Result<T, Status> {
        let mut next = pin!(next);
        if let std::task::Poll::Ready(piece) = futures_util::poll!(&mut next) {
            return Ok(piece);
        }
        let (meter, period) = (&self.meter, self.meter.contended_timeout());
        let held_back_count = || meter.budgets.calls.usage().held_back_count;
        self.stall.take_if(|it| received_bytes >= it.goal_bytes);
        let stall = self.stall.get_or_insert_with(|| Stall {
            goal_bytes: received_bytes + PROGRESS_BYTES,
            period: Box::pin(sleep(period)),
            waited: Duration::ZERO,
            held_back_count: held_back_count(),
        });
        loop {
            tokio::select! {
                biased;
                piece = &mut next => return Ok(piece),
                () = &mut stall.period => stall.waited += period,
            }
            let is_contended = self.charge.is_some() && held_back_count() > stall.held_back_count;
            if is_contended || stall.waited + period > meter.stall_timeout {
                return Err(status::client_stalled(stall.waited));
            }
            stall.period.as_mut().reset(Instant::now() + period);
        }
    }

    /// Returns the charge and stops the stall timer, between two messages.
    pub(crate) fn release(&mut self) {
        (self.charge, self.stall) = (None, None);
    }

    /// Makes the charge cover a buffer of `bytes`. It does not shrink.
    ///
    /// # Errors
    /// The client has its share of the `calls` budget.
    pub(crate) fn cover(&mut self, bytes: usize) -> Result<(), Status> {
        let covered = self
            .charge
            .as_ref()
            .map_or(FREE_MESSAGE_BYTES, Charge::bytes);
        if bytes > covered {
            // Buffers grow by doubling.
            self.charge = None;
            self.charge = Some(self.meter.try_calls(bytes.next_power_of_two())?);
        }
        Ok(())
    }
}
