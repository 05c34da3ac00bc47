//! One application of the load: where its calls go, and how it changes over.
//!
//! All its workloads change over to Quoin when one of them meets etcd's fence. Any other error
//! fails the case, except the one that both servers give a call that overlaps a change of users,
//! and the loss of a token while Quoin follows a 3.4.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quoin_tests::cluster::refused;
use tokio::sync::watch;
use tonic::{Response, Status};

use super::history::History;
use crate::{Error, Result, etcd_files::facts::Access};

/// The clients' user, which needs the keys below `load/`. The name is also its password.
pub(super) const USER: &str = "app";

/// etcd's error under the alarm CORRUPT.
pub(super) const FENCE: &str = "etcdserver: corrupt cluster";

/// The errors for a call that overlaps a change of users. etcd's own client repeats such a call.
const AUTH_RACES: [&str; 2] = ["revision of auth store is old", "revision in header is old"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Etcd,
    Quoin,
    /// To Quoin, because etcd's fence has refused a write.
    Fenced,
}

pub(super) struct Client {
    pub(super) number: u32,
    pub(super) route: watch::Sender<Route>,
    pub(super) etcd: Access,
    /// Set once Quoin follows.
    pub(super) quoin: Mutex<Option<Access>>,
    /// Each member of a 3.4 salts a password itself. To Quoin, a copy of the users from another
    /// member is a change of all passwords.
    pub(super) may_lose_token: bool,
    /// Cleared to let the workloads finish their rounds.
    pub(super) is_running: AtomicBool,
    /// Set while users change, and only then is one of `AUTH_RACES` accepted.
    pub(super) are_users_changing: AtomicBool,
    pub(super) history: Mutex<History>,
}

impl Client {
    pub(super) fn runs(&self) -> bool {
        self.is_running.load(Ordering::Relaxed)
    }

    /// The current route, and its member.
    pub(super) fn access(&self) -> Result<(Route, Access)> {
        let route = *self.route.borrow();
        let access = if route == Route::Etcd {
            Some(self.etcd.clone())
        } else {
            self.quoin.lock().clone()
        };
        let access = access.ok_or_else(|| Error::malformed("etcd", "fenced during the seed"))?;
        Ok((route, access))
    }

    /// Returns when the route is another than `route`.
    pub(super) async fn has_left(&self, route: Route) {
        let _ = self.route.subscribe().wait_for(|now| *now != route).await;
    }

    /// Makes a call on the current route. The checkers take a refused attempt as never made, so
    /// they report one that had an effect.
    pub(super) async fn call<T, F>(
        &self,
        what: &str,
        call: impl Fn(Route, Access) -> F,
    ) -> Result<T>
    where
        F: Future<Output = std::result::Result<Response<T>, Status>>,
    {
        loop {
            let (route, access) = self.access()?;
            let status = match call(route, access).await {
                Ok(reply) => return Ok(reply.into_inner()),
                Err(status) => status,
            };
            let says = |text| status.message().ends_with(text);
            let may_race = self.are_users_changing.load(Ordering::Relaxed);
            if route == Route::Etcd && says(FENCE) {
                self.route.send_replace(Route::Fenced);
            } else if !(may_race && AUTH_RACES.into_iter().any(says)) {
                self.recover(route, refused(&self.describe(what, route))(status))
                    .await?;
            }
        }
    }

    /// Logs in again if `error` is a permitted loss of the token, and returns any other error.
    pub(super) async fn recover(&self, route: Route, error: Error) -> Result<()> {
        let is_lost = route != Route::Etcd && error.to_string().contains("invalid auth token");
        let old = self.quoin.lock().clone();
        let old = old
            .filter(|_| is_lost && self.may_lose_token)
            .ok_or(error)?;
        let new = old.sign_in_once(USER, USER).await?;
        *self.quoin.lock() = Some(new);
        Ok(())
    }

    pub(super) fn describe(&self, what: &str, route: Route) -> String {
        format!("{what} of client {} on the route {route:?}", self.number)
    }
}
