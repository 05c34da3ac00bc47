//! Notices changes of etcd's users and roles.
//!
//! Every change raises the auth revision, except enabling. Source: etcd 3.4 to 3.7.

use std::sync::atomic::Ordering;

use quoin_proto::etcdserverpb::{
    AuthStatusResponse, DowngradeRequest, downgrade_request::DowngradeAction,
};

use super::connection::{AUTH_IS_OFF, AUTHENTICATE, Connection};
use super::{calls::path, census, link::Link};
use crate::error::{Error, Result};

pub(crate) async fn has_same_auth(
    link: &Link,
    etcd: &Connection,
    (is_on, revision): (bool, u64),
) -> Result<bool> {
    if knows_auth_status(etcd).await? {
        let theirs: AuthStatusResponse = etcd.call(path::AUTH_STATUS, &()).await?;
        return Ok((theirs.enabled, theirs.auth_revision.max(1)) == (is_on, revision));
    }
    let metrics = link.metrics(etcd.position).await?;
    let theirs = census::sum(&metrics, "etcd_debugging_auth_revision", |_| true);
    let theirs = theirs.ok_or_else(|| Error::NoAuthRevision(etcd.endpoint.clone()))?;
    Ok(theirs.max(1).unsigned_abs() == revision && (is_on || !is_auth_on(etcd).await?))
}

/// AuthStatus goes through etcd's log, and a member of 3.4 panics on that entry at every start.
/// During an upgrade, such a member runs beside those of 3.5.
async fn knows_auth_status(etcd: &Connection) -> Result<bool> {
    if !etcd.version.starts_with("3.5.") || etcd.is_past_3_4.load(Ordering::Relaxed) {
        return Ok(!etcd.version.starts_with("3.4."));
    }
    // This only reads, and succeeds only if the whole cluster has reached 3.5.
    let request = DowngradeRequest {
        action: DowngradeAction::Validate.into(),
        version: "3.4.0".to_owned(),
    };
    let is_past = match etcd.call::<()>(path::DOWNGRADE, &request).await {
        Err(error)
            if error
                .status()
                .is_some_and(|it| it.message().contains("downgrade")) =>
        {
            false
        }
        validated => validated.map(|()| true)?,
    };
    etcd.is_past_3_4.store(is_past, Ordering::Relaxed);
    Ok(is_past)
}

/// Works on etcd 3.4 too, which has no AuthStatus. etcd logs a failed login if the answer is yes.
pub(crate) async fn is_auth_on(etcd: &Connection) -> Result<bool> {
    match etcd.call::<()>(AUTHENTICATE, &()).await {
        Err(error) if error.says(AUTH_IS_OFF) => Ok(false),
        Err(error) if error.code() != Some(tonic::Code::InvalidArgument) => Err(error),
        _ => Ok(true),
    }
}
