//! The store as a file of etcd.
//!
//! Everything comes from one view, which both passes over the rows read: nothing
//! is copied aside, and what happens meanwhile is not in the file. Compaction waits
//! for the first pass only, so a slow client does not hold it up.

use std::io;
use std::ops::ControlFlow;

use quoin_base::revision::Revision;
use quoin_base::version;
use quoin_proto::etcdserverpb::Member;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use super::layout::{
    ALARM, AUTH, AUTH_ROLES, AUTH_USERS, CLUSTER, CLUSTER_VERSION, CONF_STATE, CONSISTENT_INDEX,
    FINISHED_COMPACT_REVISION, KEY, LEASE, MEMBERS, MEMBERS_REMOVED, META, REMOVED,
    SCHEDULED_COMPACT_REVISION, STORAGE_VERSION, TERM, TOMBSTONE_MARK,
};
use super::portable::is_portable;
use super::{ExportError, Provenance};
use crate::backend::{AUTH_ENFORCED_ROW, Table};
use crate::bbolt::{self, Builder, Layout, WriteError};
use crate::mvcc::{KeptHistory, ReadTransaction, record};

/// A state that can be written out.
pub struct Export {
    view: KeptHistory,
    members: Vec<Member>,
    is_portable: bool,
    is_cancelled: Box<dyn Fn() -> bool + Send>,
}

impl std::fmt::Debug for Export {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Export")
            .field("view", &self.view)
            .finish_non_exhaustive()
    }
}

impl Export {
    /// What `view` sees; `members` as clients see them, whom a restore replaces.
    #[must_use]
    pub fn new(view: ReadTransaction, members: Vec<Member>) -> Self {
        Self {
            view: KeptHistory::new(view),
            members,
            is_portable: false,
            is_cancelled: Box::new(|| false),
        }
    }

    /// Asks now and then whether to stop, in both passes.
    #[must_use]
    pub fn cancelled_by(mut self, is_cancelled: impl Fn() -> bool + Send + 'static) -> Self {
        self.is_cancelled = Box::new(is_cancelled);
        self
    }

    /// Leaves out the rows that tie the file to this cluster and to etcd 3.7, so that every etcd
    /// from 3.4 on starts on it.
    #[must_use]
    pub fn portable(mut self) -> Self {
        self.is_portable = true;
        self
    }

