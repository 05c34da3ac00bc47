//! Each member checks the age of its copy of etcd's users, and leaves a member of etcd that stalls.

use std::time::Duration;

use quoin_proto::quoinapipb::MovePhase;
use tokio::time::{Instant, sleep};

use crate::likeness;
use crate::member::{Freshness, Local, TICK};

/// A change of etcd's users takes effect here after this at the latest, or the calls are refused.
const USERS_AGE_MAX: Duration = Duration::from_secs(15);
/// Without authentication, the polls of keys and of users may end so far apart when etcd is lost.
const POLLS_SKEW_MAX: Duration = Duration::from_secs(8);

/// Keeps `Local::users` current, until dropped.
pub(crate) async fn watch_users(local: &Local) {
    loop {
        local.users.send_replace(Freshness::Fresh);
        local.moving.wait_for(|_| follows_etcd(local)).await;
        let (began, mut figures) = (Instant::now(), local.figures.subscribe());
        while follows_etcd(local) {
            let (checked_at, keys_at) = {
                let figures = figures.borrow_and_update();
                (figures.users_current_at, figures.current_at)
            };
            let users_at = checked_at.unwrap_or(began);
            // Anybody could read the keys that came while etcd had no authentication.
            let may_be_secret =
                local.auth.is_enforced() || keys_at > Some(users_at + POLLS_SKEW_MAX);
            let now = match users_at.elapsed() > USERS_AGE_MAX {
                true if may_be_secret => Freshness::Stale,
                false if checked_at.is_none() => Freshness::Unchecked,
                _ => Freshness::Fresh,
            };
            (local.users).send_if_modified(|before| std::mem::replace(before, now) != now);
            tokio::select! {
                biased;
                () = local.moving.wait_for(|_| !follows_etcd(local)) => {}
                _ = figures.changed() => {}
                () = sleep(TICK) => {}
            }
        }
    }
}

/// Whether this member may use its own access to etcd for a client, by its copy of the users.
pub(crate) fn may_forward(local: &Local) -> bool {
    (local.figures.borrow().users_current_at).is_some_and(|at| at.elapsed() <= USERS_AGE_MAX)
}

/// Takes short calls away from a member of etcd that stands still or differs. Runs until dropped.
pub(crate) async fn watch_connection(local: &Local) {
    let Some(link) = &local.link else { return };
    // During a rollback, etcd deletes the keys of a lease whose renewals wait.
    let is_needed = || follows_etcd(local) || local.mark().has_way_back() && local.term().is_some();
    loop {
        // A new leader's first session changes the mark.
        local.moving.wait_for(|_| is_needed()).await;
        let Ok(etcd) = link.shared().await else {
            sleep(TICK).await;
            continue;
        };
        let is_replaced = async {
            while !etcd.is_broken() && is_needed() {
                sleep(TICK).await;
                // The clients' calls meet the same error.
                let _ = likeness::check(local, &etcd).await;
                if follows_etcd(local) && link.outliers.contains(&etcd) {
                    etcd.give_up();
                }
            }
        };
        tokio::select! {
            biased;
            () = is_replaced => {}
            () = link.stalls(&etcd) => etcd.give_up(),
        }
    }
}

fn follows_etcd(local: &Local) -> bool {
    let mark = local.mark();
    // A seeding cluster serves no client.
    mark.follows() && mark.is_of_etcd() && mark.phase() != MovePhase::Seeding
}
