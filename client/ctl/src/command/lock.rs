//! lock

use std::convert::Infallible;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::ExitStatus;
use std::time::Duration;

use quoin_client::recipe::{Mutex, MutexGuard};
use quoin_client::{Client, Error, Get, LeaseKeeper, Txn};
use tokio::signal::unix::{SignalKind, signal};

use crate::connect::{self, Patience};
use crate::descendants::Family;
use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;
use crate::output::{Printer, Reply, quote};
use crate::progress::Progress;
use crate::stop::{Stop, canceled, release, retry, warn_unreleased};

/// A signal to the whole group may end the command this long before it reaches this task.
const SIGNAL_DELAY: Duration = Duration::from_millis(20);
/// A command that has got the signal too has usually ended by then.
const EXIT_PATIENCE: Duration = Duration::from_secs(2);

/// The end of work during which the lock was not seen to be lost.
struct Finished {
    result: Result<(), Failure>,
    /// No member answered afterwards, so only the living lease speaks for the lock.
    is_cut_off: bool,
}

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let arguments = flags.arguments();
    let Some((name, command)) = arguments.split_first() else {
        let text = "lock takes a lock name argument and an optional command to execute";
        return Err(Failure::arguments(text));
    };
    let name = String::from_utf8_lossy(name);
    let ttl = u64::try_from(flags.integer("ttl")?).unwrap_or(0);
    let printer = connect::printer(flags)?;
    let client = connect::client(flags, Patience::Endless).await?;
    let lease = client.grant(Duration::from_secs(ttl)).await?;
    let mut keeper = client.keep_alive(lease).await?;
    // Until here nothing is held, and a signal ends the process by itself.
    let mut stop = Stop::new()?;
    let mutex = Mutex::new(&client, &name, lease);
    let finished = tokio::select! {
        guard = mutex.lock() => match guard {
            Ok(guard) if command.is_empty() => {
                hold(&client, printer, &guard, &mut keeper, &mut stop).await
            }
            Ok(guard) => execute(&client, &guard, &mut keeper, command, &mut stop).await,
            Err(error) => Err(error.into()),
        },
        _ = keeper.lost() => Err(expired()),
        () = stop.asked() => Err(canceled()),
    };
    let is_cut_off = finished.as_ref().is_ok_and(|it| it.is_cut_off);
    let result = finished.and_then(|it| it.result);
    if is_cut_off {
        warn_unreleased();
        crate::complain("Warning: if a standby was promoted, another holder may have run there");
        return result;
    }
    if !keeper.is_alive() {
        // The lock went with the lease, and there may be nobody to ask.
        return result;
    }
    let released = release(&client, lease).await;
    result.and(released)
}

/// Prints the key and waits for a signal. Leaves the release to the caller.
async fn hold(
    client: &Client,
    printer: Printer,
    guard: &MutexGuard,
    keeper: &mut LeaseKeeper,
    stop: &mut Stop,
) -> Result<Finished, Failure> {
    let show = async {
        let reply = client.get(Get::key(guard.key().clone())).await?;
        if reply.kvs.is_empty() {
            return Err(Failure::new(STATUS_ERROR, "lock lost on init"));
        }
        printer.print(&Reply::Get(reply))?;
        guard.lost().await;
        Err(expired())
    };
    tokio::select! {
        failed = show => failed,
        () = stop.asked() => Ok(Finished { result: Ok(()), is_cut_off: false }),
        _ = keeper.lost() => Err(expired()),
    }
}

fn is_by_signal(status: &ExitStatus) -> bool {
    status.code().is_none()
}

fn expired() -> Failure {
    Failure::new(STATUS_ERROR, "session expired")
}

