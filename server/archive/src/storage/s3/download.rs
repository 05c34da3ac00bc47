//! Reads an object as its consumer asks for it. One chunk is in memory.

use std::{io, sync::Arc};

use bytes::{Buf, Bytes};
use futures_util::{TryStreamExt, stream::BoxStream};
use object_store::{GetOptions, GetRange, ObjectStore, path::Path};

use super::driver::{Driver, TIMEOUT};
use super::transport::Download;

pub(super) struct ObjectDownload {
    driver: Arc<Driver>,
    /// `None` after a failure.
    body: Option<BoxStream<'static, object_store::Result<Bytes>>>,
    chunk: Bytes,
}

impl ObjectDownload {
    pub(super) fn open(driver: Arc<Driver>, key: Path, offset: u64) -> io::Result<Self> {
        let range = (offset > 0).then_some(GetRange::Offset(offset));
        let mut options = GetOptions::default().with_range(range);
        options.extensions.insert(Download);
        let body = driver.call(TIMEOUT, |s3| async move {
            Ok(Some(s3.get_opts(&key, options).await?.into_stream()))
        })?;
        Ok(Self {
            driver,
            body,
            chunk: Bytes::new(),
        })
    }
}

impl io::Read for ObjectDownload {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let body = self.body.take();
            let mut body = body.ok_or_else(|| io::Error::other("an earlier read failed"))?;
            let next = |_| async move { Ok((body.try_next().await?, Some(body))) };
            let chunk;
            (chunk, self.body) = self.driver.call(TIMEOUT, next)?;
            let Some(chunk) = chunk else { break };
            self.chunk = chunk;
        }
        (&mut self.chunk).reader().read(out)
    }
}