    /// Storage version that the file names, for tools.
    #[must_use]
    pub fn storage_version(&self) -> &'static str {
        version::STORAGE
    }

    /// First pass: where everything goes. Blocks on disk reads.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn measure(&self) -> Result<Layout, ExportError> {
        bbolt::measure(|builder| self.fill(builder))
    }

    /// Second pass: hands the image to `sink`, a page or more at a time. Blocks on
    /// disk reads. The SHA-256 is the caller's.
    ///
    /// # Errors
    /// The store cannot be read, or the sink broke off.
    pub fn write(
        &self,
        layout: &Layout,
        sink: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), ExportError> {
        bbolt::write(layout, |builder| self.fill(builder), sink)
    }

    /// Both passes, into a file with its SHA-256; returns the length. Blocks.
    ///
    /// # Errors
    /// The store cannot be read, or the file cannot be written.
    pub fn save(&self, out: &mut dyn io::Write) -> Result<u64, ExportError> {
        save_image(&|builder| self.fill(builder), out)
    }

    /// The second pass of [`Self::save`].
    ///
    /// # Errors
    /// As [`Self::save`].
    pub fn save_measured(
        &self,
        layout: &Layout,
        out: &mut dyn io::Write,
    ) -> Result<u64, ExportError> {
        save_measured_image(layout, &|builder| self.fill(builder), out)
    }

    /// Everything, in bucket order.
    fn fill(&self, out: &mut Builder<'_>) -> Result<(), ExportError> {
        out.bucket(ALARM)?;
        for (key, value) in self.view.backend().rows(Table::Alarm) {
            // One with a value concerns one member, here; etcd would take it for an
            // alarm that stops the cluster.
            if value.is_empty() {
                out.row(&key, &value)?;
            }
        }
        out.bucket(AUTH)?;
        for (key, value) in self.view.backend().rows(Table::Auth) {
            if key != AUTH_ENFORCED_ROW {
                out.row(&key, &value)?;
            }
        }
        self.copy(AUTH_ROLES, Table::AuthRoles, out)?;
        self.copy(AUTH_USERS, Table::AuthUsers, out)?;
        out.bucket(CLUSTER)?;
        if let Some(version) = self.view.backend().row(Table::Cluster, CLUSTER_VERSION) {
            self.cluster_row(CLUSTER, CLUSTER_VERSION, &version, out)?;
        }
        self.fill_keys(out)?;
        self.copy(LEASE, Table::Lease, out)?;
        self.fill_members(out)?;
        self.fill_meta(out)
    }

    /// A bucket whose rows are those of a table.
    fn copy(&self, bucket: &[u8], table: Table, out: &mut Builder<'_>) -> Result<(), ExportError> {
        out.bucket(bucket)?;
        for (key, value) in self.view.backend().rows(table) {
            out.row(&key, &value)?;
        }
        Ok(())
    }

    fn fill_keys(&self, out: &mut Builder<'_>) -> Result<(), ExportError> {
        out.bucket(KEY)?;
        let mut result = Ok(());
        let mut last = 0;
        let mut count = 0_u64;
        self.view.for_each_kept(&mut |revision, encoded| {
            count += 1;
            last = revision.main;
            result = if count.is_multiple_of(RECORDS_PER_LOOK) && (self.is_cancelled)() {
                Err(WriteError::Stopped)
            } else {
                put_record(revision, encoded, out)
            };
            match result {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        })?;
        result?;
        // Revisions that were skipped, or whose last change was compacted away,
        // must not be given out again.
        let revision = self.view.stored_revision();
        let compact_revision = self.view.stored_compact_revision()?.unwrap_or(0);
        if revision > last.max(compact_revision).max(FIRST_REVISION) {
            out.row(&Revision::new(revision, 0).to_key(), &[])?;
        }
        Ok(())
    }

    fn fill_members(&self, out: &mut Builder<'_>) -> Result<(), ExportError> {
        let named = self.members.iter().map(|member| (hex(member.id), member));
        let mut named: Vec<_> = named.collect();
        named.sort_by(|one, other| one.0.cmp(&other.0));
        out.bucket(MEMBERS)?;
        for (id, member) in named {
            self.cluster_row(MEMBERS, id.as_bytes(), member_json(member).as_bytes(), out)?;
        }
        let removed = self.view.backend().rows(Table::MembersRemoved).into_iter();
        let removed = removed.filter_map(|(key, _)| Some(u64::from_be_bytes(*key.first_chunk()?)));
        let mut removed: Vec<_> = removed.map(hex).collect();
        removed.sort();
        out.bucket(MEMBERS_REMOVED)?;
        for id in removed {
            self.cluster_row(MEMBERS_REMOVED, id.as_bytes(), REMOVED, out)?;
        }
        Ok(())
    }

    fn fill_meta(&self, out: &mut Builder<'_>) -> Result<(), ExportError> {
        let applied = self.view.backend().applied();
        let (index, term) = applied.map_or((0, 0), |applied| (applied.index, applied.term));
        out.bucket(META)?;
        let conf_state = conf_state_json(&self.members);
        self.cluster_row(META, CONF_STATE, conf_state.as_bytes(), out)?;
        out.row(CONSISTENT_INDEX, &index.to_be_bytes())?;
        let provenance = Provenance::of_state(self.view.backend()).filter(|_| !self.is_portable);
        put_history(
            self.view.stored_compact_revision()?,
            provenance.as_ref(),
            out,
        )?;
        self.cluster_row(META, STORAGE_VERSION, version::STORAGE.as_bytes(), out)?;
        self.cluster_row(META, TERM, &term.to_be_bytes(), out)?;
        Ok(())
    }

    /// Writes a row that describes the cluster, unless the file is portable and so omits it.
    fn cluster_row(
        &self,
        bucket: &[u8],
        key: &[u8],
        value: &[u8],
        out: &mut Builder<'_>,
    ) -> Result<(), WriteError> {
        if self.is_portable && !is_portable(bucket, key) {
            return Ok(());
        }
        out.row(key, value)
    }
}

