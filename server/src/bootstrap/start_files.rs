//! Checks the files that a member needs to open only when it starts. A file that an operator
//! has deleted or broken would otherwise show first when the member cannot start.
//!
//! It also checks two flags: a managed member's `--initial-cluster`, which counts only on an empty
//! volume, and `--force-new-cluster`, which acts again at the next start.
//! TLS files and the key file are reloaded in use, and report their own failures.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{
    fs::{File, OpenOptions},
    io,
    time::Duration,
};

use quoin_base::config::{AuthToken, InitialMember, LogOutput, ServerConfig};
use quoin_base::{blocking, error_chain::error_chain, telemetry::metrics::SourceKind};
use quoin_raft::Member;
use quoin_state::auth::AuthStore;

use super::{data_access, root_user};
use crate::service::Context;

/// Before the first check, and between two. The start has just used the files.
const FILE_PAUSES: [Duration; 2] = [Duration::from_secs(10); 2];
/// The start has not checked the flags, and a rolling restart asks for the status at once.
const FLAG_PAUSES: [Duration; 2] = [Duration::ZERO, Duration::from_secs(1)];
/// With the interval, this stays within the 30 s after which an operator may trust the status.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
const UNUSABLE: &str = "a file for the next start is unusable; fix it before a restart";

/// Starts a check for each flag that names such files.
pub(super) fn spawn_checks(config: &Arc<ServerConfig>, context: &Context) {
    let (member, log) = (config.member_directory(), config.wal_directory.clone());
    let check = move || data_access::check(&member, &log);
    repeat(context, "data-dir", UNUSABLE, FILE_PAUSES, check);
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
    if let Some(path) = config.extended().config_file.clone() {
        let files = [Some(path.clone())];
        spawn(context, "config-file", &files, move || {
            File::open(&path).map(drop)
        });
    }
    let outputs = config.logs.outputs.iter().filter_map(|it| match it {
        LogOutput::File(path) => Some(Some(path.clone())),
        _ => None,
    });
    for (flag, files) in [
        ("audit-log", vec![config.audit_log.clone()]),
        ("log-outputs", outputs.collect()),
    ] {
        let own = files.clone();
        let check = move || own.iter().flatten().try_for_each(|it| check_log(it));
        spawn(context, flag, &files, check);
    }
    check_flags(config, context);
}

fn check_flags(config: &Arc<ServerConfig>, context: &Context) {
    if config.force_new_cluster {
        let node = context.node.clone();
        let check = move || match node.membership().len() {
            ..=1 => Ok(()),
            count => Err(io::Error::other(format!("the cluster has {count} members"))),
        };
        let warning = "the next start would remove the other members, and lose the writes that \
                       only they have; restart this member without --force-new-cluster";
        repeat(context, "force-new-cluster", warning, FLAG_PAUSES, check);
    }
    if config.extended().manages_membership && !config.discovers() {
        let (own, node, id) = (
            Arc::clone(config),
            context.node.clone(),
            context.header.member_id,
        );
        let check = move || {
            let members = node.membership();
            // No leader has to agree with an only member. But its archive lets the host in its
            // flags restore, which may be the one that it has left.
            let is_compared = members.len() > 1 || own.extended().archive.is_some();
            let member = members
                .iter()
                .find(|it| is_compared && it.id == id)
                .cloned();
            check_own_entry(&own, member).map_err(io::Error::other)
        };
        let warning = "this member could not replace a lost disk; correct --initial-cluster, or \
                       the member list with `quoinctl member update`";
        repeat(context, "initial-cluster", warning, FLAG_PAUSES, check);
    }
}

/// On an empty volume, the member asks with its entry in the list to replace `member`. The leader
/// agrees only if their URLs are equal.
fn check_own_entry(config: &ServerConfig, member: Option<Member>) -> Result<(), String> {
    config.check_first_boot()?;
    let entry = (config.initial_cluster.iter()).find(|it| it.name == config.name);
    match (entry.map(InitialMember::peer_url_texts), member) {
        (Some(listed), Some(member)) if listed != member.peer_urls => Err(format!(
            "--initial-cluster has {} for this member, and the cluster has {}",
            listed.join(","),
            member.peer_urls.join(",")
        )),
        _ => Ok(()),
    }
}

/// Creates nothing, because logrotate may be between its rename and its own creation.
fn check_log(path: &Path) -> io::Result<()> {
    let checked = match OpenOptions::new().append(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            path.with_file_name(".").metadata().map(drop)
        }
        opened => opened.map(drop),
    };
    checked.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
}

/// Runs `check` to its end, because a second one would only block another thread on a hung volume.
pub(super) async fn checked<T>(
    flag: &'static str,
    check: impl Future<Output = T>,
    report_hang: impl FnOnce(),
) -> T {
    let mut running = std::pin::pin!(check);
    if let Ok(result) = tokio::time::timeout(CHECK_TIMEOUT, &mut running).await {
        return result;
    }
    tracing::error!(
        flag,
        "the check of a file hangs; mend the member's volumes before a restart"
    );
    report_hang();
    running.await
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
    repeat(context, flag, UNUSABLE, FILE_PAUSES, load);
}

fn repeat<E: std::error::Error + Send + 'static>(
    context: &Context,
    flag: &'static str,
    warning: &'static str,
    [delay, interval]: [Duration; 2],
    load: impl Fn() -> Result<(), E> + Clone + Send + 'static,
) {
    let is_failing = Arc::new(AtomicBool::new(false));
    let exported = Arc::clone(&is_failing);
    context.metrics.add_source(
        SourceKind::Gauge,
        "quoin_start_file_failing",
        "1 while this flag or a file of it is unusable, so that the member would not start.",
        &[("flag", flag)],
        move || f64::from(exported.load(Ordering::Relaxed)),
    );
    let checks = async move {
        for pause in std::iter::once(delay).chain(std::iter::repeat(interval)) {
            tokio::time::sleep(pause).await;
            let Ok(loaded) = checked(flag, blocking::spawn(load.clone()), || {
                is_failing.store(true, Ordering::Relaxed)
            })
            .await
            else {
                return;
            };
            let was_failing = is_failing.swap(loaded.is_err(), Ordering::Relaxed);
            if let (Err(error), false) = (loaded, was_failing) {
                let error = error_chain(&error);
                tracing::error!(flag, error, "{warning}");
            }
        }
    };
    context.tasks.spawn_until_stopped("start files", checks);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_check_that_hangs_is_reported_and_awaited() {
        let (release, volume) = tokio::sync::oneshot::channel();
        let check = tokio::time::timeout(2 * CHECK_TIMEOUT, volume);
        let result = checked("flag", check, || release.send(7).unwrap()).await;
        assert_eq!(result, Ok(Ok(7)));
    }
}
