//! Refuses a request that would stop a member of an older release.

use quoin_state::cluster::Feature;
use tonic::Status;

use crate::service::{Context, status};

impl Context {
    /// Succeeds if every member can apply commands that use `feature`.
    ///
    /// # Errors
    /// The read barrier fails, or the status names the members to upgrade.
    pub(crate) async fn require_feature(&self, feature: Feature) -> Result<(), Status> {
        self.linearize().await?;
        let mut outdated = self.members();
        outdated.retain(|member| self.cluster.lacks(member, feature));
        match outdated.is_empty() {
            true => Ok(()),
            false => Err(status::members_outdated(feature, &outdated)),
        }
    }
}
