//! One pass over the pairs of a reply, in steps of bounded size.
//!
//! The first step runs on the connection's thread if it is short and needs no disk. All others
//! are offloaded, and take turns by the `scans` budget.

use std::sync::Arc;

use bytes::Bytes;
use prost::encoding::{self, WireType};
use quoin_base::{
    budget::{Budget, Charge},
    config::SCAN_STEP_BYTES,
};
use quoin_state::{apply::LONG_READ_KEYS_COUNT, proposal::Reads};
use quoin_store::mvcc::{self, ReadTransaction, Scan, Store, Totals};
use tonic::Status;

use crate::service::{
    Meter,
    offload::{
        beside::{self, Lane},
        inline_time,
    },
    status,
};

/// Bytes of pairs in one chunk; its last pair may add to them.
pub(super) const CHUNK_BYTES: usize = 128 << 10;
/// Pairs of this size are taken for the start of a full chunk.
const LIST_BYTES_MIN: usize = 8 << 10;
/// A longer reply is not kept from the first pass, so that it leaves the spare room to others.
const KEPT_BYTES_MAX: usize = 16 << 20;

/// What a pass has found of one read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Measured {
    /// As [`quoin_state::proposal::Read::place`].
    pub(super) place: usize,
    pub(super) pairs_count: usize,
    /// Of the pairs as fields of their response.
    pub(super) bytes: usize,
    pub(super) totals: Totals,
}

#[derive(Debug)]
pub(super) struct Pass {
    reads: Arc<Reads>,
    /// The reads that are finished.
    pub(super) measured: Vec<Measured>,
    /// The read after those, once it has begun; at the end, the last one.
    current: Option<(Scan, Measured)>,
    /// Bytes of all chunks so far, and of the largest.
    pub(super) bytes: usize,
    pub(super) chunk_bytes_max: usize,
    /// All chunks so far with their charges, until there is no room for one.
    pub(super) kept: Option<Vec<(Bytes, Charge)>>,
}

/// A view for the next step of `reads`.
pub(super) fn view_for(reads: &Reads, store: &Store) -> Result<ReadTransaction, Status> {
    reads
        .pin
        .view(store)
        .ok_or_else(|| match reads.pin.is_revoked() {
            true => status::reply_held_up_compaction(reads.is_range),
            false => status::state_replaced(),
        })
}

impl Pass {
    pub(super) fn new(reads: Arc<Reads>) -> Self {
        Self {
            reads,
            measured: Vec::new(),
            current: None,
            bytes: 0,
            chunk_bytes_max: 0,
            kept: Some(Vec::new()),
        }
    }

    /// A second pass over the same pairs. If it takes over the first pass's only sort, it comes
    /// with the bytes of that list.
    pub(super) fn again(&mut self) -> (Self, Option<usize>) {
        let mut again = Self::new(Arc::clone(&self.reads));
        let only = self.current.take().filter(|_| self.reads.reads.len() == 1);
        let list_bytes = only.map(|(mut scan, _)| {
            let bytes = scan.rewind();
            again.current = Some((scan, Measured::default()));
            bytes
        });
        (again, list_bytes)
    }

    pub(super) fn is_done(&self) -> bool {
        self.measured.len() == self.reads.reads.len()
    }

