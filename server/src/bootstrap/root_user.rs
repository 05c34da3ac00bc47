//! `--root-password-file`: the member enables authentication before it serves any client.

use std::io::{self, Read};
use std::{fs::File, path::Path, time::Duration};

use quoin_base::{backoff::Backoff, config::ServerConfig};
use quoin_proto::etcdserverpb as pb;
use quoin_proto::server::etcdserverpb::auth_server::Auth;
use tonic::{Code, Request, Status};

use super::start_error::StartError;
use crate::service::{AuthService, Context};

const ROOT: &str = "root";
/// bcrypt takes no more.
const PASSWORD_BYTES_MAX: usize = 72;
const RETRIES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// The file's text, if the flag is set.
pub(super) fn password(config: &ServerConfig) -> Result<Option<String>, StartError> {
    let Some(path) = &config.extended().root_password_file else {
        return Ok(None);
    };
    let read = read_password(path, config.extended().is_root_password_verbatim);
    read.map(Some).map_err(|source| StartError::RootPassword {
        path: path.display().to_string(),
        source,
    })
}

fn read_password(path: &Path, is_verbatim: bool) -> io::Result<String> {
    let text = io::read_to_string(File::open(path)?.take(2 * PASSWORD_BYTES_MAX as u64))?;
    let password = text.trim_end_matches(|it| !is_verbatim && matches!(it, '\r' | '\n'));
    match password.len() {
        1..=PASSWORD_BYTES_MAX => Ok(password.to_owned()),
        _ => Err(io::Error::other(format!(
            "the password must have 1 to {PASSWORD_BYTES_MAX} bytes"
        ))),
    }
}

/// Returns once authentication is on. While the users are those of a source, it leaves that to a
/// task.
pub(super) async fn enable(context: &Context, password: String) {
    if context.has_own_users() {
        return enable_now(context, &password).await;
    }
    let later = context.clone();
    context.tasks.spawn_until_stopped("root user", async move {
        later.applied.wait_until(|| later.has_own_users()).await;
        enable_now(&later, &password).await;
    });
}

async fn enable_now(context: &Context, password: &str) {
    let is_due = || context.has_own_users() && !context.auth.is_enforced();
    let mut retries = RETRIES;
    while is_due() {
        match try_enable(context, password).await {
            Ok(()) => tracing::info!("enabled authentication, as --root-password-file asks"),
            Err(status) if is_due() => {
                let error = status.message();
                tracing::warn!(
                    error,
                    "clients have to wait: cannot enable authentication yet"
                );
                tokio::time::sleep(retries.next_pause()).await;
            }
            // Another member was quicker.
            Err(_) => {}
        }
    }
}

async fn try_enable(context: &Context, password: &str) -> Result<(), Status> {
    let auth = AuthService::new(context.clone());
    // Without client certificates nobody could log in as this root, and the API cannot give it a
    // password.
    if context.auth.state().is_passwordless(ROOT) {
        let user = pb::AuthUserDeleteRequest { name: ROOT.into() };
        auth.user_delete(Request::new(user)).await?;
    }
    // An existing root keeps its password. Any other such refusal fails a later step.
    let unless_present = |status: Status| match status.code() {
        Code::FailedPrecondition => Ok(()),
        _ => Err(status),
    };
    let user = pb::AuthUserAddRequest {
        name: ROOT.into(),
        password: password.into(),
        ..Default::default()
    };
    let added = auth.user_add(Request::new(user)).await;
    added.map(drop).or_else(unless_present)?;
    let role = pb::AuthRoleAddRequest { name: ROOT.into() };
    let added = auth.role_add(Request::new(role)).await;
    added.map(drop).or_else(unless_present)?;
    let grant = pb::AuthUserGrantRoleRequest {
        user: ROOT.into(),
        role: ROOT.into(),
    };
    auth.user_grant_role(Request::new(grant)).await?;
    auth.auth_enable(Request::new(pb::AuthEnableRequest {}))
        .await
        .map(drop)
}
