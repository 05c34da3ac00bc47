//! The portable form of a snapshot, which etcd 3.4 to 3.7 all restore and serve.
//!
//! It has the data and lacks the rows that describe the cluster which wrote it. etcd 3.6 exits on
//! a newer `clusterVersion` or `storageVersion`. The restore of 3.4 keeps `members`, `term` and
//! `confState` without updating them, so a later upgrade or adoption would read stale values.
//! Every release recreates the rows that it needs. Source: etcd 3.4.23, 3.5.16, 3.6.18, 3.7.3.

use std::io;

use super::export::save_image;
use super::file::Walk;
use super::layout::{
    CLUSTER, CONF_STATE, MEMBERS, MEMBERS_REMOVED, META, PROVENANCE, STORAGE_VERSION, TERM,
};
use super::{EtcdFile, ExportError, ImportError};
use crate::bbolt::{Bucket, Builder};

impl EtcdFile {
    /// Writes a portable copy with its SHA-256, and returns the length. Blocks.
    ///
    /// # Errors
    /// This file is damaged, or the copy cannot be written.
    pub fn save_portable(&self, out: &mut dyn io::Write) -> Result<u64, ExportError> {
        let fill = |builder: &mut Builder<'_>| {
            let mut buckets = self.buckets().iter();
            buckets.try_for_each(|bucket| self.copy_portable(bucket, builder))
        };
        save_image(&fill, out)
    }

    fn copy_portable(&self, bucket: &Bucket, out: &mut Builder<'_>) -> Result<(), ExportError> {
        out.bucket(bucket.name())?;
        let mut written = Ok(());
        let read = self.for_each(bucket, &mut |key, value| {
            if is_portable(bucket.name(), key) {
                written = out.row(key, value);
            }
            match written {
                Ok(()) => Ok(()),
                Err(_) => Err(Walk::Other(ImportError::Receiver)),
            }
        });
        written?;
        Ok(read?)
    }
}

/// Whether a portable file has this row.
pub(super) fn is_portable(bucket: &[u8], key: &[u8]) -> bool {
    match bucket {
        CLUSTER | MEMBERS | MEMBERS_REMOVED => false,
        META => ![CONF_STATE, PROVENANCE, STORAGE_VERSION, TERM].contains(&key),
        _ => true,
    }
}
