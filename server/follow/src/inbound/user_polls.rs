//! Keeps the copy of etcd's users and roles current. Members refuse calls once it is too old.

use std::{convert::Infallible, sync::Arc};

use quoin_base::error_chain::error_chain;
use quoin_store::backend::Table;
use tokio::time::{Instant, sleep};

use super::{batches::commit_rows, follow::Following, snapshot::Snapshot};
use crate::error::{Error, Result};
use crate::member::{Concern, TICK};
use crate::{source::is_auth_on, users::AUTH_TABLES};

impl Following {
    /// Runs until dropped, and beside the other polls, which many leases can make slow.
    pub(super) async fn poll_users(&self) -> Infallible {
        let session = &self.session;
        let copies = async {
            loop {
                let failure = Box::pin(self.sync_users()).await.err();
                let text = |it| format!("cannot copy etcd's users and roles: {}", error_chain(&it));
                session.set_concern(Concern::Users, failure.map(text));
                session.set_concern(Concern::OpenPort, session.open_port());
                sleep(TICK).await;
            }
        };
        // Users that differ decide nothing while neither side enforces them.
        let switches = async {
            loop {
                sleep(3 * TICK).await;
                let (asked, current_at) =
                    (Instant::now(), session.figures.borrow().users_current_at);
                if current_at.is_none_or(|at| at.elapsed() > 2 * TICK)
                    && !session.auth.is_enforced()
                    && matches!(is_auth_on(&self.source).await, Ok(false))
                {
                    session.note_users_current(asked);
                }
            }
        };
        tokio::select! {
            biased;
            never = copies => never,
            never = switches => never,
        }
    }

    /// Copies users that differ at the same auth revision, which a restored etcd uses again.
    pub(crate) async fn verify_users(&self) -> Result<()> {
        let session = &self.session;
        if session.auth.revision() <= 1 {
            return Ok(());
        }
        // The polls go on during the download, or members would refuse their clients.
        let snapshot = self.download_users().await?;
        Snapshot::reset_backoff(session);
        let _alone = self.users_turn.lock().await;
        // At another auth revision, a poll takes a snapshot of its own.
        if snapshot
            .differences(session, &[Table::Auth])
            .rows
            .is_empty()
        {
            commit_rows(session, snapshot.differences(session, &AUTH_TABLES)).await?;
        }
        Ok(())
    }

    /// On the session's connection, the changes and the polls would wait behind the snapshot, and
    /// members would refuse their clients' writes and renewals meanwhile.
    async fn download_users(&self) -> Result<Arc<Snapshot>> {
        let (session, shared) = (&self.session, &*self.source);
        let own = session.link()?.connect_beside(shared).await.ok();
        // Each member of etcd 3.4 has its own hashes of the passwords.
        let own = own.filter(|it| it.member_id == shared.member_id);
        Snapshot::download(session, own.as_ref().unwrap_or(shared)).await
    }

    pub(crate) async fn sync_users(&self) -> Result<()> {
        let (session, etcd) = (&self.session, &self.source);
        let _alone = self.users_turn.lock().await;
        if !session.has_users_of(etcd).await? {
            // Only a snapshot has the password hashes.
            let snapshot = self.download_users().await?;
            let changes = snapshot.differences(session, &AUTH_TABLES);
            // A snapshot with changes ends the backoff even if etcd is ahead again, so that
            // frequent changes of users do not delay a revocation.
            if changes.rows.is_empty() && !session.has_users_of(etcd).await? {
                return Err(Error::AuthMismatch(etcd.endpoint.clone()));
            }
            commit_rows(session, changes).await?;
            session.note_users_current(snapshot.asked);
        }
        Snapshot::reset_backoff(session);
        Ok(())
    }
}
