//! Writes an object with one PUT, or in parts if it outgrows the first. One part is in memory.

use std::io::{self, Read};
use std::time::{Duration, Instant};
use std::{mem, sync::Arc};

use object_store::multipart::{MultipartStore, PartId};
use object_store::{MultipartId, ObjectStoreExt, PutPayload, PutPayloadMut, path::Path};

use super::{download::ObjectDownload, driver::Driver, failure::Kind, retry::Stage};
use crate::storage::Upload;

/// S3's smallest part.
pub(super) const PART_BYTES: usize = 5 << 20;

/// A part is collected in blocks, so that it grows without copies.
const BLOCK_BYTES: usize = 128 << 10;

/// A base and a segment end with a checksum of all their content, within this many bytes.
const TAIL_BYTES: usize = 64;

/// The limit of a timeout that slow parts have raised.
const PART_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// Some servers copy all parts to complete an object.
const COMPLETION_PER_PART: Duration = Duration::from_millis(250);

/// Short, because an abort mostly follows a request that has failed already.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct ObjectUpload {
    driver: Arc<Driver>,
    key: Path,
    buffer: PutPayloadMut,
    /// The multipart upload that a drop must abort.
    id: Option<MultipartId>,
    /// The uploaded parts. `None` once one is lost, so that no object with a hole is completed.
    parts: Option<Vec<PartId>>,
    /// Longer than for other requests, because the buffers of sockets and proxies hide progress.
    timeout: Duration,
    written_bytes: u64,
    /// The last `TAIL_BYTES` that were written.
    tail: Vec<u8>,
}

impl ObjectUpload {
    pub(super) fn new(driver: Arc<Driver>, key: Path) -> Self {
        Self {
            timeout: 2 * driver.limits.stall,
            written_bytes: 0,
            tail: Vec::new(),
            driver,
            key,
            buffer: new_buffer(),
            id: None,
            parts: Some(Vec::new()),
        }
    }

    /// Uploads the buffer, and takes the parts out of `self`.
    fn send_part(&mut self) -> io::Result<(MultipartId, Vec<PartId>)> {
        let mut parts = self.parts.take().ok_or_else(failed_earlier)?;
        let id = match self.id.clone() {
            Some(id) => id,
            None => self.driver.call(&self.key, |s3, key| async move {
                s3.create_multipart(&key).await
            })?,
        };
        self.id = Some(id.clone());
        let (payload, index, mut began) = (self.take_buffer(), parts.len(), Instant::now());
        parts.push(
            self.driver
                .retry(Stage::Transfer, self.timeout, |timeout| {
                    let (key, id, payload) = (self.key.clone(), id.clone(), payload.clone());
                    began = Instant::now();
                    self.driver.attempt(timeout, |s3| async move {
                        s3.put_part(&key, &id, index, payload).await
                    })
                })?,
        );
        self.timeout = self.timeout.max(PART_TIMEOUT_MAX.min(2 * began.elapsed()));
        Ok((id, parts))
    }

    fn take_buffer(&mut self) -> PutPayload {
        mem::replace(&mut self.buffer, new_buffer()).freeze()
    }

    /// Whether the bucket has an object of this one's name, size and end.
    fn is_stored(&self) -> bool {
        let (offset, mut tail) = (self.written_bytes - self.tail.len() as u64, Vec::new());
        let object = ObjectDownload::open(Arc::clone(&self.driver), self.key.clone(), offset);
        let read = object.and_then(|it| it.take(TAIL_BYTES as u64 + 1).read_to_end(&mut tail));
        read.is_ok() && tail == self.tail
    }

    fn room_bytes(&self) -> io::Result<usize> {
        let parts = self.parts.as_ref().ok_or_else(failed_earlier)?;
        Ok(part_bytes(parts.len()) - self.buffer.content_length())
    }
}

impl io::Write for ObjectUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.room_bytes()? == 0 && !bytes.is_empty() {
            self.parts = Some(self.send_part()?.1);
        }
        let count = bytes.len().min(self.room_bytes()?);
        self.buffer.extend_from_slice(&bytes[..count]);
        self.written_bytes += count as u64;
        self.tail
            .extend(&bytes[count.saturating_sub(TAIL_BYTES)..count]);
        self.tail
            .drain(..self.tail.len().saturating_sub(TAIL_BYTES));
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for ObjectUpload {
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        let driver = Arc::clone(&self.driver);
        if self.parts.as_ref().is_some_and(Vec::is_empty) {
            let payload = self.take_buffer();
            return Ok(driver.retry(driver.stage(), self.timeout, |timeout| {
                let (key, payload) = (self.key.clone(), payload.clone());
                driver.attempt(timeout, |s3| async move {
                    s3.put(&key, payload).await.map(drop)
                })
            })?);
        }
        let (id, parts) = self.send_part()?;
        let timeout = self.timeout + COMPLETION_PER_PART * parts.len() as u32;
        let completed = driver.retry(Stage::Transfer, timeout, |timeout| {
            let (key, id, parts) = (self.key.clone(), id.clone(), parts.clone());
            driver.attempt(timeout, |s3| async move {
                s3.complete_multipart(&key, &id, parts).await.map(drop)
            })
        });
        match completed {
            // An earlier attempt succeeded, and its answer was lost.
            Err(failure) if failure.kind == Kind::NoUpload && self.is_stored() => {}
            completed => completed?,
        }
        self.id = None;
        Ok(())
    }
}

impl Drop for ObjectUpload {
    fn drop(&mut self) {
        if let Some(id) = self.id.take() {
            let key = self.key.clone();
            // After a failure, the bucket's lifecycle rule removes the parts.
            let _ = self.driver.attempt(ABORT_TIMEOUT, |s3| async move {
                // In a task of its own, which goes on when a deposed leader stops waiting.
                let abort = async move { s3.abort_multipart(&key, &id).await };
                Ok(tokio::spawn(tokio::time::timeout(ABORT_TIMEOUT, abort)).await)
            });
        }
    }
}

/// Parts are equal for the first 24 GiB, which some servers require. Then they double every 700, so
/// that S3's 10,000 parts hold 1 TB.
pub(super) fn part_bytes(index: usize) -> usize {
    PART_BYTES << index.min(9999).saturating_sub(4999).div_ceil(700)
}

fn new_buffer() -> PutPayloadMut {
    PutPayloadMut::new().with_block_size(BLOCK_BYTES)
}

fn failed_earlier() -> io::Error {
    io::Error::other("an earlier write failed")
}