/// Runs a command while the lock is held, and stops it if the lock is lost.
async fn execute(
    client: &Client,
    guard: &MutexGuard,
    keeper: &mut LeaseKeeper,
    words: &[Vec<u8>],
    stop: &mut Stop,
) -> Result<Finished, Failure> {
    if !keeper.is_alive() {
        return Err(expired());
    }
    let mut command = crate::program::program(words);
    command
        .env("ETCD_LOCK_KEY", OsStr::from_bytes(guard.key()))
        .env("ETCD_LOCK_REV", guard.header().revision.to_string())
        .env("ETCD_LOCK_CREATE_REV", guard.create_revision().to_string());
    // Before the spawn, so that it misses no signal.
    let signals = Stop::new()?;
    let (mut family, mut child) = Family::spawn(command).map_err(|error| {
        let name = quote(words.first().map_or(&[], Vec::as_slice));
        let reason = match error.kind() {
            std::io::ErrorKind::NotFound => "executable file not found in $PATH".to_owned(),
            _ => error.to_string(),
        };
        Failure::new(STATUS_ERROR, format!("exec: {name}: {reason}"))
    })?;
    // A hangup must not end the renewals of a command that survives it. After the spawn, so that
    // the command inherits what `nohup` has set.
    let mut hangups = signal(SignalKind::hangup());
    let command_id = child.id().unwrap_or_default();
    let finish = async {
        let status = tokio::select! {
            status = family.wait(&mut child) => status,
            never = explain_signal(signals, command_id) => match never {},
        };
        // A signal may have ended a shell whose workers still clean up.
        let is_signalled = tokio::select! {
            biased;
            () = stop.asked() => true,
            Some(()) = async { hangups.as_mut().ok()?.recv().await } => true,
            () = tokio::time::sleep(SIGNAL_DELAY) => status.as_ref().is_ok_and(is_by_signal),
        };
        if is_signalled {
            let _progress =
                Progress::start("waiting for the command's processes; Ctrl-C stops them");
            tokio::select! {
                () = family.wait_for_all(&child) => {}
                () = stop.asked() => {
                    family.stop(&mut child).await;
                    return Err(std::io::Error::other("a signal has stopped the command's work"));
                }
            }
        }
        status
    };
    let ended = tokio::select! {
        status = finish => Some(status),
        _ = keeper.lost() => None,
        () = guard.lost() => None,
    };
    // This process may have been paused while the lock was lost and the command ended.
    let mut stop = Stop::new()?;
    let is_held = match ended.is_some() && keeper.is_alive() {
        true => tokio::select! {
            is_held = is_held(client, guard) => is_held,
            () = stop.asked() => return Err(canceled()),
        },
        false => Some(Ok(false)),
    };
    let Some(status) = ended.filter(|_| !matches!(is_held, Some(Ok(false)))) else {
        let mut failure = expired();
        failure.diagnosis = match family.stop(&mut child).await {
            true => "Cause: the lock was lost while the command ran; the command has ended",
            false => "Cause: the lock was lost, and the command could not be stopped",
        }
        .to_owned()
            + "\nNext: check its work, because another holder may have run beside it";
        return Err(failure);
    };
    let is_cut_off = is_held.is_none();
    let result = is_held
        .transpose()
        .map_err(unconfirmed)
        .and(result_of(status));
    Ok(Finished { result, is_cut_off })
}

fn unconfirmed(refusal: Error) -> Failure {
    let mut failure = Failure::from(refusal);
    failure.diagnosis = "Cause: the command has ended, but the check of its lock was refused\n\
                         Next: check its work, because another holder may have run beside it"
        .to_owned();
    failure
}

fn result_of(status: std::io::Result<ExitStatus>) -> Result<(), Failure> {
    let status = status.map_err(|error| Failure::new(STATUS_ERROR, error.to_string()))?;
    match status.code() {
        Some(0) => Ok(()),
        Some(code) => {
            let status = u8::try_from(code).unwrap_or(STATUS_ERROR);
            Err(Failure::new(status, format!("exit status {code}")))
        }
        None => Err(Failure::new(STATUS_ERROR, status.to_string())),
    }
}

/// As etcdctl, this process passes no signal on. It says so if the command outlasts one.
async fn explain_signal(mut signals: Stop, command_id: u32) -> Infallible {
    signals.asked().await;
    tokio::time::sleep(EXIT_PATIENCE).await;
    crate::complain(&format!(
        "The lock is held until the command ends; `kill {command_id}` asks it to."
    ));
    std::future::pending().await
}

/// Whether the lock is still held; `None` if no member answers for as long as a release would wait.
async fn is_held(client: &Client, guard: &MutexGuard) -> Option<Result<bool, Error>> {
    let check = || Txn::new().when(guard.is_held()).when(guard.is_first());
    retry(client, async |client| {
        Ok(client.txn(check()).await?.succeeded)
    })
    .await
}
