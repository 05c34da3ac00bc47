//! Writes an object with one PUT, or in parts if it outgrows the first. One part is in memory.

use std::{io, mem, sync::Arc, time::Duration};

use object_store::multipart::{MultipartStore, PartId};
use object_store::{MultipartId, ObjectStoreExt, PutPayload, PutPayloadMut, path::Path};

use super::driver::{Driver, TIMEOUT};
use crate::storage::Upload;

/// S3's smallest part.
pub(super) const PART_BYTES: usize = 5 << 20;

/// A part is collected in blocks, so that it grows without copies.
const BLOCK_BYTES: usize = 128 << 10;

/// The client does not report the progress of a request, so its timeout allows for this rate.
const BYTES_PER_SECOND_MIN: usize = 128 << 10;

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
}

impl ObjectUpload {
    pub(super) fn new(driver: Arc<Driver>, key: Path) -> Self {
        Self {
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
        let key = self.key.clone();
        let id = match self.id.clone() {
            Some(id) => id,
            None => self
                .driver
                .call(TIMEOUT, |s3| async move { s3.create_multipart(&key).await })?,
        };
        let upload = self.id.insert(id.clone()).clone();
        let (key, index) = (self.key.clone(), parts.len());
        let (payload, timeout) = self.take_buffer();
        parts.push(self.driver.call(timeout, |s3| async move {
            s3.put_part(&key, &upload, index, payload).await
        })?);
        Ok((id, parts))
    }

    fn take_buffer(&mut self) -> (PutPayload, Duration) {
        let payload = mem::replace(&mut self.buffer, new_buffer()).freeze();
        let seconds = payload.content_length() / BYTES_PER_SECOND_MIN;
        (payload, TIMEOUT + Duration::from_secs(seconds as u64))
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
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for ObjectUpload {
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        let key = self.key.clone();
        if self.parts.as_ref().is_some_and(Vec::is_empty) {
            let (payload, timeout) = self.take_buffer();
            return self.driver.call(timeout, |s3| async move {
                s3.put(&key, payload).await.map(drop)
            });
        }
        let (id, parts) = self.send_part()?;
        let timeout = TIMEOUT + COMPLETION_PER_PART * parts.len() as u32;
        self.driver.call(timeout, |s3| async move {
            s3.complete_multipart(&key, &id, parts).await.map(drop)
        })?;
        self.id = None;
        Ok(())
    }
}

impl Drop for ObjectUpload {
    fn drop(&mut self) {
        if let Some(id) = self.id.take() {
            let key = self.key.clone();
            // After a failure, the bucket's lifecycle rule removes the parts.
            let _ = self.driver.call(ABORT_TIMEOUT, |s3| async move {
                s3.abort_multipart(&key, &id).await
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
