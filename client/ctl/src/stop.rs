//! Ends a long command on a signal, and releases its lease.

use std::time::Duration;

use quoin_client::{Client, ServerErrorKind};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::failure::{Failure, STATUS_ERROR, is_outage};
use crate::progress::Progress;

/// How long the release is repeated. Its failure does not undo the work that was done.
pub(crate) const RELEASE_TIME_MAX: Duration = Duration::from_secs(8);

pub(crate) const RELEASE_PAUSE: Duration = Duration::from_millis(100);

pub(crate) const UNCONFIRMED: &str =
    "Warning: no member confirmed the release; the lease ends by itself";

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
    let revoke = async {
        loop {
            match client
                .with_timeout(RELEASE_TIME_MAX / 4)
                .revoke(lease)
                .await
            {
                Err(error) if error.server_kind() == Some(ServerErrorKind::LeaseNotFound) => {
                    break Ok(());
                }
                Err(error) if may_pass(&error) => tokio::time::sleep(RELEASE_PAUSE).await,
                revoked => break revoked.map_err(Failure::from),
            }
        }
    };
    tokio::select! {
        revoked = tokio::time::timeout(RELEASE_TIME_MAX, revoke) => revoked.unwrap_or_else(|_| {
            crate::complain(UNCONFIRMED);
            Ok(())
        }),
        () = stop.asked() => Err(canceled()),
    }
}

/// Whether the same call may get an answer later.
pub(crate) fn may_pass(error: &quoin_client::Error) -> bool {
    !error.certainly_not_executed() || is_outage(error)
}

pub(crate) fn canceled() -> Failure {
    Failure::new(STATUS_ERROR, "context canceled")
}