    /// Reads all pairs, and keeps them as far as the budget allows.
    pub(super) async fn measure(mut self, store: &Store, meter: &Meter) -> Result<Self, Status> {
        let view = self.view(store)?;
        let keys_count = self.keys_count(&view);
        if keys_count < LONG_READ_KEYS_COUNT {
            let view = view.in_memory();
            let is_inline = match keys_count {
                0 | 1 => inline_time::is_left_for_point_read(),
                _ => inline_time::is_left(),
            };
            let tried =
                is_inline.then(|| inline_time::counted(|| self.measure_chunk(&view, meter)));
            drop(view);
            let lane = match tried {
                None => Some(Lane::Short),
                Some(Err(error)) if error.is_not_in_memory() => Some(Lane::Disk),
                Some(result) => result.map(|()| None).map_err(|it| status::mvcc(&it))?,
            };
            if let Some(lane) = lane {
                let meter = meter.clone();
                let work = move |pass: &mut Self, view: &_| pass.measure_chunk(view, &meter);
                (self, ()) = Box::pin(self.offload(store, lane, work)).await?;
            }
        } else {
            drop(view);
        }
        // A reply that has outgrown the prefix is refused; the rest need not be read.
        while !self.is_done() && u32::try_from(self.bytes).is_ok() {
            let own = meter.clone();
            let work = move |pass: &mut Self, view: &_| {
                let end = pass.bytes + SCAN_STEP_BYTES;
                while !pass.is_done() && pass.bytes < end {
                    if pass.kept.is_none() || pass.will_outgrow_kept(view) {
                        return pass.measure_lengths(view);
                    }
                    pass.measure_chunk(view, &own)?;
                }
                Ok(())
            };
            (self, ()) = Box::pin(self.step(store, meter, work)).await?;
        }
        Ok(self)
    }

    /// Reads the next chunk, of about `bytes`.
    pub(super) async fn next(
        self,
        store: &Store,
        meter: &Meter,
        bytes: usize,
    ) -> Result<(Self, Bytes), Status> {
        self.step(store, meter, move |pass, view| pass.read_chunk(view, bytes))
            .await
    }

    async fn step<T: Send + 'static>(
        self,
        store: &Store,
        meter: &Meter,
        work: impl FnOnce(&mut Self, &ReadTransaction) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<(Self, T), Status> {
        let mut left = self.reads.reads[self.measured.len()..]
            .iter()
            .map(|read| &read.scan);
        let current = self
            .current
            .as_ref()
            .and_then(|(scan, _)| left.next().and(Some(scan)));
        if current
            .into_iter()
            .chain(left)
            .any(Scan::has_values_to_sort)
        {
            return self.offload(store, Lane::Sort, work).await;
        }
        let turn = meter.budgets.scans.acquire(meter.client, SCAN_STEP_BYTES);
        let turn = turn.await;
        let work = move |pass: &mut Self, view: &ReadTransaction| {
            let _turn = turn;
            work(pass, view)
        };
        self.offload(store, Lane::Walk, work).await
    }

    async fn offload<T: Send + 'static>(
        mut self,
        store: &Store,
        lane: Lane,
        work: impl FnOnce(&mut Self, &ReadTransaction) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<(Self, T), Status> {
        let store = store.clone();
        let work = move || {
            let view = self.view(&store)?;
            let result = work(&mut self, &view).map_err(|error| status::mvcc(&error))?;
            Ok((self, result))
        };
        beside::run(lane, work).await?
    }

    fn view(&self, store: &Store) -> Result<ReadTransaction, Status> {
        view_for(&self.reads, store)
    }

    /// The keys that the pass visits, counted up to [`LONG_READ_KEYS_COUNT`].
    fn keys_count(&self, view: &ReadTransaction) -> usize {
        let mut left = LONG_READ_KEYS_COUNT;
        for read in &self.reads.reads {
            left = left.saturating_sub(read.scan.cost(view, left));
            if left == 0 {
                break;
            }
        }
        LONG_READ_KEYS_COUNT - left
    }

    fn measure_chunk(&mut self, view: &ReadTransaction, meter: &Meter) -> Result<(), mvcc::Error> {
        let chunk = self
            .read_chunk(view, CHUNK_BYTES)
            .inspect_err(|_| self.rewind_first())?;
        let acquire = match self.kept.as_deref() {
            Some([]) => Budget::try_acquire,
            Some(_) if self.bytes <= KEPT_BYTES_MAX => Budget::try_acquire_spare,
            _ => |_: &Budget, _, _| None,
        };
        let bytes = Meter::reply_bytes(chunk.len());
        match (
            acquire(&meter.budgets.replies, meter.client, bytes),
            &mut self.kept,
        ) {
            (Some(charge), Some(kept)) => kept.push((chunk, charge)),
            _ => self.kept = None,
        }
        Ok(())
    }