/// Runs `fill` once to measure and once to write, appends the SHA-256, and returns the length.
pub(super) fn save_image(
    fill: &dyn Fn(&mut Builder<'_>) -> Result<(), ExportError>,
    out: &mut dyn io::Write,
) -> Result<u64, ExportError> {
    save_measured_image(&bbolt::measure(fill)?, fill, out)
}

fn save_measured_image(
    layout: &Layout,
    fill: &dyn Fn(&mut Builder<'_>) -> Result<(), ExportError>,
    out: &mut dyn io::Write,
) -> Result<u64, ExportError> {
    let mut hasher = Sha256::new();
    let mut written = Ok(());
    let image = bbolt::write(layout, fill, &mut |bytes| {
        hasher.update(bytes);
        written = out.write_all(bytes);
        match written {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    });
    written?;
    image?;
    let hash = hasher.finalize();
    out.write_all(&hash)?;
    Ok(layout.image_bytes() + hash.len() as u64)
}

/// The rows of the bucket `meta` that describe the history, in key order.
pub(super) fn put_history(
    compact_revision: Option<i64>,
    provenance: Option<&Provenance>,
    out: &mut Builder<'_>,
) -> Result<(), WriteError> {
    // What compaction removes is not in the file: it is finished.
    let compacted = compact_revision.map(|revision| Revision::new(revision, 0).to_key());
    compacted.map_or(Ok(()), |it| out.row(FINISHED_COMPACT_REVISION, &it))?;
    provenance.map_or(Ok(()), |it| it.write(out))?;
    compacted.map_or(Ok(()), |it| out.row(SCHEDULED_COMPACT_REVISION, &it))
}

pub(super) fn put_record(
    revision: Revision,
    encoded: &[u8],
    out: &mut Builder<'_>,
) -> Result<(), WriteError> {
    let key = revision.to_key();
    if record::is_tombstone(encoded) {
        let mut marked = key.to_vec();
        marked.push(TOMBSTONE_MARK);
        return out.row(&marked, record::tombstone_key_part(encoded));
    }
    out.row(&key, encoded)
}

fn hex(id: u64) -> String {
    format!("{id:x}")
}

/// A member as etcd stores it. Fields and order: etcd 3.7.
fn member_json(member: &Member) -> String {
    let mut fields = Map::new();
    fields.insert("id".to_owned(), json!(member.id));
    fields.insert("peerURLs".to_owned(), json!(member.peer_urls));
    if member.is_learner {
        fields.insert("isLearner".to_owned(), json!(true));
    }
    if !member.name.is_empty() {
        fields.insert("name".to_owned(), json!(member.name));
    }
    if !member.client_urls.is_empty() {
        fields.insert("clientURLs".to_owned(), json!(member.client_urls));
    }
    Value::Object(fields).to_string()
}

/// Who votes, as etcd's Raft stores it. Fields and order: etcd 3.7.
fn conf_state_json(members: &[Member]) -> String {
    let ids = |learners: bool| -> Vec<u64> {
        let wanted = members
            .iter()
            .filter(|member| member.is_learner == learners);
        let mut ids: Vec<_> = wanted.map(|member| member.id).collect();
        ids.sort_unstable();
        ids
    };
    let mut fields = Map::new();
    fields.insert("voters".to_owned(), json!(ids(false)));
    if !ids(true).is_empty() {
        fields.insert("learners".to_owned(), json!(ids(true)));
    }
    fields.insert("auto_leave".to_owned(), json!(false));
    Value::Object(fields).to_string()
}

/// Records between two questions whether to stop.
const RECORDS_PER_LOOK: u64 = 1024;
/// Revision of a store into which nothing was written.
const FIRST_REVISION: i64 = 1;
