//! Warns while data that etcd protected is served without authentication.

use std::time::Duration;

use quoin_state::auth::AuthStore;

/// Time between two warnings.
const INTERVAL: Duration = Duration::from_secs(3600);

/// Runs until dropped.
pub(crate) async fn run(auth: AuthStore) {
    let mut changes = auth.subscribe();
    loop {
        if auth.state().is_suspended() {
            tracing::warn!(
                "authentication is NOT enforced: this data was imported with --accept-no-auth, so \
                 every client can read and write all keys; `quoinctl auth enable` enforces the \
                 imported users and roles, `quoinctl auth disable` ends this warning"
            );
            tokio::time::sleep(INTERVAL).await;
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}
