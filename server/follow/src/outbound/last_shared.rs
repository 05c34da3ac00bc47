//! Tells the etcd that this cluster has left from an older one that has reached its revision again.
//!
//! The two differ in the last revision that they seem to share. A promotion compacts that revision
//! here, so a note keeps its digest, and the state of the users.

use std::sync::Arc;

use super::backlog::{self, READ_BYTES};
use super::strays::History;
use crate::error::{Error, Result};
use crate::source::{Connection, has_same_auth};
use crate::{member::Local, notes::Note, session::Session};

pub(crate) const OTHER_HISTORY: &str = "etcd seems to have lost history, and may have writes that \
    this cluster lacks; compare all keys before you stop it and remove --follow";
pub(super) const OTHER_USERS: &str = "etcd's users or roles have changed since this cluster \
    copied them; compare them before you stop it and remove --follow";

/// Commits the note for `revision`, the last that this cluster has from etcd.
pub(crate) async fn note(local: &Local, revision: i64) -> Result<()> {
    let (is_on, users) = (u8::from(local.auth.is_enforced()), local.auth.revision());
    // A record that cannot be read must not prevent a failover.
    let digest = own_digest(local, revision)
        .await
        .ok()
        .flatten()
        .unwrap_or(0);
    let text = format!("{revision} {digest} {is_on} {users}");
    Note::LastShared.write(local, &text).await
}

/// Whether `etcd`, which is taken to have this history up to `shared`, differs in that revision.
pub(super) async fn differs(
    session: &Session,
    etcd: &Arc<Connection>,
    shared: i64,
) -> Result<bool> {
    let own = match read_note(session) {
        Some([revision, digest @ (1..), ..]) if revision == shared.unsigned_abs() => Some(digest),
        _ => own_digest(session, shared).await?,
    };
    // A watch that begins at the compact revision lacks its deletions before etcd 3.5.16.
    if let Some(own) = own
        && etcd.revision().await? >= shared
        && etcd.compact_revision_above(shared - 1).await?.is_none()
    {
        let mut history = History::open(session, etcd, shared - 1).await?;
        return Ok(history.next().await?.digest() != own);
    }
    Ok(false)
}

/// Whether etcd's users or roles have changed, which its fence does not prevent.
pub(super) async fn has_other_users(local: &Local, etcd: &Connection) -> Result<bool> {
    let is_same = match read_note(local) {
        // This cluster's own cannot change meanwhile.
        _ if local.mark().has_way_back() => local.has_users_of(etcd).await?,
        Some([.., is_on, users]) if !Note::Difference.is_set(local) => {
            has_same_auth(local.link()?, etcd, (is_on == 1, users)).await?
        }
        _ => true,
    };
    Ok(!is_same)
}

fn read_note(local: &Local) -> Option<[u64; 4]> {
    let text = Note::LastShared.read(local);
    let numbers: Option<Vec<u64>> = text.split(' ').map(|it| it.parse().ok()).collect();
    numbers?.try_into().ok()
}

/// `None` if `revision` is compacted, has no records, or is too large to fetch from etcd again.
async fn own_digest(local: &Local, revision: i64) -> Result<Option<u64>> {
    match backlog::read(&local.store, (revision - 1).max(1), revision).await {
        Ok(read) => Ok(read
            .first()
            .filter(|it| it.bytes <= READ_BYTES)
            .map(backlog::Revision::digest)),
        Err(Error::Compacted(_) | Error::TooLarge(_)) => Ok(None),
        Err(error) => Err(error),
    }
}