    /// Whether the first chunk suggests a reply that is too long to be kept. A wrong guess costs
    /// little only with a block file.
    fn will_outgrow_kept(&self, view: &ReadTransaction) -> bool {
        let (Some([_]), Some((scan, measured))) = (self.kept.as_deref(), &self.current) else {
            return false;
        };
        let pair_bytes = measured.bytes / measured.pairs_count.max(1);
        view.backend().has_block_file()
            && pair_bytes.saturating_mul(scan.pairs_max(view)) > KEPT_BYTES_MAX
    }

    /// One step of a first pass that keeps nothing.
    fn measure_lengths(&mut self, view: &ReadTransaction) -> Result<(), mvcc::Error> {
        self.kept = None;
        let (mut total_bytes, mut largest_bytes) = (0, 0);
        self.advance(SCAN_STEP_BYTES, |scan, measured, field, bytes_left| {
            scan.measure(view, bytes_left, |length| {
                let bytes = encoding::key_len(field) + prost::length_delimiter_len(length) + length;
                measured.pairs_count += 1;
                measured.bytes += bytes;
                total_bytes += bytes;
                largest_bytes = bytes.max(largest_bytes);
            })
        })?;
        self.bytes += total_bytes;
        self.chunk_bytes_max = self.chunk_bytes_max.max(CHUNK_BYTES + largest_bytes);
        Ok(())
    }

    /// Forgets a first chunk that needs the disk, so that a read holds nothing while it waits.
    fn rewind_first(&mut self) {
        if self.bytes == 0 {
            *self = Self::new(Arc::clone(&self.reads));
        }
    }

    /// Copies pairs out of their blocks until they make a chunk, or all are read.
    fn read_chunk(
        &mut self,
        view: &ReadTransaction,
        chunk_bytes: usize,
    ) -> Result<Bytes, mvcc::Error> {
        let mut out = Vec::new();
        self.advance(chunk_bytes, |scan, measured, field, bytes_left| {
            scan.read(view, bytes_left, |pair| {
                let (start, bytes) = (out.len(), encoding::bytes::encoded_len(field, pair));
                // A list goes straight to a chunk's size, without the copies of doubling.
                match start >= LIST_BYTES_MIN && start + bytes > out.capacity() {
                    true => out.reserve_exact(
                        bytes + (chunk_bytes + CHUNK_BYTES / 8).saturating_sub(start),
                    ),
                    false => out.reserve(bytes),
                }
                encoding::encode_key(field, WireType::LengthDelimited, &mut out);
                encoding::encode_varint(pair.len() as u64, &mut out);
                out.extend_from_slice(pair);
                measured.pairs_count += 1;
                measured.bytes += out.len() - start;
            })
        })?;
        out.shrink_to_fit();
        self.bytes += out.len();
        self.chunk_bytes_max = self.chunk_bytes_max.max(out.len());
        Ok(out.into())
    }

    /// Calls `step` with one scan after the other and its field, until it has spent `bytes_left`.
    fn advance(
        &mut self,
        mut bytes_left: usize,
        mut step: impl FnMut(
            &mut Scan,
            &mut Measured,
            u32,
            &mut usize,
        ) -> Result<Option<Totals>, mvcc::Error>,
    ) -> Result<(), mvcc::Error> {
        while bytes_left > 0
            && let Some(read) = self.reads.reads.get(self.measured.len())
        {
            let (scan, measured) = self.current.get_or_insert_with(|| {
                let measured = Measured {
                    place: read.place,
                    ..Measured::default()
                };
                (read.scan.clone(), measured)
            });
            if let Some(totals) = step(scan, measured, read.field as u32, &mut bytes_left)? {
                self.measured.push(Measured {
                    totals,
                    ..*measured
                });
                if !self.is_done() {
                    self.current = None;
                }
            }
        }
        Ok(())
    }
}
