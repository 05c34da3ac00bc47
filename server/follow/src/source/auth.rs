//! Notices changes of etcd's users and roles.
//!
//! Every change raises the auth revision, except enabling. Source: etcd 3.4 to 3.7.

use quoin_proto::etcdserverpb::AuthStatusResponse;

use super::connection::{AUTH_IS_OFF, AUTHENTICATE, Connection};
use super::{calls::path, census, link::Link};
use crate::error::{Error, Result};

pub(crate) async fn has_same_auth(
    link: &Link,
    etcd: &Connection,
    (is_on, revision): (bool, u64),
) -> Result<bool> {
    if !etcd.version.starts_with("3.4.") {
        let theirs: AuthStatusResponse = etcd.call(path::AUTH_STATUS, &()).await?;
        return Ok((theirs.enabled, theirs.auth_revision.max(1)) == (is_on, revision));
    }
    let metrics = link.metrics(etcd.position).await?;
    let theirs = census::sum(&metrics, "etcd_debugging_auth_revision", |_| true);
    let theirs = theirs.ok_or_else(|| Error::NoAuthRevision(etcd.endpoint.clone()))?;
    Ok(theirs.max(1).unsigned_abs() == revision && (is_on || !is_auth_on(etcd).await?))
}

/// Works on etcd 3.4 too, which has no AuthStatus. etcd logs a failed login if the answer is yes.
pub(crate) async fn is_auth_on(etcd: &Connection) -> Result<bool> {
    match etcd.call::<()>(AUTHENTICATE, &()).await {
        Err(error) if error.says(AUTH_IS_OFF) => Ok(false),
        Err(error) if error.code() != Some(tonic::Code::InvalidArgument) => Err(error),
        _ => Ok(true),
    }
}
