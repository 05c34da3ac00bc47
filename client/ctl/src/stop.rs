//! Ends a long command on a signal, and releases its lease.

use std::time::Duration;

use quoin_client::{Client, Error, ServerErrorKind};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::failure::{Failure, STATUS_ERROR, is_outage, is_refused_for_move};
use crate::progress::Progress;

/// How long a last call is repeated. Its failure does not undo the work that was done.
const RETRY_TIME_MAX: Duration = Duration::from_secs(8);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// SIGINT and SIGTERM.
pub(crate) struct Stop {
    interrupt: Signal,
    terminate: Signal,
}

impl Stop {
    pub(crate) fn new() -> Result<Self, Failure> {
        let listen =
            |kind| signal(kind).map_err(|error| Failure::new(STATUS_ERROR, error.to_string()));
        let interrupt = listen(SignalKind::interrupt())?;
        Ok(Self {
            interrupt,
            terminate: listen(SignalKind::terminate())?,
        })
    }

    pub(crate) async fn asked(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// Ends the lease, which takes the key of the lock with it, also of one still
/// waited for. Another signal ends the wait for that.
pub(crate) async fn release(client: &Client, lease: i64) -> Result<(), Failure> {
    // A new one: signals that came while a command ran were for the command.
    let mut stop = Stop::new()?;
    let _progress = Progress::start("releasing the lease; Ctrl-C leaves it to expire");
    let revoked = tokio::select! {
        revoked = retry(client, async |client| client.revoke(lease).await) => revoked,
        () = stop.asked() => return Err(canceled()),
    };
    match revoked {
        Some(Err(error)) if error.server_kind() != Some(ServerErrorKind::LeaseNotFound) => {
            return Err(error.into());
        }
        Some(_) => {}
        None => warn_unreleased(),
    }
    Ok(())
}

pub(crate) fn warn_unreleased() {
    crate::complain("Warning: no member confirmed the release; the lease ends by itself");
}

/// Repeats an idempotent call through an election or a failover; `None` if no member answers.
pub(crate) async fn retry<T>(
    client: &Client,
    call: impl AsyncFn(&Client) -> Result<T, Error>,
) -> Option<Result<T, Error>> {
    let client = client.with_timeout(RETRY_TIME_MAX / 4);
    let mut refusal = None;
    let answered = async {
        loop {
            match call(&client).await {
                // A standby refuses while its primary restarts, and until it is promoted.
                Err(error) if is_refused_for_move(&error) => refusal = Some(Err(error)),
                Err(error) if !error.certainly_not_executed() || is_outage(&error) => {}
                answer => break answer,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };
    let answer = tokio::time::timeout(RETRY_TIME_MAX, answered).await;
    answer.ok().or(refusal)
}

pub(crate) fn canceled() -> Failure {
    Failure::new(STATUS_ERROR, "context canceled")
}
