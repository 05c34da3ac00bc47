//! Loads the credentials again that a member reads only when it starts. A file that an operator
//! has deleted or broken would otherwise show first when the member cannot start.
//!
//! The listeners' TLS files and the key file are reloaded in use, and report their own failures.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{path::PathBuf, time::Duration};

use quoin_base::config::{AuthToken, ServerConfig};
use quoin_base::{blocking, error_chain::error_chain, telemetry::metrics::SourceKind};
use quoin_state::auth::AuthStore;

use super::root_user;
use crate::{peer::SourceDialer, service::Context};

const INTERVAL: Duration = Duration::from_secs(10);

/// Starts a check for each flag that names such files.
pub(super) fn spawn_checks(config: &Arc<ServerConfig>, context: &Context) {
    let (own, file) = (Arc::clone(config), &config.extended().root_password_file);
    let load = move || root_user::password(&own).map(drop);
    spawn(
        context,
        "root-password-file",
        std::slice::from_ref(file),
        load,
    );
    if let AuthToken::Jwt(jwt) = &config.auth_token {
        let own = Arc::clone(config);
        let files = [jwt.public_key.clone(), jwt.private_key.clone()];
        spawn(context, "auth-token", &files, move || {
            AuthStore::configured(&own).map(drop)
        });
    }
    if let Some(follow) = config.extended().follow.clone() {
        let (certificate, key) = follow.identity.clone().unzip();
        let files = [certificate, key, follow.trusted_ca.clone()];
        spawn(context, "follow", &files, move || {
            SourceDialer::new(&follow).map(drop)
        });
    }
}

fn spawn<E: std::error::Error + Send + 'static>(
    context: &Context,
    flag: &'static str,
    files: &[Option<PathBuf>],
    load: impl Fn() -> Result<(), E> + Clone + Send + 'static,
) {
    // A pipe can be read only once, and the supervisor makes a new one for the next start.
    let is_pipe = |path: &PathBuf| path.exists() && !path.is_file();
    if files.iter().all(Option::is_none) || files.iter().flatten().any(is_pipe) {
        return;
    }
    let is_failing = Arc::new(AtomicBool::new(false));
    let exported = Arc::clone(&is_failing);
    context.metrics.add_source(
        SourceKind::Gauge,
        "quoin_credential_file_failing",
        "1 while a file of this flag cannot be loaded, so that the member would not start.",
        &[("flag", flag)],
        move || f64::from(exported.load(Ordering::Relaxed)),
    );
    let checks = async move {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let Ok(loaded) = blocking::spawn(load.clone()).await else {
                return;
            };
            let was_failing = is_failing.swap(loaded.is_err(), Ordering::Relaxed);
            if let (Err(error), false) = (loaded, was_failing) {
                let error = error_chain(&error);
                tracing::error!(
                    flag,
                    error,
                    "cannot load a credential; fix it before a restart"
                );
            }
        }
    };
    context
        .tasks
        .spawn_until_stopped("credential files", checks);
}
