//! The steps of a search that wait for the network: a lookup, a dial, a probe.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::probe::{Prober, Role, echo};
use crate::connection::Connection;
use crate::dial::Target;
use crate::error::Error;

/// Writes wait for a late probe of the member in use, so it gets as long as a write would.
const OWN_PROBE_LIMIT: Duration = Duration::from_secs(10);
const OTHER_PROBE_LIMIT: Duration = Duration::from_secs(3);

/// One step of a pass.
pub(super) enum Entrant {
    InUse(Connection),
    Name(Arc<Target>),
    Address(Arc<Target>, Option<SocketAddr>),
}

/// Identifies an entrant across passes.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Key {
    InUse,
    Name(String),
    Address(String, Option<SocketAddr>),
}

pub(super) enum Outcome {
    Resolved(Arc<Target>, Vec<Option<SocketAddr>>),
    Unreachable(String, Error),
    /// With the time that the probe took.
    Serves(Connection, Role, Duration),
    Refuses(Connection, Error),
}

impl Entrant {
    pub(super) fn key(&self) -> Key {
        match self {
            Self::InUse(_) => Key::InUse,
            Self::Name(target) => Key::Name(target.name.clone()),
            Self::Address(target, address) => Key::Address(target.name.clone(), *address),
        }
    }

    /// Without a choice of members, a probe would only delay the first call.
    pub(super) async fn run(self, prober: Prober, has_choice: bool, patience: Duration) -> Outcome {
        let (connection, limit) = match self {
            Self::InUse(connection) => (connection, OWN_PROBE_LIMIT),
            Self::Name(target) => {
                return match target.resolve().await {
                    Ok(addresses) => Outcome::Resolved(target, addresses),
                    Err(error) => Outcome::Unreachable(target.name.clone(), error),
                };
            }
            Self::Address(target, address) => {
                let connection = match target.dial(address).await {
                    Ok(connection) => connection,
                    Err(error) => return Outcome::Unreachable(target.name.clone(), error),
                };
                prober
                    .carry_token_over(&connection, OTHER_PROBE_LIMIT)
                    .await;
                if !has_choice {
                    return Outcome::Serves(connection, Role::Unknown, Duration::ZERO);
                }
                (connection, OTHER_PROBE_LIMIT)
            }
        };
        let began = Instant::now();
        // Another member would begin the long reply anew, over the same slow link.
        let is_busy = async {
            let is_congested = connection.congestion();
            sleep(patience / 4).await;
            let congested = async {
                sleep(patience / 2).await;
                while !is_congested() {
                    sleep(patience / 4).await;
                }
            };
            // A member that lags sends events too, but its echo overtakes the probe.
            tokio::select! {
                biased;
                () = echo(&connection) => std::future::pending().await,
                () = congested => {}
            }
        };
        let probed = tokio::select! {
            biased;
            probed = prober.probe(&connection, limit) => probed.map(|role| (role, began.elapsed())),
            () = is_busy, if connection.serial() != 0 => Ok((Role::Unknown, patience)),
        };
        match probed {
            Ok((role, time)) => Outcome::Serves(connection, role, time),
            Err(error) => Outcome::Refuses(connection, error),
        }
    }
}
