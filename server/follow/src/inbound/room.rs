//! Holds the source's changes back while the copy fills the leader's volume.
//!
//! Only the source's quota limits a copy. Members with equal volumes would fill them together, and
//! could then neither start nor be promoted. As for NOSPACE, other files on the volume are no
//! reason to stop: a member that they crowd out leaves the work to the others.

use quoin_base::blocking;
use tokio::time::sleep;

use crate::error::Result;
use crate::member::{Concern, TICK};
use crate::session::Session;

/// Ends the concern with the wait, which a promotion may cut short.
struct Waiting<'a>(&'a Session);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.set_concern(Concern::FullVolume, None);
    }
}

pub(super) async fn is_lacking(session: &Session) -> Result<bool> {
    if !session.backend.fills_volume() {
        return Ok(false);
    }
    let backend = session.backend.clone();
    Ok(blocking::spawn(move || backend.is_nearly_full()).await?)
}

/// Returns once the volume has grown, or an earlier compaction has freed some of it.
pub(super) async fn wait(session: &Session) -> Result<()> {
    let mut waiting = None;
    while is_lacking(session).await? {
        waiting.get_or_insert_with(|| {
            let text = format!(
                "replication is paused, because the copy fills the volume of member {:x}; enlarge \
                 the members' volumes",
                session.member_id
            );
            tracing::error!("{text}");
            session.set_concern(Concern::FullVolume, Some(text));
            Waiting(session)
        });
        sleep(TICK).await;
    }
    Ok(())
}
