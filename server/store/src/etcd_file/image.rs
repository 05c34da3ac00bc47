//! A snapshot file's content without a store: read as records and rows, and written from them.
//!
//! An extract from an archive passes through here, so it needs neither an index nor an engine.

use std::{collections::BTreeMap, io, ops::ControlFlow};

use bytes::Bytes;
use quoin_base::revision::Revision;

use super::export::{put_history, put_record, save_image};
use super::file::Walk;
use super::layout::{
    ALARM, AUTH, AUTH_ROLES, AUTH_USERS, CLUSTER, CONSISTENT_INDEX, KEY, LEASE, MEMBERS,
    MEMBERS_REMOVED, META,
};
use super::record::{self, Change};
use super::{EtcdFile, ExportError, Import, ImportError, Provenance};
use crate::backend::{AUTH_ENFORCED_ROW, Table};
use crate::bbolt::{Builder, WriteError};
use crate::mvcc::change_set::DATA_TABLES;

/// Takes records as the store encodes them, in revision order, until it breaks.
pub type VisitRecord<'a> = &'a mut dyn FnMut(Revision, &Bytes) -> ControlFlow<()>;

/// The data of a snapshot file apart from its records.
#[derive(Clone, PartialEq, Eq)]
pub struct Image {
    /// The newest revision.
    pub revision: i64,
    /// `None` if the store was never compacted.
    pub compact_revision: Option<i64>,
    /// Leases, users, roles and the state of authentication.
    pub rows: BTreeMap<(Table, Bytes), Bytes>,
}

impl Image {
    /// Reads and checks everything but the records.
    ///
    /// # Errors
    /// The file is damaged, or not one of etcd's.
    pub fn read(file: &EtcdFile) -> Result<Self, ImportError> {
        let import = Import::read(file)?;
        let rows = import
            .rows
            .into_iter()
            .filter(|(table, ..)| DATA_TABLES.contains(table));
        Ok(Self {
            revision: import.revision,
            compact_revision: import.compact_revision,
            rows: rows
                .map(|(table, key, value)| ((table, key), value))
                .collect(),
        })
    }

    /// Writes a portable snapshot file without alarms, and returns its length. `records` is called
    /// twice, and must both times pass exactly the records that compaction keeps. Blocks.
    ///
    /// # Errors
    /// `records` failed, or the file cannot be written.
    pub fn save(
        &self,
        provenance: &Provenance,
        records: &dyn Fn(VisitRecord<'_>) -> Result<(), ExportError>,
        out: &mut dyn io::Write,
    ) -> Result<u64, ExportError> {
        let fill = |out: &mut Builder<'_>| {
            out.bucket(ALARM)?;
            self.fill_table(AUTH, Table::Auth, out)?;
            self.fill_table(AUTH_ROLES, Table::AuthRoles, out)?;
            self.fill_table(AUTH_USERS, Table::AuthUsers, out)?;
            out.bucket(CLUSTER)?;
            self.fill_keys(records, out)?;
            self.fill_table(LEASE, Table::Lease, out)?;
            out.bucket(MEMBERS)?;
            out.bucket(MEMBERS_REMOVED)?;
            out.bucket(META)?;
            // Every restore replaces the index.
            out.row(CONSISTENT_INDEX, &1_u64.to_be_bytes())?;
            Ok(put_history(self.compact_revision, Some(provenance), out)?)
        };
        save_image(&fill, out)
    }

    fn fill_table(
        &self,
        bucket: &[u8],
        table: Table,
        out: &mut Builder<'_>,
    ) -> Result<(), WriteError> {
        out.bucket(bucket)?;
        let rows = self.rows.range((table, Bytes::new())..);
        rows.take_while(|((of, _), _)| *of == table)
            .filter(|((_, key), _)| table != Table::Auth || key != AUTH_ENFORCED_ROW)
            .try_for_each(|((_, key), value)| out.row(key, value))
    }

    fn fill_keys(
        &self,
        records: &dyn Fn(VisitRecord<'_>) -> Result<(), ExportError>,
        out: &mut Builder<'_>,
    ) -> Result<(), ExportError> {
        out.bucket(KEY)?;
        let (mut written, mut last) = (Ok(()), 1);
        records(&mut |revision, encoded| {
            (written, last) = (put_record(revision, encoded, out), revision.main);
            match written {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        })?;
        written?;
        // An empty row keeps revisions that an earlier restore skipped from being used again.
        if Some(self.revision) > self.compact_revision.max(Some(last)) {
            out.row(&Revision::new(self.revision, 0).to_key(), &[])?;
        }
        Ok(())
    }
}

/// Omits the rows' values, which include password hashes.
impl std::fmt::Debug for Image {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Image")
            .field("revision", &self.revision)
            .field("compact_revision", &self.compact_revision)
            .field("rows", &self.rows.keys())
            .finish()
    }
}

impl EtcdFile {
    /// The revisions to which restores have bumped the store, ascending. Each has an empty row,
    /// and etcd never compacts the last one. Blocks.
    ///
    /// # Errors
    /// The file is damaged.
    #[doc(hidden)]
    pub fn bumps(&self) -> Result<Vec<i64>, ImportError> {
        let mut bumps = Vec::new();
        self.for_each(self.needed("key")?, &mut |row, value| {
            if let (Ok((revision, false)), []) = (record::decode_key(row), value) {
                bumps.push(revision.main);
            }
            Ok(())
        })?;
        Ok(bumps)
    }

    /// Passes every record to `visit`, and returns whether that broke. Blocks.
    ///
    /// # Errors
    /// The file is damaged.
    #[doc(hidden)]
    pub fn for_each_record(&self, visit: VisitRecord<'_>) -> Result<ControlFlow<()>, ImportError> {
        let walked = self.for_each(self.needed("key")?, &mut |row, value| {
            let bad = |reason: &str| Walk::Row(row.to_vec(), reason.to_owned());
            let (revision, is_tombstone) = record::decode_key(row).map_err(bad)?;
            let flow = match record::decode(revision, is_tombstone, value).map_err(bad)? {
                Change::Put(record) => visit(revision, record.encoded()),
                Change::Tombstone { key } => {
                    visit(revision, &record::tombstone(&key, revision.main).into())
                }
                Change::Nothing => ControlFlow::Continue(()),
            };
            flow.continue_value()
                .ok_or(Walk::Other(ImportError::Receiver))
        });
        match walked {
            Err(ImportError::Receiver) => Ok(ControlFlow::Break(())),
            walked => walked.map(ControlFlow::Continue),
        }
    }
}
