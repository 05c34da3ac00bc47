//! Reads an object as its consumer asks for it, and resumes after any break.
//!
//! Every answer must be of the version that the first one was, so that two are never spliced.

use std::{io, sync::Arc, time::Duration};

use bytes::{Buf, Bytes};
use futures_util::{TryStreamExt, stream::BoxStream};
use object_store::{GetOptions, GetRange, ObjectMeta, ObjectStore, path::Path};

use super::failure::{Failure, Kind};
use super::{driver::Driver, retry::Stage, transport::Download};

/// `open` reads this much, and can still begin again if the object is replaced. That covers a
/// head, which the leader replaces all the time.
const OPENING_BYTES: usize = 16 << 10;

const RESTARTS_MAX: usize = 3;

type Chunks = BoxStream<'static, object_store::Result<Bytes>>;

pub(super) struct ObjectDownload {
    driver: Arc<Driver>,
    key: Path,
    /// `None` before the first answer.
    version: Option<ObjectMeta>,
    /// `None` after a break.
    body: Option<Chunks>,
    /// The offset of the byte after `chunk`.
    offset: u64,
    chunk: Bytes,
}

impl ObjectDownload {
    pub(super) fn open(driver: Arc<Driver>, key: Path, offset: u64) -> io::Result<Self> {
        let mut download = Self {
            driver,
            key,
            version: None,
            body: None,
            offset,
            chunk: Bytes::new(),
        };
        let (mut opening, mut restarts_count) = (Vec::new(), 0);
        while opening.len() < OPENING_BYTES && !download.is_at_end() {
            match download.next_chunk(download.driver.stage()) {
                Ok(chunk) => opening.extend_from_slice(&chunk),
                Err(failure) if failure.kind == Kind::PastEnd => {
                    download.offset = u64::MAX;
                }
                Err(failure) if failure.kind == Kind::Replaced && restarts_count < RESTARTS_MAX => {
                    (download.version, download.offset) = (None, offset);
                    opening.clear();
                    restarts_count += 1;
                }
                Err(failure) => return Err(failure.into()),
            }
        }
        download.chunk = opening.into();
        Ok(download)
    }

    fn is_at_end(&self) -> bool {
        self.offset >= self.version.as_ref().map_or(u64::MAX, |it| it.size)
    }

    /// Each chunk is progress, so each has retries of its own.
    fn next_chunk(&mut self, stage: Stage) -> Result<Bytes, Failure> {
        let driver = Arc::clone(&self.driver);
        driver.retry(stage, driver.limits.stall, |timeout| {
            let mut body = self.body.take().map_or_else(|| self.request(timeout), Ok)?;
            if self.is_at_end() {
                return Ok(Bytes::new());
            }
            let next = |_| async move { Ok(body.try_next().await?.zip(Some(body))) };
            let Some((chunk, body)) = driver.attempt(timeout, next)? else {
                return Err(Failure::new(Kind::Unreachable, "S3 ended a download early"));
            };
            self.offset += chunk.len() as u64;
            self.body = Some(body);
            Ok(chunk)
        })
    }

    fn request(&mut self, timeout: Duration) -> Result<Chunks, Failure> {
        let range = (self.offset > 0).then_some(GetRange::Offset(self.offset));
        let (key, mut options) = (self.key.clone(), GetOptions::default().with_range(range));
        options.extensions.insert(Download);
        let answer = self.driver.attempt(
            timeout,
            |s3| async move { s3.get_opts(&key, options).await },
        );
        let Some(first) = self.version.as_ref().filter(|_| self.offset > 0) else {
            let answer = answer?;
            self.version = Some(answer.meta.clone());
            return Ok(answer.into_stream());
        };
        let problem = match answer {
            Err(failure) if failure.kind != Kind::PastEnd => return Err(failure),
            Ok(_) if first.e_tag.is_none() => {
                "a download broke, and cannot resume because the server sends no ETag; try again"
            }
            Ok(answer) if (&answer.meta.e_tag, answer.meta.size) == (&first.e_tag, first.size) => {
                return Ok(answer.into_stream());
            }
            _ => "the object was replaced during its download; try again",
        };
        Err(Failure::new(Kind::Replaced, problem))
    }
}

impl io::Read for ObjectDownload {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() && !self.is_at_end() {
            self.chunk = self.next_chunk(Stage::Transfer)?;
        }
        (&mut self.chunk).reader().read(out)
    }
}
